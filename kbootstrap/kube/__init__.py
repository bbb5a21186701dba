"""The clients of the Kubernetes API and of etcd. A host fetches, and Python decides.

`requests.py` asks the API from a host, `etcd.py` asks etcd, and `client.py` holds long conversations through a tunnel,
which sshd may forbid. kubectl is left for changes, such as `apply` and `drain`.
"""
