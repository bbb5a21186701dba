"""Facts about a host's operating system: identity, disks, files, packages and units."""
