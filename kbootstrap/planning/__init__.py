"""Build a plan from the state of the hosts: their identity, their keys and what they lack."""
