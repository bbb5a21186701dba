"""Failover drills: inject one fault at a time, measure the outage, and always undo the fault."""
