"""Facts about what kbootstrap has installed on a host, and its state there."""
