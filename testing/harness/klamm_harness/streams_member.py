"""A member of a streams group on a single broker. It encodes StreamsGroupHeartbeat v0 itself, because only Java has a client for it."""

import socket
import struct

from .waiting import DEADLINE_S

STREAMS_GROUP_HEARTBEAT = 88
LEAVE_EPOCH = -1
NULL = NO_TAGS = b"\0"
ABSENT, PRESENT = b"\xff", b"\x01"


def string(text: str) -> bytes:
    encoded = text.encode()
    assert len(encoded) < 127, "the length must fit a varint of one byte"
    return bytes([len(encoded) + 1]) + encoded


def array(*items: bytes) -> bytes:
    return bytes([len(items) + 1]) + b"".join(items)


class StreamsMember:
    """Its topology has one subtopology, which reads `topic` and has the changelog `GROUP-changelog`."""

    def __init__(self, address: str, group: str, topic: str, name: str = "only") -> None:
        self.address, self.group, self.topic, self.name = address, group, topic, name
        self.epoch = 0

    def heartbeat(self) -> int:
        """Joins the group or stays in it, and returns the error code."""
        request = struct.pack(">hhih3s", STREAMS_GROUP_HEARTBEAT, 0, 0, 3, b"app") + NO_TAGS
        request += string(self.group) + string(self.name) + struct.pack(">ii", self.epoch, 0) + NULL * 2
        request += self.join_fields() if self.epoch == 0 else struct.pack(">i", -1) + ABSENT + NULL * 4
        # The member has no endpoint, tags or task offsets, and requests no shutdown.
        request += ABSENT + NULL * 3 + struct.pack("?", False) + NO_TAGS
        host, port = self.address.split(":")
        with socket.create_connection((host, int(port)), DEADLINE_S) as connection, connection.makefile("rb") as stream:
            connection.sendall(struct.pack(">i", len(request)) + request)
            response = stream.read(int.from_bytes(stream.read(4), "big"))
        # The error code follows the header and the throttle time. The epoch follows a null message and the member id.
        code: int = struct.unpack_from(">h", response, 9)[0]
        if code == 0:
            (self.epoch,) = struct.unpack_from(">i", response, 12 + response[12])
        return code

    def join_fields(self) -> bytes:
        """Returns the rebalance timeout, the topology, three empty lists of tasks, and the process id."""
        changelog = string(f"{self.group}-changelog") + struct.pack(">ih", 0, 0) + array() + NO_TAGS
        subtopology = string("0") + array(string(self.topic)) + array() + array(changelog) + array() * 3 + NO_TAGS
        topology = PRESENT + struct.pack(">i", 0) + array(subtopology) + NO_TAGS
        return struct.pack(">i", 60_000) + topology + array() * 3 + string(f"process-{self.name}")

    def leave(self) -> None:
        self.epoch = LEAVE_EPOCH
        assert self.heartbeat() == 0
