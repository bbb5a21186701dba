"""Connect to many hosts in parallel and gather their facts."""
