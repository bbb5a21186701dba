"""A POSIX shell and its utilities on a file system in memory. It knows nothing of kbootstrap."""
