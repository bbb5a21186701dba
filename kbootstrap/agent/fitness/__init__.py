"""Tells keepalived whether this host is fit to hold a virtual IP."""
