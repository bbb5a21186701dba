# Published SHA-256 digests that are pinned, by the file's address without the scheme. A file that is not here is
# checked against the digest that its project publishes beside it, so a pin only adds: it also holds against a
# mirror that was changed. scripts/raise-pins adds them from upstream's servers. Those up to Syncthing 1.30.0 were
# seen in at least two independent public places.
github.com/containernetworking/plugins/releases/download/v1.9.1/cni-plugins-linux-amd64-v1.9.1.tgz: b98f74a0f8522f0a83867178729c1aa70f2158f90c45a2ca8fa791db1c76b303
github.com/containernetworking/plugins/releases/download/v1.9.1/cni-plugins-linux-arm64-v1.9.1.tgz: 56171987d3947707c3563db2f4001bccaf50fd63468611b9f3cbecb1375ee7ec
github.com/kubernetes-sigs/cri-tools/releases/download/v1.36.0/crictl-v1.36.0-linux-amd64.tar.gz: 83855e114566a8a8c44c548d515670f51de3a5e1da8b2effb59870e2f10c25a3
github.com/FiloSottile/age/releases/download/v1.3.2/age-v1.3.2-linux-amd64.tar.gz: cbe24006683f8eb669266162894b9a522a1af52f2665fbc63a4bb032ed26ac10
github.com/FiloSottile/age/releases/download/v1.3.2/age-v1.3.2-linux-arm64.tar.gz: 6b8dc4333c53a5a57c9e5834e3a48f92605d7154014cd07269ff3327db5d37f4
github.com/rclone/rclone/releases/download/v1.76.0/rclone-v1.76.0-linux-amd64.zip: b00f00b3266c3764413afe599d3ec316f6f43b3e0ea8a0bc1d186d2133e46df7
github.com/rclone/rclone/releases/download/v1.76.0/rclone-v1.76.0-linux-arm64.zip: ee169016675e23a69d77240565133ff7dbc9b33d16fa8f7053d4af39f1eaeb78
github.com/restic/restic/releases/download/v0.19.1/restic_0.19.1_linux_amd64.bz2: f415415624dcc452f2a02b8c33641791a8c6d6d3b65bbb3543fcf9a25151585c
github.com/restic/restic/releases/download/v0.19.1/restic_0.19.1_linux_arm64.bz2: a5f64aaab53d51e311fa3829124c5b703f2d14cf187d8640b6be3b2b49376465
github.com/prometheus/node_exporter/releases/download/v1.13.1/node_exporter-1.13.1.linux-amd64.tar.gz: 5c00c5234f1ee45900b25539a5a0ab82146a098c15c16a4ec3bc855b597a6477
github.com/prometheus/node_exporter/releases/download/v1.13.1/node_exporter-1.13.1.linux-arm64.tar.gz: 96d82b3b261803f89815b325601cbbc58f49cd8265617bfde1527211934bdd48
github.com/syncthing/syncthing/releases/download/v1.30.0/syncthing-linux-amd64-v1.30.0.tar.gz: a2edc833d6dd71a76b7c481dbcc81f8be37da9eb83993c512bf53eb096ba7a73
github.com/syncthing/syncthing/releases/download/v1.30.0/syncthing-linux-arm64-v1.30.0.tar.gz: 4655e260e94fa5e0110084040751bd0274acdeb74653933f909036e788a911a1
# flannel publishes no digest file that a mirror could serve. One public build script pins this digest of 0.28.10.
github.com/flannel-io/flannel/releases/download/v0.28.10/flannel-v0.28.10-linux-amd64.tar.gz: 7382a05edf2de4df31950eae3d654ea3e140c3aaac1b7e1dd2048ff33b63211f
