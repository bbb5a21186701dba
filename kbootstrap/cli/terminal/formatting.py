"""Status symbols, and human-readable durations and counts."""

GOOD, BAD, UNKNOWN = "[green]✓[/]", "[red]✗[/]", "[yellow]?[/]"

_PHASE_LABELS = {"well": "health-gate", "returns": "upstreams", "in-step": "etcd-in-sync"}


def phase_label(name: str) -> str:
    """Return what the terminal shows for a phase. JSON and playbooks keep the names that were released."""
    return _PHASE_LABELS.get(name, name)


def format_duration(seconds: float) -> str:
    """Format a duration as seconds, minutes, hours or days."""
    minutes = max(0, int(seconds)) // 60
    if minutes < 1:
        return f"{max(0, int(seconds))} s"
    if minutes < 120:
        return f"{minutes} min"
    return f"{minutes // 60} h" if minutes < 48 * 60 else f"{minutes // 1440} d"


def pluralize(number: int, noun: str) -> str:
    """Format a count with its noun: `1 host`, `2 hosts`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
