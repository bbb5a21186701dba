"""Power hosts off, and restore power even if this process dies."""
