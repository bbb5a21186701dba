"""The definition of a drill, its execution context, and its outage budget."""
