"""Starts an image with Testcontainers' Kafka module, prints its address, and removes it when stdin ends.

Arguments: IMAGE kraft|zookeeper
"""

import sys

from testcontainers.community.kafka import KafkaContainer

kafka = KafkaContainer(sys.argv[1])
if sys.argv[2] == "kraft":
    kafka.with_kraft()
kafka.start(timeout=120)
print(kafka.get_bootstrap_server(), flush=True)
sys.stdin.read()
kafka.stop()
