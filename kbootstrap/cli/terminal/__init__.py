"""Terminal output: progress, errors, timing and formatting."""
