"""The command line: parses arguments, prints results and sets exit codes. Contains no business logic."""
