"""Named checks: probes that must succeed before a deadline."""
