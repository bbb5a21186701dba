"""Tests of kbootstrap's assumptions about other programs, run with their real binaries: a module for each."""
