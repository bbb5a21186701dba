"""The plain shell scripts of the components. Their inputs are variables: no code passes through a template."""
