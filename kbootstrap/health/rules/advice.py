"""Advice that several problems of `status` share."""

from kbootstrap.errors import Advice

SHOW_DNS_ENDPOINTS = "kubectl -n kube-system get services,endpointslices -l k8s-app=kube-dns -o wide"
RESTORE_FILES = Advice("{} restores its files", "up")

REVERT_OBJECTS = Advice("{} reverts changes to its objects; otherwise: ", "up")
