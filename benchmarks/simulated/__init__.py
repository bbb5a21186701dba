"""Simulated hosts that interpret the shell scripts that kbootstrap sends, and keep the resulting state.

They only model a healthy cluster, which lets one process serve a thousand. tests/support/simulated has hosts that can
fail.
"""
