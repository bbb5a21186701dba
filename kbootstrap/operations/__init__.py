"""One module or package for each command that changes a cluster, and the `runner` that they share."""
