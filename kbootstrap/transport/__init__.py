"""SSH transport: one connection per host and run. The only package that uses Fabric or paramiko."""
