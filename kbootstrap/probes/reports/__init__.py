"""The report of a probed run: summary, JSON, terminal output and HTML."""
