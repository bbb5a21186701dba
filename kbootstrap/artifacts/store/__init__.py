"""The content-addressed artifact cache on the control machine."""
