"""Guards: context managers around work on a serving host that keep its clients unaffected."""
