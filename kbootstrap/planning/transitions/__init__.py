"""What an edit of the inventory may do to a running cluster: refusals and warnings, by setting."""
