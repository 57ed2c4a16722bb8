#!/usr/bin/env python3
"""Reads the topic `orders` and writes an invoice for each order to `invoices`, in one of three ways.

    examples/delivery.py at-most-once|at-least-once|exactly-once [BROKER]

With DIE=1 in the environment, the process dies at the worst moment: between the two steps of its first round. It needs
confluent-kafka. docs/concepts/delivery.md explains it."""

import os
import sys

from confluent_kafka import Consumer, Producer

mode = sys.argv[1]
broker = {"bootstrap.servers": sys.argv[2] if len(sys.argv) > 2 else "127.0.0.1:9092"}
group = {"group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
consumer = Consumer({**broker, **group, "isolation.level": "read_committed", "session.timeout.ms": 6000})
producer = Producer({**broker, **({"transactional.id": "billing-1"} if mode == "exactly-once" else {})})


def next_orders():
    """Up to 100 orders; none if none came for 10 seconds. After a crash, the group first waits for the dead member's session
    to end, and that time does not count."""
    for _ in range(6):
        had_partitions = bool(consumer.assignment())
        orders = [message for message in consumer.consume(100, 10) if not message.error()]
        if orders or had_partitions:
            break
    return orders


def write_invoices(orders):
    for order in orders:
        producer.produce("invoices", b"invoice for " + order.value())
    producer.flush()


def worst_moment():
    if os.environ.get("DIE"):
        os._exit(9)


consumer.subscribe(["orders"])
if mode == "exactly-once":
    producer.init_transactions()

while orders := next_orders():
    if mode == "at-most-once":  # first the position, then the work
        consumer.commit(asynchronous=False)
        worst_moment()
        write_invoices(orders)
    elif mode == "at-least-once":  # first the work, then the position
        write_invoices(orders)
        worst_moment()
        consumer.commit(asynchronous=False)
    else:  # both together
        producer.begin_transaction()
        write_invoices(orders)
        position = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(position, consumer.consumer_group_metadata())
        worst_moment()
        producer.commit_transaction()
consumer.close()
