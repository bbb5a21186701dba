"""Drill execution: check the steady state, arm the undo, inject a fault, observe, undo, and check again."""
