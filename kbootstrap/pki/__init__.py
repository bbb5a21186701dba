"""Certificates and keys in memory, without I/O. The components decide what is stored where."""
