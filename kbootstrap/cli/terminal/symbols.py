"""Status symbols for healthy, unhealthy and unknown."""

GOOD, BAD, UNKNOWN = "[green]✓[/]", "[red]✗[/]", "[yellow]?[/]"
