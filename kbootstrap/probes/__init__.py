"""Probes that measure, request by request, what clients experience during an operation on a cluster."""
