"""HTTP downloads and registry lookups, with proxies, retries and digests."""
