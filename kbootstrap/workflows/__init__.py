"""What the operations share: the runner, access to the hosts, planning, convergence, guards and health."""
