"""What differs between families of Linux distributions: a module for each, behind the interface in `distro`."""
