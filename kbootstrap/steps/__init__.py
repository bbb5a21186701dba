"""Desired state: each step computes its diff and the script that applies it."""
