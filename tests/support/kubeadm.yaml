# What kubeadm 1.36.4 wrote on two hosts of tests/support/e2e/kubeadm.py, without the fields that nothing reads.
objects:
  named:
    ConfigMap/coredns:
      data:
        Corefile: |
          .:53 {
              errors
              health {
                 lameduck 5s
              }
              ready
              kubernetes cluster.local in-addr.arpa ip6.arpa {
                 pods insecure
                 fallthrough in-addr.arpa ip6.arpa
                 ttl 30
              }
              prometheus :9153
              forward . /etc/resolv.conf {
                 max_concurrent 1000
              }
              cache 30 {
                 disable success cluster.local
                 disable denial cluster.local
              }
              loop
              reload
              loadbalance
          }
    ConfigMap/kube-proxy:
      data:
        config.conf: |-
          apiVersion: kubeproxy.config.k8s.io/v1alpha1
          bindAddress: 0.0.0.0
          bindAddressHardFail: false
          clientConnection:
            acceptContentTypes: ""
            burst: 0
            contentType: ""
            kubeconfig: /var/lib/kube-proxy/kubeconfig.conf
            qps: 0
          clusterCIDR: 10.250.0.0/16
          configSyncPeriod: 0s
          conntrack:
            maxPerCore: 0
            min: null
            tcpBeLiberal: false
            tcpCloseWaitTimeout: null
            tcpEstablishedTimeout: null
            udpStreamTimeout: 0s
            udpTimeout: 0s
          detectLocal:
            bridgeInterface: ""
            interfaceNamePrefix: ""
          detectLocalMode: ""
          enableProfiling: false
          healthzBindAddress: ""
          hostnameOverride: ""
          iptables:
            localhostNodePorts: null
            masqueradeAll: false
            masqueradeBit: null
            minSyncPeriod: 0s
            syncPeriod: 0s
          ipvs:
            excludeCIDRs: null
            minSyncPeriod: 0s
            scheduler: ""
            strictARP: false
            syncPeriod: 0s
            tcpFinTimeout: 0s
            tcpTimeout: 0s
            udpTimeout: 0s
          kind: KubeProxyConfiguration
          logging:
            flushFrequency: 0
            options:
              json:
                infoBufferSize: "0"
              text:
                infoBufferSize: "0"
            verbosity: 0
          metricsBindAddress: ""
          mode: ""
          nftables:
            masqueradeAll: false
            masqueradeBit: null
            minSyncPeriod: 0s
            syncPeriod: 0s
          nodePortAddresses: null
          oomScoreAdj: null
          portRange: ""
          showHiddenMetricsForVersion: ""
          winkernel:
            enableDSR: false
            forwardHealthCheckVip: false
            networkName: ""
            rootHnsEndpointName: ""
            sourceVip: ""
    ConfigMap/kubeadm-config:
      data:
        ClusterConfiguration: |
          apiServer:
            certSANs:
            - api.example.com
            extraArgs:
            - name: event-ttl
              value: 2h
            extraEnvs:
            - name: GOGC
              value: "400"
          apiVersion: kubeadm.k8s.io/v1beta4
          caCertificateValidityPeriod: 87600h0m0s
          certificateValidityPeriod: 8760h0m0s
          certificatesDir: /etc/kubernetes/pki
          clusterName: kad
          controlPlaneEndpoint: 198.18.193.101:6443
          controllerManager: {}
          dns:
            imageTag: v1.15.0
          encryptionAlgorithm: RSA-2048
          etcd:
            local:
              dataDir: /var/lib/etcd
              extraEnvs:
              - name: GOGC
                value: "400"
              imageTag: v3.6.18
          imageRepository: kbootstrap.test/kubeadm
          kind: ClusterConfiguration
          kubernetesVersion: v1.36.4
          networking:
            dnsDomain: cluster.local
            podSubnet: 10.250.0.0/16
            serviceSubnet: 10.96.0.0/12
          proxy: {}
          scheduler: {}
    DaemonSet/kube-proxy:
      spec: {}
    Deployment/coredns:
      spec: {replicas: 2}
    Service/kube-dns:
      spec: {clusterIP: 10.96.0.10}
  nodes:
  - metadata:
      labels: {node-role.kubernetes.io/control-plane: ''}
      name: cp1
    spec:
      podCIDR: 10.250.0.0/24
      podCIDRs: [10.250.0.0/24]
      taints:
      - {effect: NoSchedule, key: node-role.kubernetes.io/control-plane}
    status:
      addresses:
      - {address: 198.18.193.11, type: InternalIP}
      - {address: cp1, type: Hostname}
      nodeInfo: {containerRuntimeVersion: 'containerd://2.3.7', kubeletVersion: v1.36.4, operatingSystem: linux}
  - metadata:
      labels: {}
      name: w1
    spec:
      podCIDR: 10.250.3.0/24
      podCIDRs: [10.250.3.0/24]
    status:
      addresses:
      - {address: 198.18.193.21, type: InternalIP}
      - {address: w1, type: Hostname}
      nodeInfo: {containerRuntimeVersion: 'containerd://2.3.7', kubeletVersion: v1.36.4, operatingSystem: linux}
  pods:
  - metadata:
      annotations: {kubeadm.kubernetes.io/etcd.advertise-client-urls: 'https://198.18.193.11:2379'}
    spec: {nodeName: cp1}
  - metadata:
      annotations: {kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint: '198.18.193.11:6443'}
    spec: {nodeName: cp1}
setups:
  cp1:
    containerd-config: |
      version = 3
      [plugins.'io.containerd.cri.v1.images'.pinned_images]
      sandbox = 'registry.k8s.io/pause:3.10.2'
      [plugins.'io.containerd.cri.v1.runtime']
      restrict_oom_score_adj = true
      [plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
      SystemdCgroup = true
    drop-ins: |
      /usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf
    etcd-environment: ''
    kubelet: "/usr/bin/kubelet\0--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf\0--kubeconfig=/etc/kubernetes/kubelet.conf\0\
      --config=/var/lib/kubelet/config.yaml\0"
    kubelet-config: |
      apiVersion: kubelet.config.k8s.io/v1beta1
      authentication:
        anonymous:
          enabled: false
        webhook:
          cacheTTL: 0s
          enabled: true
        x509:
          clientCAFile: /etc/kubernetes/pki/ca.crt
      authorization:
        mode: Webhook
        webhook:
          cacheAuthorizedTTL: 0s
          cacheUnauthorizedTTL: 0s
      cgroupDriver: systemd
      clusterDNS:
      - 10.96.0.10
      clusterDomain: cluster.local
      containerRuntimeEndpoint: unix:///var/run/containerd/containerd.sock
      cpuManagerReconcilePeriod: 0s
      crashLoopBackOff: {}
      evictionHard:
        imagefs.available: 1Gi
        memory.available: 100Mi
        nodefs.available: 1Gi
      evictionPressureTransitionPeriod: 0s
      failCgroupV1: false
      fileCheckFrequency: 0s
      healthzBindAddress: 127.0.0.1
      healthzPort: 10248
      httpCheckFrequency: 0s
      imageGCHighThresholdPercent: 99
      imageGCLowThresholdPercent: 98
      imageMaximumGCAge: 0s
      imageMinimumGCAge: 0s
      kind: KubeletConfiguration
      logging:
        flushFrequency: 0
        options:
          json:
            infoBufferSize: "0"
          text:
            infoBufferSize: "0"
        verbosity: 0
      memorySwap: {}
      nodeStatusReportFrequency: 0s
      nodeStatusUpdateFrequency: 0s
      resolvConf: /etc/pods-resolv.conf
      rotateCertificates: true
      runtimeRequestTimeout: 0s
      shutdownGracePeriod: 0s
      shutdownGracePeriodCriticalPods: 0s
      staticPodPath: /etc/kubernetes/manifests
      streamingConnectionIdleTimeout: 0s
      syncFrequency: 0s
      volumeStatsAggPeriod: 0s
    kubelet-server: |
      https://198.18.193.11:6443
    kubespray: ''
    pod/etcd.yaml: |
      spec:
        containers:
        - command:
          - etcd
          - --advertise-client-urls=https://198.18.193.11:2379
          - --cert-file=/etc/kubernetes/pki/etcd/server.crt
          - --client-cert-auth=true
          - --data-dir=/var/lib/etcd
          - --feature-gates=InitialCorruptCheck=true
          - --initial-advertise-peer-urls=https://198.18.193.11:2380
          - --initial-cluster=cp1=https://198.18.193.11:2380
          - --key-file=/etc/kubernetes/pki/etcd/server.key
          - --listen-client-urls=https://127.0.0.1:2379,https://198.18.193.11:2379
          - --listen-metrics-urls=http://127.0.0.1:2381
          - --listen-peer-urls=https://198.18.193.11:2380
          - --name=cp1
          - --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
          - --peer-client-cert-auth=true
          - --peer-key-file=/etc/kubernetes/pki/etcd/peer.key
          - --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
          - --snapshot-count=10000
          - --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
          - --watch-progress-notify-interval=5s
          env:
          - name: GOGC
            value: '400'
          image: kbootstrap.test/kubeadm/etcd:v3.6.18
          volumeMounts:
          - mountPath: /var/lib/etcd
            name: etcd-data
          - mountPath: /etc/kubernetes/pki/etcd
            name: etcd-certs
        volumes:
        - hostPath:
            path: /etc/kubernetes/pki/etcd
            type: DirectoryOrCreate
          name: etcd-certs
        - hostPath:
            path: /var/lib/etcd
            type: DirectoryOrCreate
          name: etcd-data
    pod/kube-apiserver.yaml: |
      spec:
        containers:
        - command:
          - kube-apiserver
          - --advertise-address=198.18.193.11
          - --allow-privileged=true
          - --authorization-mode=Node,RBAC
          - --client-ca-file=/etc/kubernetes/pki/ca.crt
          - --enable-admission-plugins=NodeRestriction
          - --enable-bootstrap-token-auth=true
          - --etcd-cafile=/etc/kubernetes/pki/etcd/ca.crt
          - --etcd-certfile=/etc/kubernetes/pki/apiserver-etcd-client.crt
          - --etcd-keyfile=/etc/kubernetes/pki/apiserver-etcd-client.key
          - --etcd-servers=https://127.0.0.1:2379
          - --kubelet-client-certificate=/etc/kubernetes/pki/apiserver-kubelet-client.crt
          - --kubelet-client-key=/etc/kubernetes/pki/apiserver-kubelet-client.key
          - --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
          - --proxy-client-cert-file=/etc/kubernetes/pki/front-proxy-client.crt
          - --proxy-client-key-file=/etc/kubernetes/pki/front-proxy-client.key
          - --requestheader-allowed-names=front-proxy-client
          - --requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy-ca.crt
          - --requestheader-extra-headers-prefix=X-Remote-Extra-
          - --requestheader-group-headers=X-Remote-Group
          - --requestheader-username-headers=X-Remote-User
          - --secure-port=6443
          - --service-account-issuer=https://kubernetes.default.svc.cluster.local
          - --service-account-key-file=/etc/kubernetes/pki/sa.pub
          - --service-account-signing-key-file=/etc/kubernetes/pki/sa.key
          - --service-cluster-ip-range=10.96.0.0/12
          - --tls-cert-file=/etc/kubernetes/pki/apiserver.crt
          - --tls-private-key-file=/etc/kubernetes/pki/apiserver.key
          - --event-ttl=2h
          env:
          - name: GOGC
            value: '400'
          image: kbootstrap.test/kubeadm/kube-apiserver:v1.36.4
          volumeMounts:
          - mountPath: /etc/ssl/certs
            name: ca-certs
            readOnly: true
          - mountPath: /etc/kubernetes/pki
            name: k8s-certs
            readOnly: true
        volumes:
        - hostPath:
            path: /etc/ssl/certs
            type: DirectoryOrCreate
          name: ca-certs
        - hostPath:
            path: /etc/kubernetes/pki
            type: DirectoryOrCreate
          name: k8s-certs
    pod/kube-controller-manager.yaml: |
      spec:
        containers:
        - command:
          - kube-controller-manager
          - --allocate-node-cidrs=true
          - --authentication-kubeconfig=/etc/kubernetes/controller-manager.conf
          - --authorization-kubeconfig=/etc/kubernetes/controller-manager.conf
          - --bind-address=127.0.0.1
          - --client-ca-file=/etc/kubernetes/pki/ca.crt
          - --cluster-cidr=10.250.0.0/16
          - --cluster-name=kad
          - --cluster-signing-cert-file=/etc/kubernetes/pki/ca.crt
          - --cluster-signing-key-file=/etc/kubernetes/pki/ca.key
          - --controllers=*,bootstrapsigner,tokencleaner
          - --kubeconfig=/etc/kubernetes/controller-manager.conf
          - --leader-elect=true
          - --requestheader-client-ca-file=/etc/kubernetes/pki/front-proxy-ca.crt
          - --root-ca-file=/etc/kubernetes/pki/ca.crt
          - --service-account-private-key-file=/etc/kubernetes/pki/sa.key
          - --service-cluster-ip-range=10.96.0.0/12
          - --use-service-account-credentials=true
          image: kbootstrap.test/kubeadm/kube-controller-manager:v1.36.4
          volumeMounts:
          - mountPath: /etc/ssl/certs
            name: ca-certs
            readOnly: true
          - mountPath: /etc/kubernetes/pki
            name: k8s-certs
            readOnly: true
          - mountPath: /etc/kubernetes/controller-manager.conf
            name: kubeconfig
            readOnly: true
        volumes:
        - hostPath:
            path: /etc/ssl/certs
            type: DirectoryOrCreate
          name: ca-certs
        - hostPath:
            path: /etc/kubernetes/pki
            type: DirectoryOrCreate
          name: k8s-certs
        - hostPath:
            path: /etc/kubernetes/controller-manager.conf
            type: FileOrCreate
          name: kubeconfig
    pod/kube-scheduler.yaml: |
      spec:
        containers:
        - command:
          - kube-scheduler
          - --authentication-kubeconfig=/etc/kubernetes/scheduler.conf
          - --authorization-kubeconfig=/etc/kubernetes/scheduler.conf
          - --bind-address=127.0.0.1
          - --kubeconfig=/etc/kubernetes/scheduler.conf
          - --leader-elect=true
          image: kbootstrap.test/kubeadm/kube-scheduler:v1.36.4
          volumeMounts:
          - mountPath: /etc/kubernetes/scheduler.conf
            name: kubeconfig
            readOnly: true
        volumes:
        - hostPath:
            path: /etc/kubernetes/scheduler.conf
            type: FileOrCreate
          name: kubeconfig
    registries: ''
  w1:
    containerd-config: |
      version = 3
      [plugins.'io.containerd.cri.v1.images'.pinned_images]
      sandbox = 'registry.k8s.io/pause:3.10.2'
      [plugins.'io.containerd.cri.v1.runtime']
      restrict_oom_score_adj = true
      [plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
      SystemdCgroup = true
    drop-ins: |
      /usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf
    kubelet: "/usr/bin/kubelet\0--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf\0--kubeconfig=/etc/kubernetes/kubelet.conf\0\
      --config=/var/lib/kubelet/config.yaml\0"
    kubelet-config: |
      apiVersion: kubelet.config.k8s.io/v1beta1
      authentication:
        anonymous:
          enabled: false
        webhook:
          cacheTTL: 0s
          enabled: true
        x509:
          clientCAFile: /etc/kubernetes/pki/ca.crt
      authorization:
        mode: Webhook
        webhook:
          cacheAuthorizedTTL: 0s
          cacheUnauthorizedTTL: 0s
      cgroupDriver: systemd
      clusterDNS:
      - 10.96.0.10
      clusterDomain: cluster.local
      containerRuntimeEndpoint: unix:///var/run/containerd/containerd.sock
      cpuManagerReconcilePeriod: 0s
      crashLoopBackOff: {}
      evictionHard:
        imagefs.available: 1Gi
        memory.available: 100Mi
        nodefs.available: 1Gi
      evictionPressureTransitionPeriod: 0s
      failCgroupV1: false
      fileCheckFrequency: 0s
      healthzBindAddress: 127.0.0.1
      healthzPort: 10248
      httpCheckFrequency: 0s
      imageGCHighThresholdPercent: 99
      imageGCLowThresholdPercent: 98
      imageMaximumGCAge: 0s
      imageMinimumGCAge: 0s
      kind: KubeletConfiguration
      logging:
        flushFrequency: 0
        options:
          json:
            infoBufferSize: "0"
          text:
            infoBufferSize: "0"
        verbosity: 0
      memorySwap: {}
      nodeStatusReportFrequency: 0s
      nodeStatusUpdateFrequency: 0s
      resolvConf: /etc/pods-resolv.conf
      rotateCertificates: true
      runtimeRequestTimeout: 0s
      shutdownGracePeriod: 0s
      shutdownGracePeriodCriticalPods: 0s
      staticPodPath: /etc/kubernetes/manifests
      streamingConnectionIdleTimeout: 0s
      syncFrequency: 0s
      volumeStatsAggPeriod: 0s
    kubelet-server: |
      https://198.18.193.101:6443
    kubespray: ''
    registries: ''
