"""A TCP proxy on loopback that delays both directions: proxy.py ONE_WAY_MS LISTEN_PORT:TARGET_PORT ...

Each chunk is delayed from its own arrival, so the delay does not limit the bandwidth."""

import queue
import socket
import sys
import threading
import time
from contextlib import suppress

CHUNK_BYTES = 256 * 1024
CHUNKS_MAX = 256
Chunks = queue.Queue[tuple[float, bytes]]


def receive(source: socket.socket, chunks: Chunks, delay_s: float) -> None:
    with suppress(OSError):
        while chunk := source.recv(CHUNK_BYTES):
            chunks.put((time.monotonic() + delay_s, chunk))
    chunks.put((0, b""))


def forward(source: socket.socket, target: socket.socket, delay_s: float) -> None:
    """Returns when the source has ended. The end of either side ends both."""
    chunks: Chunks = queue.Queue(CHUNKS_MAX)
    threading.Thread(target=receive, args=(source, chunks, delay_s), daemon=True).start()
    while True:
        due, chunk = chunks.get()
        if not chunk:
            break
        if (wait_s := due - time.monotonic()) > 0:
            time.sleep(wait_s)
        with suppress(OSError):  # the other direction sees the same error, and shuts the source down
            target.sendall(chunk)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def relay(client: socket.socket, port: int, delay_s: float) -> None:
    with suppress(OSError), client, socket.create_connection(("127.0.0.1", port)) as server:
        for each in (client, server):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        back = threading.Thread(target=forward, args=(server, client, delay_s), daemon=True)
        back.start()
        forward(client, server, delay_s)
        back.join()


def accept(listener: socket.socket, port: int, delay_s: float) -> None:
    while True:
        threading.Thread(target=relay, args=(listener.accept()[0], port, delay_s), daemon=True).start()


def main() -> None:
    routes = [[int(port) for port in route.split(":")] for route in sys.argv[2:]]
    listeners = [(socket.create_server(("127.0.0.1", listen)), target) for listen, target in routes]
    for listener, target in listeners:
        threading.Thread(target=accept, args=(listener, target, float(sys.argv[1]) / 1000)).start()


if __name__ == "__main__":
    main()
