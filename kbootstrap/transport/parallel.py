"""Run the same work on many hosts in parallel."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from kbootstrap.errors import HostsFailed, KbootstrapError

MAX_PARALLEL = 64


def on_all[T, R](items: Mapping[str, T], work: Callable[[str, T], R], max_parallel: int = MAX_PARALLEL) -> dict[str, R]:
    """Call `work(name, item)` for all items in parallel. Raises the failure, or HostsFailed for several."""
    return on_all_streamed(items.items(), work, max_parallel)


def on_all_streamed[T, R](
    items: Iterable[tuple[str, T]], work: Callable[[str, T], R], max_parallel: int = MAX_PARALLEL
) -> dict[str, R]:
    """Like `on_all`, for items that are slow to produce: work on each starts while the next is being produced."""
    with ThreadPoolExecutor(max_workers=max(1, max_parallel)) as pool:
        futures = {name: pool.submit(work, name, item) for name, item in items}
    raise_failures([error for future in futures.values() if isinstance(error := future.exception(), KbootstrapError)])
    return {name: future.result() for name, future in futures.items()}


def raise_failures(failures: Sequence[KbootstrapError]) -> None:
    """Raise a single failure as it is, and several as HostsFailed. Equal failures of a host count once."""
    distinct = [*{(failure.host or id(failure), failure.message): failure for failure in failures}.values()]
    if len(distinct) == 1:
        raise distinct[0]
    if distinct:
        hosts = len({failure.host or id(failure) for failure in distinct})
        raise HostsFailed(f"{hosts} hosts failed" if hosts > 1 else f"{len(distinct)} tasks failed", distinct)
