"""The simulated hosts of the benchmark `many` keep up with the commands. Their plan needs the cached binaries."""

from benchmarks import many
from benchmarks.costs import measure_in_subprocess
from tests.support.contracts.cached import program


def test_every_command_of_the_benchmark_succeeds() -> None:
    program("kubelet")
    costs = measure_in_subprocess(many.__name__, many.CONTROL_PLANES + 1)
    assert {*costs.seconds} > {*many.COMMANDS}
