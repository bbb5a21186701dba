"""The curl command used on hosts."""

CURL = "curl --disable --silent --noproxy '*'"
"""curl for endpoints in the cluster or on this machine. It ignores the host's HTTP proxy and any ~/.curlrc."""
