"""A fake terminal that records its output."""

import io


class Terminal(io.StringIO):
    """A file that claims to be a TTY."""

    def isatty(self) -> bool:
        return True
