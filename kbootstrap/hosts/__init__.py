"""The connected hosts of a cluster: connect, identify and query them."""
