"""Facts about a host's network: listeners, routes, firewall, DNS and reachability."""
