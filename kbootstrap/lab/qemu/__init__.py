"""Lab hosts as virtual machines, with their own kernel and modules that this machine's kernel may lack."""
