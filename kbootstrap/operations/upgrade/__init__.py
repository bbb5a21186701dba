"""`upgrade`, `patch` and `reboot`: rolling operations that share the same guards."""
