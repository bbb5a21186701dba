"""Addresses in URLs. The prober imports this, and must start without the inventory's schema."""


def url_host(address: object) -> str:
    """Return an address or hostname as it is written before `:PORT`: an IPv6 address is in brackets."""
    return f"[{address}]" if ":" in str(address) else str(address)
