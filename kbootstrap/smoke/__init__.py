"""The smoke test, which makes each part of a cluster do its job. guards/smoke_test.py compares its results."""
