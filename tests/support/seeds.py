"""The seeds of simulations. `SEEDS=1000-5000` in the environment replaces the few that always run."""

import os


def seeds(usual):
    first, _, last = os.environ.get("SEEDS", f"1-{usual}").partition("-")
    return range(int(first), int(last or first) + 1)
