"""Container images: built from a binary, or pulled from a registry."""
