"""`open`: the web pages of add-ons, forwarded over SSH."""
