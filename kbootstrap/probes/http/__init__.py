"""The prober's HTTP client: connections, TLS, requests and watches."""
