"""Masking of secrets in everything that is shown, logged or shared.

This is the second line of defense: scripts, key files and other text that is known to hold secrets are never shown.
A secret is recognized by the name before it, by its form, or because its value was registered when it was read.

Text is masked where an error, a finding, a note or a diff is created, not where it is shown. Code that reads users'
secrets registers them, and tests/simulated/test_secrets.py needs a line for each inventory key that can hold one.
"""
