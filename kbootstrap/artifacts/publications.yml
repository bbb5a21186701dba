# Where the publication of each pinned version was seen: those of catalogue.yml, and the charts of add-ons. A test fails
# when a pin has no record. scripts/raise-pins records the projects that it finds as `checked`.
#
#   checked   the download server or registry itself confirmed it
#   in-use    public repositories use this file or image, at the address in the catalogue
#   indirect  only something related was seen; `where` says what
#
# Records that are not `checked` come from stored copies of public repositories, searched in December 2026.
projects:
  kubernetes:
    1.35.12: &go-module {evidence: indirect, where: "the Go module; the files themselves were not seen"}
    1.36.8: *go-module
    1.37.3: {evidence: in-use, where: "install scripts download its kubectl from dl.k8s.io"}
  etcd:
    3.6.18: {evidence: indirect, where: "the Git tag and its changelog; the archive itself was not seen"}
  containerd:
    2.3.9: *go-module
  runc:
    1.5.4: {evidence: indirect, where: "the Git tag and its changelog; the binary itself was not seen"}
  cni-plugins:
    1.9.1: &kubespray {evidence: in-use, where: "its digests are in kubernetes-sigs/kubespray at 46dbdd39, checksums.yml"}
  crictl:
    1.36.0: *kubespray
  flannel:
    0.28.10: {evidence: in-use, where: "one build script downloads the amd64 archive and pins its SHA-256"}
  kube-router:
    2.12.1: *go-module
  helm:
    4.3.3: {evidence: indirect, where: "the Git tag; the archive itself was not seen"}
  crane:
    0.22.1: {evidence: in-use, where: install scripts download it}
  hydrophone:
    0.8.0: {evidence: in-use, where: "install scripts download the Linux archive and its checksums"}
  vmagent:
    1.154.0: &vmutils
      evidence: indirect
      where: "images of this release are in use; the vmutils archive itself was not seen"
  vmalert-tool:
    1.154.0: *vmutils
  age:
    1.3.2: &with-digests {evidence: in-use, where: "install scripts download both archives and pin their SHA-256"}
  rclone:
    1.76.0: *with-digests
  restic:
    0.19.1: *with-digests
  node-exporter:
    1.13.1: *with-digests
  syncthing:
    1.30.0: *with-digests
  distribution:
    3.1.4:
      evidence: indirect
      where: "the Go module, whose release workflow uploads the archives; 3.1.2 is the latest archive that was seen"
  pause:
    3.10.2: &by-digest {evidence: in-use, where: public repositories pin this tag with its digest}
  coredns:
    1.15.0: {evidence: in-use, where: "public repositories record that they pulled this tag"}
  agnhost:
    2.63.0: *by-digest
  alertmanager:
    0.35.0: *by-digest
  kube-state-metrics:
    2.20.0: *by-digest
  metrics-server:
    0.9.1: &by-tag {evidence: in-use, where: public repositories use this tag}
  local-path-provisioner:
    0.0.37: *by-tag
  busybox:
    1.37.0: *by-tag
  traefik:
    3.8.3:
      evidence: indirect
      where: >-
        the Go module, dated 2026-12-17; 3.8.0 is the latest image that was seen on Docker Hub, and 3.7.13 on ghcr.io,
        to which upstream's workflow sync-docker-images.yaml copies the tags
  victoria-metrics:
    1.154.0: &on-docker-hub
      evidence: indirect
      where: >-
        the tag is in use on Docker Hub, and was not seen on quay.io; upstream's deployment/docker/Makefile pushes each
        image to both
  vmalert:
    1.154.0: *on-docker-hub
  vmauth:
    1.154.0: *on-docker-hub
  victoria-logs:
    1.54.0: *on-docker-hub
  vlagent:
    1.54.0: *on-docker-hub

charts:
  cert-manager:
    v1.21.3: {evidence: in-use, where: "install guides use oci://quay.io/jetstack/charts/cert-manager in this version"}
  cilium:
    1.20.5: {evidence: in-use, where: "install guides use this version from helm.cilium.io"}
  metallb:
    0.16.2: {evidence: indirect, where: "the chart in the Go module, and one install guide that names its archive"}
  headlamp:
    0.45.0: {evidence: in-use, where: "index.yaml on the gh-pages branch of kubernetes-sigs/headlamp lists it"}
