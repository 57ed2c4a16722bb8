"""Topologies, and a streams group whose members send a heartbeat only when the test says so."""

import enum
from collections.abc import Iterable
from typing import Any

from klamm_harness import eventually
from targets import Target
from wire import Message, call, error_of, first_error

Task = tuple[str, int]
ROLES = ["active_tasks", "standby_tasks", "warmup_tasks"]


class Status(enum.IntEnum):
    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5
    MISSING_CLIENT_TAGS = 6


def internal(name: str, partitions: int = 0, replication_factor: int = 0, **configs: str) -> Message:
    pairs = [{"key": key.replace("_", "."), "value": value} for key, value in configs.items()]
    return {"name": name, "partitions": partitions, "replication_factor": replication_factor, "topic_configs": pairs}


def subtopology(*inputs: str | Message, sinks: Iterable[str] = (), changelogs: Iterable[Message] = (), joined: bool = False) -> Message:
    """An input is a source topic's name, or an `internal` repartition topic. If `joined`, all inputs are co-partitioned."""
    sources: Message = {
        "source_topics": [each for each in inputs if isinstance(each, str)],
        "repartition_source_topics": [each for each in inputs if not isinstance(each, str)],
    }
    outputs = {"repartition_sink_topics": list(sinks), "state_changelog_topics": list(changelogs)}
    return sources | outputs | ({"copartition_groups": [{key: range(len(each)) for key, each in sources.items()}]} if joined else {})


def topology(*subtopologies: Message, epoch: int = 0) -> Message:
    return {"epoch": epoch, "subtopologies": [{"subtopology_id": str(index)} | each for index, each in enumerate(subtopologies)]}


def tasks(*counts: int) -> set[Task]:
    """Returns all tasks of subtopologies with these numbers of partitions."""
    return {(str(index), partition) for index, count in enumerate(counts) for partition in range(count)}


def decode_tasks(ids: list[Message], key: str = "subtopology_id") -> set[Task]:
    return {(each[key], partition) for each in ids for partition in each["partitions"]}


def encode_tasks(owned: set[Task]) -> list[Message]:
    partitions: dict[str, list[int]] = {}
    for name, partition in sorted(owned):
        partitions.setdefault(name, []).append(partition)
    return [{"subtopology_id": name, "partitions": each} for name, each in partitions.items()]


class Member:
    """It owns the tasks of the latest response, and reports them in its next heartbeat."""

    def __init__(self, group: Group, member_id: str, **metadata: object) -> None:
        self.group, self.id = group, member_id
        self.metadata: Message = {"process_id": member_id, "rebalance_timeout_ms": 300_000, "topology": group.topology} | metadata
        self.epoch = self.endpoint_epoch = 0
        self.active: set[Task] = set()
        self.standby: set[Task] = set()
        self.statuses: dict[int, str] = {}
        self.endpoints: list[Message] = []
        self.response: Message = {}

    def send(self, version: int = 1, **changes: object) -> Message:
        """Sends the next heartbeat with some fields changed, and does not act on the response."""
        fields: Message = {"group_id": self.group.id, "member_id": self.id, "member_epoch": self.epoch}
        fields |= {"instance_id": self.metadata.get("instance_id"), "endpoint_information_epoch": self.endpoint_epoch}
        fields |= {"active_tasks": encode_tasks(self.active), "standby_tasks": encode_tasks(self.standby), "warmup_tasks": []}
        return self.group.call("StreamsGroupHeartbeat", version, **fields | (self.metadata if self.epoch == 0 else {}) | changes)

    def heartbeat(self, **changes: Any) -> Member:
        self.response = response = self.send(**changes)
        assert error_of(response) == (0, None)
        assert len({response[role] is None for role in ROLES}) == 1
        self.epoch, self.endpoint_epoch = response["member_epoch"], response["endpoint_information_epoch"]
        self.statuses = {each["status_code"]: each["status_detail"] for each in response["status"]}
        if response["active_tasks"] is not None:
            self.active, self.standby = decode_tasks(response["active_tasks"]), decode_tasks(response["standby_tasks"])
        if response["partitions_by_user_endpoint"] is not None:
            self.endpoints = response["partitions_by_user_endpoint"]
        self.group.assert_exclusive()
        return self

    def await_status(self, status: Status, detail: str) -> None:
        eventually(lambda: self.heartbeat().statuses, {status: detail})

    def leave(self, epoch: int = -1, **changes: object) -> None:
        assert self.heartbeat(member_epoch=epoch, **changes).epoch == epoch
        self.group.members.remove(self)


class Group:
    def __init__(self, target: Target, group_id: str) -> None:
        self.target, self.id, self.user = target, group_id, ""
        self.source, self.changelog, self.repartition = f"{group_id}-in", f"{group_id}-s-changelog", f"{group_id}-r-repartition"
        self.topology = topology(subtopology(self.source))
        self.members: list[Member] = []

    def make_stateful(self) -> None:
        """Subtopology 0 repartitions the source, and subtopology 1 has a store."""
        counting = subtopology(internal(self.repartition), changelogs=[internal(self.changelog, cleanup_policy="compact")])
        self.topology = topology(subtopology(self.source, sinks=[self.repartition]), counting)

    def call(self, api: str, version: int, **fields: object) -> Message:
        return self.target.call_coordinator(self.id, api, version, fields, user=self.user)

    def join(self, member_id: str, **metadata: object) -> Member:
        self.members.append(Member(self, member_id, **metadata))
        return self.members[-1].heartbeat()

    def try_join(self, **changes: Any) -> tuple[int, str | None]:
        return error_of(Member(self, "new").send(**changes))

    def describe(self, version: int = 1, **fields: object) -> Any:
        return self.call("StreamsGroupDescribe", version, group_ids=[self.id], **fields)["groups"][0]

    def state(self) -> Any:
        return self.describe()["group_state"]

    def listed(self, **filters: Any) -> list[tuple[str, str, str]]:
        groups = [each for address in self.target.addresses for each in call(address, "ListGroups", 5, **filters)["groups"]]
        return [(each["group_type"], each["protocol_type"], each["group_state"]) for each in groups if each["group_id"] == self.id]

    def settle(self) -> None:
        """Sends heartbeats until the group is stable, and one more round, which delivers the latest endpoints."""

        def one_round() -> object:
            statuses = [member.heartbeat().statuses for member in self.members]
            return (state := self.state()) == "Stable" or (state, statuses)

        eventually(one_round)
        eventually(one_round)

    def assert_exclusive(self) -> None:
        """No task is active twice, and no process has a task twice in any roles."""
        active = [task for each in self.members for task in each.active]
        held = [(each.metadata["process_id"], task) for each in self.members for task in [*each.active, *each.standby]]
        assert len(active) == len(set(active)) and len(held) == len(set(held)), held

    def configure(self, **settings: object) -> None:
        """Keywords have `_` for dots, and lack the prefix `streams.`."""
        configs = {f"streams.{key.replace('_', '.')}": str(value) for key, value in settings.items()}
        assert self.target.configure_group(self.id, configs) == 0
        self.target.await_coordinators()

    def commit_fields(self, member_id: str, epoch: int, partition: int = 0, offset: int = 1, topic: str = "") -> Message:
        topics = [{"name": topic or self.source, "partitions": [{"partition_index": partition, "committed_offset": offset}]}]
        return {"group_id": self.id, "member_id": member_id, "generation_id_or_member_epoch": epoch, "topics": topics}

    def commit(self, member_id: str = "", epoch: int = -1, version: int = 9, **position: Any) -> int:
        return first_error(self.call("OffsetCommit", version, **self.commit_fields(member_id, epoch, **position)))

    def offsets(self) -> dict[tuple[str, int], int]:
        (group,) = self.call("OffsetFetch", 9, groups=[{"group_id": self.id, "topics": None}])["groups"]
        assert not first_error(group)
        partitions = [(topic["name"], each) for topic in group["topics"] for each in topic["partitions"]]
        return {(name, each["partition_index"]): each["committed_offset"] for name, each in partitions}

    def delete(self) -> int:
        return first_error(self.call("DeleteGroups", 2, groups_names=[self.id]))
