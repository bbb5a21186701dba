"""Advice that several problems of `status` share."""

SHOW_DNS_ENDPOINTS = "kubectl -n kube-system get services,endpointslices -l k8s-app=kube-dns -o wide"
RESTORE_FILES = "`kbootstrap up` restores its files"
