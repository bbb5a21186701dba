"""The results of a verification, for the terminal and as JSON and JUnit XML."""
