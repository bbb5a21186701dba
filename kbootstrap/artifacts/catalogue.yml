# What can be installed, which versions belong together, and how each project's files are had.
# CONTRIBUTING.md has the checklist for a new Kubernetes release.
# Placeholders in `download` and `stamp`: {version} without a leading v, {major}, {minor}, {arch} (amd64, arm64), {name};
# in `download` also {os} (linux, darwin) and {machine}, another name of the architecture (x86_64, arm64).
# `darwin` is like `download`, for binaries that run on a Mac as the control machine. Without it, they are built there.

# Per Kubernetes minor: the newest tried patch, and the companions of every patch of that minor.
# Each version here needs a record in publications.yml. A minor inherits the companions of the one before, and lists those
# that differ. None is ever removed, since its clusters must still be restored and upgraded: `end_of_life` marks it.
releases:
  "1.35":
    newest: 1.35.12
    companions: &1-35
      etcd: 3.6.18
      containerd: 2.3.9
      runc: 1.5.4
      cni-plugins: 1.9.1
      crictl: 1.36.0
      coredns: 1.15.0
      pause: 3.10.2
      flannel: 0.28.10
      kube-router: 2.12.1
      agnhost: 2.63.0
      metrics-server: 0.9.1
      traefik: 3.8.3
      local-path-provisioner: 0.0.37
      busybox: 1.37.0
      helm: 4.3.3
      crane: 0.22.1
      hydrophone: 0.8.0
      victoria-metrics: 1.154.0
      vmagent: 1.154.0
      vmalert: 1.154.0
      vmalert-tool: 1.154.0
      vmauth: 1.154.0
      alertmanager: 0.35.0
      kube-state-metrics: 2.20.0
      victoria-logs: 1.54.0
      vlagent: 1.54.0
      age: 1.3.2
      rclone: 1.76.0
      restic: 0.19.1
      node-exporter: 1.13.1
      distribution: 3.1.4
      syncthing: 1.30.0
  "1.36":
    newest: 1.36.8
    companions: &1-36 {<<: *1-35}
  "1.37":
    newest: 1.37.3
    companions: &1-37 {<<: *1-36}

# The last day of security fixes, by minor release. etcd and runc announce no dates.
end_of_life:
  kubernetes: # kubernetes/website: data/releases/schedule.yaml and eol.yaml. Those before 1.35 are for kubeadm's clusters.
    "1.22": 2022-12-08
    "1.23": 2023-02-28
    "1.24": 2023-07-28
    "1.25": 2023-10-28
    "1.26": 2024-02-28
    "1.27": 2024-07-16
    "1.28": 2024-10-22
    "1.29": 2025-02-28
    "1.30": 2025-07-15
    "1.31": 2025-11-11
    "1.32": 2026-02-28
    "1.33": 2026-06-28
    "1.34": 2026-10-27
    "1.35": 2027-02-28
    "1.36": 2027-06-28
    "1.37": 2027-10-28
  containerd: # containerd/containerd: RELEASES.md, which names only the month for 1.7 and 2.0
    "1.6": 2025-08-23
    "1.7": 2026-09-30
    "2.0": 2027-03-31
    "2.1": 2026-07-03
    "2.2": 2026-11-06
    "2.3": 2028-04-30

projects:
  kubernetes:
    download: &kubernetes
      file: dl.k8s.io/release/v{version}/bin/{os}/{arch}/{name}
      digest: "{file}.sha256"
    darwin: {<<: *kubernetes, only: [kubectl]}
    go:
      module: k8s.io/kubernetes
      commands:
        kube-apiserver: k8s.io/kubernetes/cmd/kube-apiserver
        kube-controller-manager: k8s.io/kubernetes/cmd/kube-controller-manager
        kube-scheduler: k8s.io/kubernetes/cmd/kube-scheduler
        kubelet: k8s.io/kubernetes/cmd/kubelet
        kube-proxy: k8s.io/kubernetes/cmd/kube-proxy
        kubectl: k8s.io/kubernetes/cmd/kubectl
      stamp: &kubernetes-stamp
        k8s.io/component-base/version.gitVersion: v{version}
        k8s.io/component-base/version.gitMajor: "{major}"
        k8s.io/component-base/version.gitMinor: "{minor}"
        k8s.io/component-base/version.gitTreeState: clean
        k8s.io/client-go/pkg/version.gitVersion: v{version}
        k8s.io/client-go/pkg/version.gitMajor: "{major}"
        k8s.io/client-go/pkg/version.gitMinor: "{minor}"
        k8s.io/client-go/pkg/version.gitTreeState: clean

  etcd:
    download: &etcd
      file: github.com/etcd-io/etcd/releases/download/v{version}/etcd-v{version}-linux-{arch}.tar.gz
      digest: github.com/etcd-io/etcd/releases/download/v{version}/SHA256SUMS
      member: etcd-v{version}-{os}-{arch}/{name}
    darwin:
      <<: *etcd
      file: github.com/etcd-io/etcd/releases/download/v{version}/etcd-v{version}-darwin-{arch}.zip
    go:
      module: go.etcd.io/etcd/server/v3
      also: [go.etcd.io/etcd/etcdctl/v3, go.etcd.io/etcd/etcdutl/v3]
      commands:
        etcd: go.etcd.io/etcd/server/v3
        etcdctl: go.etcd.io/etcd/etcdctl/v3
        etcdutl: go.etcd.io/etcd/etcdutl/v3

  containerd:
    download:
      file: github.com/containerd/containerd/releases/download/v{version}/containerd-{version}-linux-{arch}.tar.gz
      digest: "{file}.sha256sum"
      member: bin/{name}
    go:
      module: github.com/containerd/containerd/v2
      commands:
        containerd: github.com/containerd/containerd/v2/cmd/containerd
        containerd-shim-runc-v2: github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2
        ctr: github.com/containerd/containerd/v2/cmd/ctr
      tags: [urfave_cli_no_docs, osusergo, netgo, static_build]
      stamp:
        github.com/containerd/containerd/v2/version.Version: v{version}
        github.com/containerd/containerd/v2/version.Package: github.com/containerd/containerd/v2

  runc:
    download:
      file: github.com/opencontainers/runc/releases/download/v{version}/runc.{arch}
      digest: github.com/opencontainers/runc/releases/download/v{version}/runc.sha256sum
    go:
      module: github.com/opencontainers/runc
      commands:
        runc: github.com/opencontainers/runc
      tags: [urfave_cli_no_docs, seccomp, osusergo, netgo]
      static_c: true
      libraries: [libseccomp-dev]

  cni-plugins:
    download:
      file: github.com/containernetworking/plugins/releases/download/v{version}/cni-plugins-linux-{arch}-v{version}.tgz
      digest: "{file}.sha256"
      member: "{name}"
    go:
      module: github.com/containernetworking/plugins
      commands:
        bridge: github.com/containernetworking/plugins/plugins/main/bridge
        loopback: github.com/containernetworking/plugins/plugins/main/loopback
        host-local: github.com/containernetworking/plugins/plugins/ipam/host-local
        portmap: github.com/containernetworking/plugins/plugins/meta/portmap
        bandwidth: github.com/containernetworking/plugins/plugins/meta/bandwidth
        firewall: github.com/containernetworking/plugins/plugins/meta/firewall
        tuning: github.com/containernetworking/plugins/plugins/meta/tuning
      stamp:
        github.com/containernetworking/plugins/pkg/utils/buildversion.BuildVersion: v{version}

  crictl:
    download:
      file: github.com/kubernetes-sigs/cri-tools/releases/download/v{version}/crictl-v{version}-linux-{arch}.tar.gz
      digest: "{file}.sha256"
      member: crictl
    go:
      module: sigs.k8s.io/cri-tools
      commands:
        crictl: sigs.k8s.io/cri-tools/cmd/crictl
      stamp:
        sigs.k8s.io/cri-tools/pkg/version.Version: v{version}

  flannel:
    download:
      file: github.com/flannel-io/flannel/releases/download/v{version}/flannel-v{version}-linux-{arch}.tar.gz
      digest: # upstream publishes no digest file; GitHub's API allows 60 requests an hour, its pages more
        - api.github.com/repos/flannel-io/flannel/releases/tags/v{version}
        - github.com/flannel-io/flannel/releases/expanded_assets/v{version}
      member: flanneld
    go:
      module: github.com/flannel-io/flannel
      commands:
        flanneld: github.com/flannel-io/flannel
      tags: [osusergo, netgo]
      static_c: true
      without: [pkg/backend/tencentvpc] # its cloud's Go module is not to be had
      stamp:
        github.com/flannel-io/flannel/pkg/version.Version: v{version}

  kube-router:
    optional: true
    download:
      file: github.com/cloudnativelabs/kube-router/releases/download/v{version}/kube-router_{version}_linux_{arch}.tar.gz
      digest:
        - github.com/cloudnativelabs/kube-router/releases/download/v{version}/checksums.txt
        - api.github.com/repos/cloudnativelabs/kube-router/releases/tags/v{version} # before 2.11 that file had other names
      member: kube-router
    go:
      module: github.com/cloudnativelabs/kube-router/v2
      commands:
        kube-router: github.com/cloudnativelabs/kube-router/v2/cmd/kube-router
      stamp:
        github.com/cloudnativelabs/kube-router/v2/pkg/version.Version: "{version}"

  pause:
    image: {repository: registry.k8s.io/pause, user: "65535:65535"}
    c:
      module: k8s.io/kubernetes
      source: build/pause/linux/pause.c
      define: {VERSION: "v{version}"}
      source_versions: {3.10.2: 1.36.4} # the Kubernetes release whose tree holds this version

  coredns:
    image: {repository: registry.k8s.io/coredns/coredns, tag: "v{version}", user: "65532:65532"}
    go:
      module: github.com/coredns/coredns
      commands:
        coredns: github.com/coredns/coredns

  agnhost:
    image: {repository: registry.k8s.io/e2e-test-images/agnhost, command: [pause]}
    go:
      module: k8s.io/kubernetes
      commands:
        agnhost: k8s.io/kubernetes/test/images/agnhost
      source_versions: {2.63.0: 1.36.8}

  metrics-server:
    optional: true
    image: {repository: registry.k8s.io/metrics-server/metrics-server, tag: "v{version}", user: "65534:65534"}
    go:
      module: sigs.k8s.io/metrics-server
      commands:
        metrics-server: sigs.k8s.io/metrics-server/cmd/metrics-server
      stamp:
        k8s.io/client-go/pkg/version.gitVersion: v{version}
        k8s.io/component-base/version.gitVersion: v{version}

  traefik:
    optional: true
    licence: MIT
    # Upstream's copy of docker.io/traefik, without the limits of Docker Hub.
    image: {repository: ghcr.io/traefik/traefik, tag: "v{version}", user: "65532:65532", ca_certificates: true}
    go:
      module: github.com/traefik/traefik/v3
      commands:
        traefik: github.com/traefik/traefik/v3/cmd/traefik
      # Since 3.7 it embeds two empty types from a nested module, which is not published.
      missing:
        pkg/config/dynamic/ext/go.mod: "module github.com/traefik/traefik/dynamic/ext\n"
        pkg/config/dynamic/ext/ext.go: "package ext\n\ntype HTTP struct{}\n\ntype Router struct{}\n"
      stamp:
        github.com/traefik/traefik/v3/pkg/version.Version: "{version}"

  local-path-provisioner:
    optional: true
    image:
      repository: docker.io/rancher/local-path-provisioner
      tag: v{version}
      path: usr/bin/local-path-provisioner
    go:
      module: github.com/rancher/local-path-provisioner
      commands:
        local-path-provisioner: github.com/rancher/local-path-provisioner
      stamp:
        main.VERSION: v{version}

  busybox:
    optional: true
    licence: GPL-2.0-only
    image: {repository: registry.k8s.io/e2e-test-images/busybox, tag: "{version}-1", path: bin/sh}
    debian: {package: busybox-static, file: bin/busybox}

  helm:
    optional: true
    download: &helm
      file: get.helm.sh/helm-v{version}-{os}-{arch}.tar.gz
      digest: "{file}.sha256sum"
      member: "{os}-{arch}/helm"
    darwin: *helm
    go:
      module: helm.sh/helm/v4
      commands:
        helm: helm.sh/helm/v4/cmd/helm
      stamp:
        helm.sh/helm/v4/internal/version.version: v{version}

  crane: # pulls images, on this machine
    optional: true
    download: &crane
      file: github.com/google/go-containerregistry/releases/download/v{version}/go-containerregistry_Linux_{machine}.tar.gz
      digest: github.com/google/go-containerregistry/releases/download/v{version}/checksums.txt
      member: crane
    darwin:
      <<: *crane
      file: github.com/google/go-containerregistry/releases/download/v{version}/go-containerregistry_Darwin_{machine}.tar.gz
    go:
      module: github.com/google/go-containerregistry
      commands:
        crane: github.com/google/go-containerregistry/cmd/crane
      stamp:
        github.com/google/go-containerregistry/cmd/crane/cmd.Version: "{version}"

  hydrophone: # runs the conformance tests, from this machine
    optional: true
    download: &hydrophone
      file: github.com/kubernetes-sigs/hydrophone/releases/download/v{version}/hydrophone_Linux_{machine}.tar.gz
      digest: github.com/kubernetes-sigs/hydrophone/releases/download/v{version}/hydrophone_{version}_checksums.txt
      member: hydrophone
    darwin:
      <<: *hydrophone
      file: github.com/kubernetes-sigs/hydrophone/releases/download/v{version}/hydrophone_Darwin_{machine}.tar.gz
    go:
      module: sigs.k8s.io/hydrophone
      commands:
        hydrophone: sigs.k8s.io/hydrophone

  victoria-metrics:
    optional: true
    image:
      repository: quay.io/victoriametrics/victoria-metrics
      tag: v{version}
      path: victoria-metrics-prod
    go:
      module: github.com/VictoriaMetrics/VictoriaMetrics
      commands:
        victoria-metrics: github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics
      stamp: &victoria-metrics-stamp
        github.com/VictoriaMetrics/VictoriaMetrics/lib/buildinfo.Version: v{version}

  vmalert:
    optional: true
    image: {repository: quay.io/victoriametrics/vmalert, tag: "v{version}", path: vmalert-prod}
    go:
      module: github.com/VictoriaMetrics/VictoriaMetrics
      commands:
        vmalert: github.com/VictoriaMetrics/VictoriaMetrics/app/vmalert
      stamp: *victoria-metrics-stamp

  vmauth:
    optional: true
    image: {repository: quay.io/victoriametrics/vmauth, tag: "v{version}", path: vmauth-prod}
    go:
      module: github.com/VictoriaMetrics/VictoriaMetrics
      commands:
        vmauth: github.com/VictoriaMetrics/VictoriaMetrics/app/vmauth
      stamp: *victoria-metrics-stamp

  vmagent:
    optional: true
    download: &vmutils
      file: github.com/VictoriaMetrics/VictoriaMetrics/releases/download/v{version}/vmutils-linux-{arch}-v{version}.tar.gz
      digest: github.com/VictoriaMetrics/VictoriaMetrics/releases/download/v{version}/vmutils-linux-{arch}-v{version}_checksums.txt
      member: vmagent-prod
    go:
      module: github.com/VictoriaMetrics/VictoriaMetrics
      commands:
        vmagent: github.com/VictoriaMetrics/VictoriaMetrics/app/vmagent
      stamp: *victoria-metrics-stamp

  vmalert-tool: # runs unit tests of alerting rules, on this machine
    optional: true
    download: {<<: *vmutils, member: vmalert-tool-prod}
    go:
      module: github.com/VictoriaMetrics/VictoriaMetrics
      commands:
        vmalert-tool: github.com/VictoriaMetrics/VictoriaMetrics/app/vmalert-tool
      stamp: *victoria-metrics-stamp

  alertmanager:
    optional: true
    image:
      repository: quay.io/prometheus/alertmanager
      tag: v{version}
      path: bin/alertmanager
      user: "65534:65534"
      ca_certificates: true
    go:
      module: github.com/prometheus/alertmanager
      commands:
        alertmanager: github.com/prometheus/alertmanager/cmd/alertmanager
      # Upstream builds the web UI separately, and the module does not contain it.
      missing:
        ui/app/dist/elm/index.html: &no-pages >
          This Alertmanager was built without its pages. The image that its makers publish has them; amtool needs none.
        ui/app/dist/mantine/index.html: *no-pages
      stamp:
        github.com/prometheus/common/version.Version: "{version}"

  kube-state-metrics:
    optional: true
    image: {repository: registry.k8s.io/kube-state-metrics/kube-state-metrics, tag: "v{version}", user: "65534"}
    go:
      module: k8s.io/kube-state-metrics/v2
      commands:
        kube-state-metrics: k8s.io/kube-state-metrics/v2
      stamp:
        github.com/prometheus/common/version.Version: v{version}

  victoria-logs:
    optional: true
    image: {repository: quay.io/victoriametrics/victoria-logs, tag: "v{version}", path: victoria-logs-prod}
    go:
      module: github.com/VictoriaMetrics/VictoriaLogs
      commands:
        victoria-logs: github.com/VictoriaMetrics/VictoriaLogs/app/victoria-logs
      stamp: *victoria-metrics-stamp

  vlagent:
    optional: true
    image: {repository: quay.io/victoriametrics/vlagent, tag: "v{version}", path: vlagent-prod}
    go:
      module: github.com/VictoriaMetrics/VictoriaLogs
      commands:
        vlagent: github.com/VictoriaMetrics/VictoriaLogs/app/vlagent
      stamp: *victoria-metrics-stamp

  age:
    optional: true
    licence: BSD-3-Clause
    download:
      file: github.com/FiloSottile/age/releases/download/v{version}/age-v{version}-linux-{arch}.tar.gz
      digest: # upstream publishes no digest file
        - api.github.com/repos/FiloSottile/age/releases/tags/v{version}
        - github.com/FiloSottile/age/releases/expanded_assets/v{version}
      member: age/{name}
    go:
      module: filippo.io/age
      commands:
        age: filippo.io/age/cmd/age
      stamp:
        main.Version: v{version}

  rclone:
    optional: true
    licence: MIT
    download: &rclone
      file: github.com/rclone/rclone/releases/download/v{version}/rclone-v{version}-linux-{arch}.zip
      digest: github.com/rclone/rclone/releases/download/v{version}/SHA256SUMS
      member: rclone-v{version}-linux-{arch}/rclone
    darwin:
      <<: *rclone
      file: github.com/rclone/rclone/releases/download/v{version}/rclone-v{version}-osx-{arch}.zip
      member: rclone-v{version}-osx-{arch}/rclone
    go:
      module: github.com/rclone/rclone
      commands:
        rclone: github.com/rclone/rclone
      stamp:
        github.com/rclone/rclone/fs.Version: v{version}

  restic:
    optional: true
    licence: BSD-2-Clause
    download: &restic
      file: github.com/restic/restic/releases/download/v{version}/restic_{version}_{os}_{arch}.bz2
      digest: github.com/restic/restic/releases/download/v{version}/SHA256SUMS
      member: .
    darwin: *restic
    go:
      module: github.com/restic/restic
      commands:
        restic: github.com/restic/restic/cmd/restic
      missing: # all targets are reached through rclone, and the clouds' SDKs are most of the build
        internal/backend/all/all.go: |
          package all

          import (
            "github.com/restic/restic/internal/backend/local"
            "github.com/restic/restic/internal/backend/location"
            "github.com/restic/restic/internal/backend/rclone"
          )

          func Backends() *location.Registry {
            backends := location.NewRegistry()
            backends.Register(local.NewFactory())
            backends.Register(rclone.NewFactory())
            return backends
          }

  node-exporter:
    optional: true
    download:
      file: github.com/prometheus/node_exporter/releases/download/v{version}/node_exporter-{version}.linux-{arch}.tar.gz
      digest: github.com/prometheus/node_exporter/releases/download/v{version}/sha256sums.txt
      member: node_exporter-{version}.linux-{arch}/node_exporter
    go:
      module: github.com/prometheus/node_exporter
      commands:
        node_exporter: github.com/prometheus/node_exporter
      stamp:
        github.com/prometheus/common/version.Version: "{version}"

  distribution:
    optional: true
    download:
      file: github.com/distribution/distribution/releases/download/v{version}/registry_{version}_linux_{arch}.tar.gz
      digest: "{file}.sha256"
      member: registry
    go:
      module: github.com/distribution/distribution/v3
      commands:
        registry: github.com/distribution/distribution/v3/cmd/registry
      without: # images are stored on disk, and the clouds' SDKs are half of the build
        - registry/storage/driver/azure
        - registry/storage/driver/gcs
        - registry/storage/driver/middleware/cloudfront
        - registry/storage/driver/s3-aws
      stamp:
        github.com/distribution/distribution/v3/version.version: v{version}

  syncthing: # 1.30 is the last release that is a Go module, and reads the index of the distributions' versions
    optional: true
    licence: MPL-2.0
    download:
      file: github.com/syncthing/syncthing/releases/download/v{version}/syncthing-linux-{arch}-v{version}.tar.gz
      digest: github.com/syncthing/syncthing/releases/download/v{version}/sha256sum.txt.asc
      member: syncthing-linux-{arch}-v{version}/syncthing
    go:
      module: github.com/syncthing/syncthing
      commands:
        syncthing: github.com/syncthing/syncthing/cmd/syncthing
      tags: [noassets, noupgrade] # upstream generates the web UI, and the module does not contain it
      stamp:
        github.com/syncthing/syncthing/lib/build.Version: v{version}
