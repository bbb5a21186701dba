"""Run a command's concurrent work in one thread, so that every run takes the same course."""

from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from queue import SimpleQueue

from kbootstrap.engine import runner
from kbootstrap.operations.runner import recorder


class Scheduler:
    """Work in a pool runs when it is submitted. A plan's tasks are queued, and one that sleeps lets the next run."""

    def __init__(self):
        self._queued, self._depth, self._is_interrupted = deque(), 0, False

    def interrupt(self):
        """Press Ctrl-C. Like the signal, it reaches only the main thread."""
        self._is_interrupted = True
        self._deliver()

    def _deliver(self):
        if self._is_interrupted and not self._depth:
            self._is_interrupted = False
            raise KeyboardInterrupt

    def run_next(self):
        return bool(self._queued) and bool(self._run(*self._queued.popleft()))

    def _run(self, future, work, arguments, keywords):
        self._depth += 1
        try:
            future.set_result(work(*arguments, **keywords))
        except Exception as error:
            future.set_exception(error)
        finally:
            self._depth -= 1
        return future

    def replacements(self):
        """The owners, names and new values of the attributes to replace."""
        scheduler = self

        class Tasks(ThreadPoolExecutor):
            def submit(self, work, /, *arguments, **keywords):
                scheduler._queued.append((future := Future(), work, arguments, keywords))
                return future

        class Ended(SimpleQueue):
            def get(self):
                while self.empty() and scheduler.run_next():
                    pass
                scheduler._deliver()
                return self.get_nowait()

        return [
            (runner, "ThreadPoolExecutor", Tasks),
            (runner, "SimpleQueue", Ended),
            (recorder, "PROGRESS_SECONDS", 3600),  # its thread waits in real time
            (ThreadPoolExecutor, "submit", lambda _, work, /, *some, **more: self._run(Future(), work, some, more)),
            (ThreadPoolExecutor, "shutdown", lambda *_, **__: self._deliver()),
        ]
