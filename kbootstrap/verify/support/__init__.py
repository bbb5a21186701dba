"""Clients, test objects and parsers that the suites use."""
