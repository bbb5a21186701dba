"""The watchdog: kills daemons that hang, so that systemd restarts them. It never starts a unit."""
