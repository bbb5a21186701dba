"""The job that renews the host's certificates, with the same keys and names. See docs/how-to/certificates.md."""
