"""Real programs on loopback."""
