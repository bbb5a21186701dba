"""Channels that are safe to use from several threads: paramiko's are not quite.

paramiko decides under a channel's lock what to send, and sends it after letting the lock go. When one thread sends
data or end-of-file while another closes the channel (or answers the server, which has closed it), the message can
come after the close. OpenSSH takes a message for a channel that it no longer has as an attack and drops the whole
connection, with all its other commands and tunnels. Seen within minutes on a busy machine.
"""

import threading
from typing import Any, ClassVar

from paramiko import Channel, Message, SSHException, Transport
from paramiko.common import MSG_CHANNEL_CLOSE, cMSG_CHANNEL_REQUEST

REKEY_BYTES = 2**36
"""64 GiB, as OpenSSH does for AES-GCM; paramiko's 512 MiB is for old ciphers.

While paramiko renegotiates keys, a channel that is closed by the server makes it wait for itself for 30 s and then
drop the connection: not to happen in the middle of delivering artifacts.
"""


class Silent(SSHException):
    """sshd does not answer a request, though its host's kernel keeps the connection alive."""


class OrderedChannel(Channel):
    """A channel on which nothing is sent after its close. Made from one of paramiko's by `ordered`."""

    order: threading.Lock
    """Held while something is decided and sent."""

    def _send(self, data: bytes, message: Message) -> int:
        with self.order:
            sent: int = super()._send(data, message)  # type: ignore[misc]
            return sent

    def _wait_for_event(self) -> None:
        """paramiko waits without a deadline for the answer to a request, such as the start of a command."""
        private: Any = self
        if not self.event.wait(private.transport.channel_timeout):
            raise Silent("no answer to a request")
        super()._wait_for_event()  # type: ignore[misc]

    def shutdown(self, how: int) -> None:
        with self.order:
            super().shutdown(how)

    def close(self) -> None:
        private: Any = self
        with self.lock:
            # What fileno() made.
            pipe, private._pipe = private._pipe, None
            if pipe is not None:
                pipe.close()
        self._close(answering=False)

    def signal(self, name: str) -> None:
        """Has sshd send a signal to the command's processes, as far as the login may; RFC 4254, 6.9. `name`: KILL."""
        message = Message()
        message.add_byte(cMSG_CHANNEL_REQUEST)
        message.add_int(self.remote_chanid)
        message.add_string("signal")
        message.add_boolean(False)
        message.add_string(name)
        with self.order:
            if not self.closed:
                private: Any = self.transport
                private._send_user_message(message)

    def _handle_close(self, _message: Message) -> None:
        self._close(answering=True)

    def _close(self, *, answering: bool) -> None:
        private: Any = self
        with self.lock:
            # First, because it wakes a thread that holds `order` and waits for room to send.
            messages = private._close_internal()
            if answering:
                private.transport._unlink_channel(private.chanid)
        with self.order:
            for message in messages:
                if message is not None:
                    private.transport._send_user_message(message)


def ordered(channel: Channel) -> OrderedChannel:
    """The same channel, ordered. Only for one that nothing has been sent on yet."""
    # paramiko has no way to say which class its channels are to be of.
    channel.__class__ = OrderedChannel
    assert isinstance(channel, OrderedChannel)  # noqa: S101 - for mypy
    channel.order = threading.Lock()
    return channel


def _handle_close(channel: Any, message: Message) -> None:  # noqa: ANN401 - either class
    """What the channel's own class does; paramiko's table names its own class's way."""
    channel._handle_close(message)


class OrderedTransport(Transport):
    """A session whose own channels are ordered. (The server's, of reverse tunnels, are when they arrive.)"""

    _channel_handler_table: ClassVar[dict[int, Any]] = {
        **Transport._channel_handler_table,  # type: ignore[attr-defined]
        MSG_CHANNEL_CLOSE: _handle_close,
    }

    def __init__(self, *args: Any, **options: Any) -> None:  # noqa: ANN401 - paramiko's
        super().__init__(*args, **options)
        self.packetizer.REKEY_BYTES = REKEY_BYTES

    def open_channel(self, *args: Any, **options: Any) -> OrderedChannel:  # noqa: ANN401 - paramiko's
        try:
            return ordered(super().open_channel(*args, **options))
        except SSHException as error:
            if str(error).startswith("Timeout"):
                raise Silent(str(error)) from error
            raise
