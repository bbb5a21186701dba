"""Thread-safe SSH channels, which fix a race in paramiko.

paramiko decides what to send under the channel's lock, but sends it after releasing the lock. If one thread sends data
or EOF while another closes the channel (or acknowledges the server's close), the message can follow the close. OpenSSH
treats a message for an unknown channel as an attack and drops the whole connection, including all other commands and
tunnels. On a busy machine this happens within minutes.
"""

import threading
import time
from typing import Any, ClassVar

from paramiko import Channel, Message, SSHException, Transport
from paramiko.common import MSG_CHANNEL_CLOSE, cMSG_CHANNEL_REQUEST

REKEY_BYTES = 2**36
"""64 GiB, as OpenSSH does for AES-GCM; paramiko's 512 MiB is for old ciphers.

If the server closes a channel during a rekey, paramiko deadlocks for 30 s and then drops the connection. This must not
happen during an artifact transfer.
"""


class NoResponse(SSHException):
    """sshd does not respond to a request, although the host's kernel keeps the connection alive."""


class HandshakeTimeout(SSHException):
    """The SSH handshake timed out. The message says what the server failed to do."""


class OrderedChannel(Channel):
    """A channel that sends nothing after it is closed. `ordered` creates it from a paramiko channel."""

    order: threading.Lock
    """Lock held while a message is prepared and sent."""

    def _send(self, data: bytes, message: Message) -> int:
        with self.order:
            sent: int = super()._send(data, message)  # type: ignore[misc]
            return sent

    def _wait_for_event(self) -> None:
        """Wait for the response to a request, such as starting a command. paramiko's version has no timeout."""
        private: Any = self
        if not self.event.wait(private.transport.channel_timeout):
            raise NoResponse("sshd sent no response to a channel request")
        super()._wait_for_event()  # type: ignore[misc]

    def shutdown(self, how: int) -> None:
        with self.order:
            super().shutdown(how)

    def close(self) -> None:
        private: Any = self
        with self.lock:
            # The pipe created by fileno().
            pipe, private._pipe = private._pipe, None
            if pipe is not None:
                pipe.close()
        self._close(acknowledging=False)

    def signal(self, name: str) -> None:
        """Request that sshd signal the command's processes, with the login user's permissions (RFC 4254, 6.9).

        `name` is a signal name such as KILL.
        """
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
        self._close(acknowledging=True)

    def _close(self, *, acknowledging: bool) -> None:
        private: Any = self
        with self.lock:
            # Do this first: it wakes a thread that holds `order` while waiting for send window space.
            messages = private._close_internal()
            if acknowledging:
                private.transport._unlink_channel(private.chanid)
        with self.order:
            for message in messages:
                if message is not None:
                    private.transport._send_user_message(message)


def ordered(channel: Channel) -> OrderedChannel:
    """Convert a channel to an OrderedChannel in place. Nothing may have been sent on it yet."""
    # paramiko has no option to set the channel class.
    channel.__class__ = OrderedChannel
    assert isinstance(channel, OrderedChannel)  # noqa: S101 - for mypy
    channel.order = threading.Lock()
    return channel


def _handle_close(channel: Any, message: Message) -> None:  # noqa: ANN401 - either class
    """Pass a channel-close message to the channel's own class; paramiko's handler table names the base class."""
    channel._handle_close(message)


class OrderedTransport(Transport):
    """A transport that opens OrderedChannels. Channels of reverse tunnels are converted when they arrive."""

    _channel_handler_table: ClassVar[dict[int, Any]] = {
        **Transport._channel_handler_table,  # type: ignore[attr-defined]
        MSG_CHANNEL_CLOSE: _handle_close,
    }

    def __init__(self, *args: Any, **options: Any) -> None:  # noqa: ANN401 - paramiko's
        super().__init__(*args, **options)
        self.packetizer.REKEY_BYTES = REKEY_BYTES

    def start_client(self, event: threading.Event | None = None, timeout: float | None = None) -> None:
        """Negotiate the session within `handshake_timeout`, not SSHClient's TCP timeout. Raises HandshakeTimeout."""
        deadline = time.monotonic() + self.handshake_timeout
        # paramiko has three timers. Whichever expires first, it raises one of these or returns without a session.
        try:
            super().start_client(event, self.handshake_timeout)
        except EOFError, SSHException:
            if time.monotonic() < deadline or self.initial_kex_done:
                raise
        if not self.initial_kex_done:
            raise HandshakeTimeout("finished no SSH key exchange" if self.remote_version else "sent no SSH banner")

    def open_channel(self, *args: Any, **options: Any) -> OrderedChannel:  # noqa: ANN401 - paramiko's
        try:
            return ordered(super().open_channel(*args, **options))
        except SSHException as error:
            if str(error).startswith("Timeout"):
                raise NoResponse(str(error)) from error
            raise
