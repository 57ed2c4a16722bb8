"""A member of a streams group, which librdkafka lacks: StreamsGroupHeartbeat v0 with a fixed topology."""

import io
import socket
import struct
from dataclasses import dataclass

API_KEY = 88
TIMEOUT_S = 90
LEAVE_EPOCH = -1
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR.
RETRIABLE_ERRORS = (14, 15, 16)
NULL, NULL_STRUCT, PRESENT, NO_TAGS = b"\0", b"\xff", b"\1", b"\0"


def length(count: int) -> bytes:
    assert count < 127, "the varint has one byte"
    return bytes([count + 1])


def string(text: str) -> bytes:
    return length(len(text)) + text.encode("ascii")


def array(*elements: bytes) -> bytes:
    return length(len(elements)) + b"".join(elements)


def read_length(data: io.BytesIO) -> int:
    """Returns -1 for null."""
    number = shift = 0
    while (byte := data.read(1)[0]) >= 128:
        number, shift = number | (byte - 128) << shift, shift + 7
    return (number | byte << shift) - 1


def read_string(data: io.BytesIO) -> str:
    return data.read(max(read_length(data), 0)).decode()


def read_tasks(data: io.BytesIO) -> bytes:
    """Returns the lists of active, standby and warm-up tasks undecoded, because requests have the same encoding."""
    start = data.tell()
    for _ in range(3):
        for _ in range(read_length(data)):
            read_string(data)
            data.read(4 * read_length(data) + len(NO_TAGS))
    return data.getvalue()[start : data.tell()]


def topology(group: str, source: str) -> bytes:
    """Subtopology 0 repartitions the source, and subtopology 1 has a state store."""

    def internal_topic(name: str, policy: str) -> bytes:
        return string(name) + struct.pack(">ih", 0, 0) + array(string("cleanup.policy") + string(policy) + NO_TAGS) + NO_TAGS

    repartition, changelog, none = f"{group}-repartition", internal_topic(f"{group}-changelog", "compact"), array()
    # The id, sources, patterns, changelogs, repartition sinks, repartition sources and copartition groups.
    first = [string("0"), array(string(source)), none, none, array(string(repartition)), none, none]
    second = [string("1"), none, none, array(changelog), none, array(internal_topic(repartition, "delete")), none]
    return struct.pack(">i", 0) + array(*(b"".join(fields) + NO_TAGS for fields in (first, second))) + NO_TAGS


def exchange(address: str, body: bytes) -> io.BytesIO:
    """Returns the response without its header."""
    host, port = address.split(":")
    frame = struct.pack(">hhih7s", API_KEY, 0, 0, 7, b"streams") + NO_TAGS + body
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection, connection.makefile("rb") as reader:
        connection.sendall(len(frame).to_bytes(4) + frame)
        return io.BytesIO(reader.read(int.from_bytes(reader.read(4)))[5:])


@dataclass
class StreamsMember:
    """A static member with a process of its own. At epoch 0 it joins. Each heartbeat reports the tasks of the previous response."""

    brokers: list[str]
    group: str
    source: str
    name: str
    epoch: int = 0
    tasks: bytes = NULL * 3

    def request(self) -> bytes:
        identity = string(self.group) + string(self.name) + struct.pack(">ii", self.epoch, 0) + string(f"instance-{self.name}")
        # The rack, rebalance timeout, topology, tasks, process, endpoint and client tags.
        if self.epoch == 0:
            fields = [string("east"), struct.pack(">i", 1_800_000), PRESENT + topology(self.group, self.source), array() * 3]
            endpoint = PRESENT + string(f"{self.name}.example") + struct.pack(">H", 7070) + NO_TAGS
            fields += [string(f"process-{self.name}"), endpoint, array(string("tier") + string("gold") + NO_TAGS)]
        else:
            fields = [NULL, struct.pack(">i", -1), NULL_STRUCT, self.tasks, NULL, NULL_STRUCT, NULL]
        # No task offsets, no end offsets, and no shutdown.
        return identity + b"".join(fields) + NULL + NULL + struct.pack("?", False) + NO_TAGS

    def heartbeat(self) -> bool:
        """Returns False if no broker is ready as the group's coordinator."""
        for address in self.brokers:
            response = exchange(address, self.request())
            (error,), message = struct.unpack(">4xh", response.read(6)), read_string(response)
            if error in RETRIABLE_ERRORS:
                continue
            if error:
                raise RuntimeError(f"the heartbeat of {self.name} in {self.group} failed with error {error}: {message}")
            read_string(response)  # the member's id
            (self.epoch,) = struct.unpack(">i12x", response.read(16))
            for _ in range(read_length(response)):  # statuses
                response.read(1)
                response.read(read_length(response) + len(NO_TAGS))
            if (tasks := read_tasks(response)) != NULL * 3:
                self.tasks = tasks
            return True
        return False
