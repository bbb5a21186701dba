"""A connection to a simulated host."""

from contextlib import contextmanager, nullcontext
from pathlib import Path

from kbootstrap.errors import Unreachable
from kbootstrap.transport.connection import DialFailed, Result
from tests.support.simulated.shell.disk import to_bytes, to_text
from tests.support.simulated.shell.interpreter import Blocked, OpenInput, Shell, Stream
from tests.support.simulated.shell.programs import joined, lines
from tests.support.simulated.shell.syntax import Unsupported, parse
from tests.support.simulated.world import facts
from tests.support.simulated.world.world import Session

ROUND_TRIP_SECONDS = 0.01


class FactBatch(str):
    """Stands for the script that reads groups of facts; its text is the boundary between their outputs."""

    def __new__(cls, groups, boundary, *_):
        batch = super().__new__(cls, boundary)
        batch.groups = groups
        return batch


class Tunnel(int):
    """A local port that knows where it leads."""

    def __new__(cls, host, address, port):
        tunnel = super().__new__(cls, port)
        tunnel.host, tunnel.url = host, f"https://{address}:{port}"
        return tunnel


class SimulatedConnection:
    scale = 1.0

    def __init__(self, name, host):
        self.name, self.host, self.world = name, host, host.world

    def reconnect(self, **_):
        self.world.now += ROUND_TRIP_SECONDS
        if not self.host.is_on:
            raise Unreachable("the connection was lost", host=self.name)
        self.world.settle()

    def run(self, command, *, stdin=None, timeout=None, on_line=None):
        self.reconnect()
        began, shell, status = self.world.now, Shell(self.host, Stream(to_text(stdin or b""))), 0
        try:
            if isinstance(command, FactBatch):
                shell.print(joined((facts.read(self.host, group) for group in command.groups), f"\n{command}\n"))
            else:
                status = shell.script(to_text(command.encode()))
            self.world.settle()
        except Exception as error:
            raise Unsupported(f"the simulator failed on {self.name}: {error!r}") from error
        stdout, stderr = (to_bytes(shell.streams[number].text) for number in (1, 2))
        for line in lines(stdout.decode()) if on_line else ():
            on_line(line)
        return Result(self.name, command[:100], status, stdout, stderr, self.world.now - began)

    run_script = run

    @contextmanager
    def hold(self, command, **_):
        self.reconnect()
        shell, session = Shell(self.host, OpenInput()), None
        try:
            shell.finish(parse(command))
        except Blocked as blocked:
            session = Session(self.host.name, command, shell.arguments, shell.variables, blocked.rest)
            self.world.sessions.append(session)
        try:
            yield shell.streams[1].text.partition("\n")[0]
        finally:
            if session in self.world.sessions:
                self.world.end_session(session)

    def put(self, content, path, *, mode=0o600):
        self.run(f"cat >'{path}' && chmod {mode:o} '{path}'", stdin=content).require(f"{path} cannot be written")

    def put_file(self, source, path, *, mode=0o644):
        self.put(Path(source).read_bytes(), path, mode=mode)

    def get(self, path):
        return self.run(f"cat '{path}'").require(f"{path} cannot be read").stdout

    def tunnel(self, address, port):
        return nullcontext(Tunnel(self.host, address, port))

    def dial(self, address, port, **_):
        raise DialFailed(f"{address}:{port} refuses the connection", host=self.name)

    def close(self):
        pass
