"""A stand-in for the internet: it serves the cached artifacts under their published URLs."""
