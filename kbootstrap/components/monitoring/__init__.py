"""Metrics and logs that hosts send, if the inventory has an add-on that collects them."""
