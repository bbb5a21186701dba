"""The inputs of the golden files."""
