"""Files for node_exporter's textfile collector."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from kbootstrap.agent.batch import explained


def write_metrics(file: Path, prefix: str, samples: Mapping[str, float | None]) -> None:
    """Write the gauges that have a value, if the file's directory exists. A name may end in labels. Raises Failure."""
    if not file.parent.is_dir():
        return
    lines, new = [], Path(f"{file}.new")
    for name, value in samples.items():
        if value is not None:
            lines += [f"# TYPE {prefix}{name.partition('{')[0]} gauge\n", f"{prefix}{name} {int(value)}\n"]
    with explained(f"the metrics could not be written to {file.parent}"):
        try:
            new.write_text("".join(dict.fromkeys(lines)))
            new.chmod(0o644)
            new.replace(file)
        except OSError:
            for path in (file, new):  # absent metrics raise an alert; those of an earlier, good run would not
                path.unlink(missing_ok=True)
            raise
