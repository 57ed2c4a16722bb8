"""confluent-kafka (the newest librdkafka) against a broker."""

import time

import driver
import groups
import share
from confluent_kafka import (
    OFFSET_BEGINNING,
    OFFSET_END,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic


class Client(groups.Groups, share.ShareGroups):
    partition = staticmethod(TopicPartition)

    def __init__(self, bootstrap):
        super().__init__()
        self.broker = {"bootstrap.servers": bootstrap} | driver.identity(
            id="client.id", protocol="security.protocol", ca="ssl.ca.location", certificate="ssl.certificate.location", key="ssl.key.location",
            mechanism="sasl.mechanism", user="sasl.username", password="sasl.password",
        )
        if token := driver.LOGIN.get("token"):
            self.broker |= {"oauth_cb": lambda _: (token, time.time() + 600)}
        self.share_members = {}
        self.transactional = driver.Transactional()
        # With acks=0, flush() returns when the records are in the socket's buffer. Closing that socket while a
        # response is unread resets it, and the kernel drops what it has not sent. So these producers stay open.
        self.unacknowledged = []

    def producer(self, **config):
        return Producer({**self.broker, "linger.ms": 20, **config})

    def consumer(self, **config):
        # librdkafka wants a group id even where none is used.
        fixed = {"group.id": "none", "enable.auto.commit": False, "check.crcs": True, "auto.offset.reset": "error"}
        return Consumer({**self.broker, **fixed, **config})

    def produce(self, topic, records, partition=0, compression="none", acks="all", idempotence=False):
        producer = self.producer(
            **{"compression.codec": compression, "acks": acks, "enable.idempotence": idempotence}
        )
        if acks == "0":
            self.unacknowledged.append(producer)
        offsets, errors = [], []

        def delivered(error, message):
            errors.append(error) if error else offsets.append(message.offset())

        for key, value, headers, timestamp in driver.read_records(records):
            producer.produce(
                topic,
                value=value,
                key=key,
                partition=partition,
                on_delivery=delivered,
                timestamp=timestamp,
                headers=headers,
            )
        left = producer.flush(driver.WAIT_S)
        if left or errors:
            raise driver.Refused(errors[0].code() if errors else None, f"{left} not delivered, errors {errors[:3]}")
        return {"offsets": offsets}

    def transact(self, member, transactional_id, topic, records, end, group=None, offsets=(), consumer=None):
        known = self.transactional
        if member not in known.producers:
            known.producers[member] = self.producer(**{"transactional.id": transactional_id})
            known.producers[member].init_transactions(driver.WAIT_S)
        producer = known.producers[member]
        if member not in known.open:
            producer.begin_transaction()
        known.ends(member, end)
        for key, value, headers, timestamp in driver.read_records(records):
            producer.produce(topic, value=value, key=key, partition=0, timestamp=timestamp, headers=headers)
        producer.flush(driver.WAIT_S)
        if group:
            wanted = [TopicPartition(topic, p, at, metadata=text) for p, at, text in offsets]
            producer.send_offsets_to_transaction(wanted, self.group_metadata(group, consumer), driver.WAIT_S)
        if end != "leave":
            {"commit": producer.commit_transaction, "abort": producer.abort_transaction}[end](driver.WAIT_S)

    def group_metadata(self, group, member):
        """That of a member, or without one that of a consumer outside the group."""
        if member:
            with self.members[member].lock:
                return self.members[member].consumer.consumer_group_metadata()
        consumer = self.consumer(**{"group.id": group})
        try:
            return consumer.consumer_group_metadata()
        finally:
            consumer.close()

    def consume(self, topic, count, records, partition=0, start="earliest", committed=False, rack=""):
        isolation = "read_committed" if committed else "read_uncommitted"
        consumer = self.consumer(
            **{"fetch.message.max.bytes": 256 * 1024, "isolation.level": isolation, "client.rack": rack}
        )
        try:
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING if start == "earliest" else start)])
            got = []
            deadline = time.monotonic() + driver.WAIT_S
            while len(got) < count and time.monotonic() < deadline:
                for message in consumer.consume(count - len(got), 0.5):
                    if message.error():
                        raise KafkaException(message.error())
                    headers = message.headers() or []
                    got.append((message.offset(), message.timestamp()[1], message.key(), message.value(), headers))
                    deadline = time.monotonic() + driver.WAIT_S
            driver.write_records(records, got)
            return {"count": len(got)}
        finally:
            consumer.close()

    def offsets(self, topic, at, partition=0):
        consumer = self.consumer()
        try:
            where = TopicPartition(topic, partition)
            if at in ("earliest", "latest"):
                low, high = consumer.get_watermark_offsets(where, driver.WAIT_S, cached=False)
                return {"offset": low if at == "earliest" else high}
            [found] = consumer.offsets_for_times([TopicPartition(topic, partition, at)], driver.WAIT_S)
            return {"offset": found.offset}
        finally:
            consumer.close()

    def admin(self, act):
        try:
            return act(AdminClient(self.broker))
        except KafkaException as error:
            raise driver.Refused(error.args[0].code(), str(error)) from error

    def create(self, topic, partitions=1, configs=None):
        wanted = NewTopic(topic, partitions, 1, config=configs or {})
        self.admin(lambda admin: admin.create_topics([wanted])[topic].result(driver.WAIT_S))

    def delete(self, topic):
        self.admin(lambda admin: admin.delete_topics([topic])[topic].result(driver.WAIT_S))

    def metadata(self):
        found = self.admin(lambda admin: admin.list_topics(timeout=driver.WAIT_S))
        return {
            "brokers": [[b.id, b.host, b.port] for b in found.brokers.values()],
            "topics": {
                name: sorted([p.id, p.leader] for p in topic.partitions.values())
                for name, topic in found.topics.items()
            },
        }

    def enter(self, member, group, strategy, instance, reset, auto_commit, session_ms):
        config = {"partition.assignment.strategy": strategy, "session.timeout.ms": session_ms, "heartbeat.interval.ms": 300}
        self.subscribe(member, member.topic, group, instance, reset, auto_commit, config)

    def enter_consumer_protocol(self, member, group, assignor, pattern, instance, reset, auto_commit):
        config = {"group.protocol": "consumer"} | ({"group.remote.assignor": assignor} if assignor else {})
        # librdkafka takes a name that begins with ^ for a regular expression.
        subscription = f"^({pattern})$" if pattern else member.topic
        self.subscribe(member, subscription, group, instance, reset, auto_commit, config)

    def subscribe(self, member, subscription, group, instance, reset, auto_commit, config):
        consumer = self.consumer(
            **{"group.id": group, "auto.offset.reset": reset, "enable.auto.commit": auto_commit},
            **config,
            **({"group.instance.id": instance} if instance else {}),
        )
        consumer.subscribe(
            [subscription],
            on_assign=lambda _, partitions: member.on_partitions_assigned(partitions),
            on_revoke=lambda _, partitions: member.on_partitions_revoked(partitions),
            on_lost=lambda _, partitions: member.on_partitions_lost(partitions),
        )

        def poll():
            got = consumer.consume(100, 0.1)
            for message in got:
                if message.error():
                    raise KafkaException(message.error())
            return [(m.partition(), m.offset()) for m in got]

        member.start(consumer, poll)

    def hold(self, consumer, what, partitions):
        getattr(consumer, what)(partitions)

    def move(self, consumer, partition, offset):
        partition.offset = offset
        consumer.seek(partition)

    def commit_offsets(self, consumer, topic, offsets):
        wanted = [TopicPartition(topic, p, at, metadata=text) for p, at, text in offsets]
        consumer.commit(offsets=wanted, asynchronous=False)

    def committed(self, group, topic):
        asked = [ConsumerGroupTopicPartitions(group)]
        found = self.admin(lambda admin: admin.list_consumer_group_offsets(asked)[group].result(driver.WAIT_S))
        mine = [each for each in found.topic_partitions if each.topic == topic]
        return {"offsets": sorted([each.partition, each.offset, each.metadata or ""] for each in mine)}

    def wake(self, topic, partition=0):
        producer, consumer = self.producer(), self.consumer(**{"fetch.wait.max.ms": 10_000})

        def send():
            producer.produce(topic, b"wake", partition=partition)
            producer.flush(driver.WAIT_S)

        try:
            send()
            consumer.assign([TopicPartition(topic, partition, OFFSET_END)])
            return {"ms": driver.measure_wake(send, lambda: consumer.poll(12))}
        finally:
            consumer.close()


driver.run(Client)
