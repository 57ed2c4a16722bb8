"""A team with every kind of cap. Format level 4."""

import json
from typing import Any

import schemas
from cluster import CENTURY_MS, Cluster
from confluent_kafka import KafkaError
from confluent_kafka.admin import NewTopic
from klamm_harness import DEADLINE_S

from clients import create_topic

# The default class of each backend. The class `memory` is missing.
CLASSES = "disk,object,postgres,redis,replicated,tiered"
CAPS = ["--partitions=3", "--bytes=200GB", "--groups=100", "--schemas=1", "--producers=50000", "--retention=36500d", f"--classes={CLASSES}"]
COLUMNS = "prefixes partitions partitions_cap bytes_cap groups_cap schemas schemas_cap producers_cap retention_ms_cap classes".split()
RETENTION = {"retention.ms": str(CENTURY_MS)}


def write(cluster: Cluster, name: str) -> None:
    """The team has room for one more partition, and for no schema. That of the tail loses one cap again."""
    team = f"capped-{name}"
    cluster.klamm("team", "create", team, "--member", f"bob-{name}")
    cluster.klamm("team", "cap", team, *CAPS)
    if name == "tail":
        cluster.klamm("team", "cap", team, "--groups=none")
    create_topic(cluster, f"{team}.orders", 2, RETENTION)
    schemas.register(cluster, f"{team}.orders-value", schemas.avro_record("Capped", []))


def patterns(name: str) -> dict[str, str]:
    """The change SetCaps has the tag 13, the team, and then the cap on partitions (cluster/src/codec/security.rs)."""
    return {f"the caps of the team capped-{name}": rf"\x0d\0\0\0.capped-{name}\x01\0{{7}}\x03"}


def report(cluster: Cluster) -> dict[str, Any]:
    """The use of bytes, groups and producers is left out, because brokers measure it with a delay."""
    teams = json.loads(cluster.klamm("team", "list", "-o", "json"))
    return {f"caps {team['team']}": {column: team[column] for column in COLUMNS} for team in teams}


def use(cluster: Cluster, name: str) -> None:
    """The caps on partitions, retention, classes and schemas refuse what exceeds them."""
    topic = f"capped-{name}.new"
    for partitions, config in [(2, {}), (1, {"retention.ms": "-1"}), (1, {"klamm.storage.class": "memory"})]:
        error = cluster.admin.create_topics([NewTopic(topic, partitions, config=RETENTION | config)])[topic].exception(DEADLINE_S)
        assert error and error.args[0].code() == KafkaError.POLICY_VIOLATION
    create_topic(cluster, topic, 1, RETENTION)
    status, response = schemas.request(cluster, "POST", f"/subjects/{topic}-value/versions", {"schema": '"string"'})
    assert status >= 400 and "cap" in response["message"].replace(f"capped-{name}", "")
