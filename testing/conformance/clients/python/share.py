"""confluent-kafka's members of share groups (KIP-932). A member polls and acknowledges only when a command says so."""

import driver
from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

POLL_MS = 100


class ShareGroups:
    """The commands. The client that inherits them sets both attributes."""

    broker: dict[str, object]
    share_members: dict[str, ShareConsumer]

    def share_join(self, member: str, group: str, topic: str, record_limit: int | None = None) -> None:
        if record_limit is not None:
            raise driver.Unsupported("librdkafka has no strict record limit")
        config = {"group.id": group, "share.acknowledgement.mode": "explicit", "fetch.wait.max.ms": POLL_MS}
        self.share_members[member] = ShareConsumer(self.broker | config)
        self.share_members[member].subscribe([topic])

    def share_poll(self, member: str) -> dict[str, list[list[int]]]:
        messages = self.share_members[member].poll(POLL_MS / 1000)
        for message in messages:
            if message.error():
                raise KafkaException(message.error())
        return {"records": [[each.partition(), each.offset(), each.delivery_count()] for each in messages]}

    def share_acknowledge(self, member: str, acknowledgements: list[tuple[int, int, str]]) -> None:
        consumer = self.share_members[member]
        [topic] = consumer.subscription()
        for partition, offset, kind in acknowledgements:
            if kind == "renew":
                raise driver.Unsupported("librdkafka has no renewal of locks")
            consumer.acknowledge_offset(topic, partition, offset, AcknowledgeType[kind.upper()])
        for failure in consumer.commit_sync().values():
            if failure is not None:
                raise RefusedAcknowledgement(failure)

    def share_leave(self, member: str) -> None:
        self.share_members.pop(member).close()


class RefusedAcknowledgement(Exception):
    """The broker's error for a partition. The driver reports its `code`."""

    def __init__(self, failure: KafkaException) -> None:
        super().__init__(str(failure))
        self.code: int = failure.args[0].code()
