"""What a cluster runs, what it could run, and how it gets there."""
