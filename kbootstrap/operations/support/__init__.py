"""`support-bundle`: diagnostics from all hosts in one archive, without secrets."""
