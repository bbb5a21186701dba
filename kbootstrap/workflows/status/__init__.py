"""`status`: the cluster's health, its problems, and the next step for each."""
