"""A TCP relay on loopback that records the bytes which cross it."""

import socket
import socketserver
import ssl
import threading
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from itertools import count
from selectors import EVENT_READ, DefaultSelector

TLS_HANDSHAKE = b"\x16\x03"
POSTGRES_SSL_REQUEST = bytes.fromhex("0000000804d2162f")
PROBE_HOST = "127.2.0.1"
SOURCES = (f"127.1.{number // 250}.{number % 250 + 1}" for number in count())


@dataclass
class Recording:
    """The two directions of one connection."""

    sent: bytearray = field(default_factory=bytearray)
    received: bytearray = field(default_factory=bytearray)

    def is_plain(self) -> bool:
        start = bytes(self.sent[:16]).removeprefix(POSTGRES_SSL_REQUEST)
        return not TLS_HANDSHAKE.startswith(start[:2])


class Relay(socketserver.ThreadingTCPServer):
    """Forwards connections from `address` to `target`, which sees them come from the IP address `source`.

    With `certificate`, the relay terminates the client's TLS, records the plain text, and opens a TLS session of its own to the target.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, stack: ExitStack, target: str, certificate: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.address, self.target, self.certificate = f"127.0.0.1:{self.server_address[1]}", target, certificate
        self.source = "127.0.0.1"
        self.recordings: list[Recording] = []
        # By the client's address, the source and the recordings that were current when its connection was accepted.
        self.accepted: dict[object, tuple[str, list[Recording]]] = {}
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        stack.callback(self.server_close)
        stack.callback(self.shutdown)

    def verify_request(self, request: object, client_address: object) -> bool:
        self.accepted[client_address] = self.source, self.recordings
        return not (isinstance(client_address, tuple) and client_address[0] == PROBE_HOST)

    def drain(self) -> None:
        """Waits until all earlier connections have been accepted."""
        with socket.create_connection(("127.0.0.1", self.server_address[1]), source_address=(PROBE_HOST, 0)) as probe:
            probe.recv(1)

    def finish_request(self, request: object, client_address: object) -> None:
        source, recordings = self.accepted.pop(client_address)
        assert isinstance(request, socket.socket)
        host, port = self.target.split(":")
        with suppress(OSError), ExitStack() as stack:
            client = request
            server = stack.enter_context(socket.create_connection((host, int(port)), source_address=(source, 0)))
            if self.certificate:
                unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
                client = stack.enter_context(self.certificate.wrap_socket(client, server_side=True))
                server = stack.enter_context(unverified.wrap_socket(server))
            recordings.append(recording := Recording())
            forward(client, server, recording)


def forward(client: socket.socket, server: socket.socket, recording: Recording) -> None:
    """Copies in both directions until one side closes. Bytes are recorded before the other side gets them."""
    with DefaultSelector() as selector:
        for source, destination, recorded in [(client, server, recording.sent), (server, client, recording.received)]:
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            selector.register(source, EVENT_READ, (source, destination, recorded))
        while True:
            for key, _ in selector.select():
                source, destination, recorded = key.data
                # A TLS socket can be readable for a session ticket alone.
                source.setblocking(False)
                try:
                    data = source.recv(1 << 16)
                except ssl.SSLWantReadError:
                    continue
                finally:
                    source.setblocking(True)
                if not data:
                    return
                recorded.extend(data)
                destination.sendall(data)


class Tap:
    """The connections that some relays accept from now on. They get a source address that no earlier tap had.

    A broker only counts the repeats of an audit event from one address, so that address also identifies a test's events.
    """

    def __init__(self, *relays: Relay) -> None:
        self.source = next(SOURCES)
        self.recordings: list[Recording] = []
        for relay in relays:
            relay.drain()
            relay.source, relay.recordings = self.source, self.recordings


def shows(recordings: list[Recording], text: str) -> bool:
    return any(text.encode() in each.sent or text.encode() in each.received for each in recordings)


def assert_encrypted(recordings: list[Recording], *secrets: str) -> None:
    """There was traffic, each connection started with a TLS handshake, and no secret is visible."""
    assert any(each.received for each in recordings), "nothing crossed the relay"
    assert not [bytes(each.sent[:16]) for each in recordings if each.is_plain()], "connections in plain text"
    assert not [secret for secret in secrets if shows(recordings, secret)]
