"""`access`: the records of issued kubeconfigs, and their revocation."""
