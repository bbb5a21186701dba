"""Access to the API and to applications: virtual IPs and the proxies behind them."""
