"""The rules that turn a cluster's state into problems with advice, by subject."""
