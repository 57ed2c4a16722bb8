"""The ready line and the controls of `klamm dev`, which no OpenAPI document describes.

The controls refuse unknown fields, so a request that succeeds shows that all its fields are accepted. REQUESTS may only grow.
"""

import json
from typing import Any

import shapes
from processes import Klamm, dev, request
from snapshot import Snapshot

# A route, and the body to send. Each route comes with only its required fields, and with all of them.
REQUESTS: list[tuple[str, object]] = [
    ("GET /state", None),
    ("POST /topics", {"name": "plain"}),
    ("POST /topics", {"name": "tuned", "partitions": 2, "config": {"cleanup.policy": "compact", "retention.ms": 1, "preallocate": False}}),
    ("POST /faults", {"api": "EndTxn", "error": "NOT_COORDINATOR"}),
    ("POST /faults", {"api": "EndTxn", "disconnect": True}),
    ("POST /faults", {"api": "EndTxn", "delay_ms": 1, "count": 2, "broker": 1}),
    ("GET /faults", None),
    ("DELETE /faults", None),
    ("POST /leader", {"topic": "orders", "partition": 0, "broker": 2}),
    ("POST /connections/drop", {}),
    ("POST /connections/drop", {"broker": 1}),
    ("POST /compaction", {}),
    ("POST /retention", {}),
    ("POST /brokers/2/stop", {}),
    ("POST /brokers/2/start", {}),
    ("POST /reset", {}),
    # The statuses of failures: a bad request, a missing broker, a topic that exists.
    ("POST /faults", {"api": "NoSuchApi", "disconnect": True}),
    ("POST /brokers/9/stop", {}),
    ("POST /topics", {"name": "orders"}),
]

# A request, and the status and the body of its response.
Exchange = tuple[str, object, int, Any]


def promises(ready_line: object, exchanges: list[Exchange]) -> Snapshot:
    snapshot = Snapshot()
    shapes.add_json(snapshot, "ready line: $", ready_line)
    for route, body, status, response in exchanges:
        snapshot.provides(route if body is None else f"{route} {json.dumps(body)}", f"status {status}")
        shapes.add_json(snapshot, f"{route} {status}: $", response)
    return snapshot


def observe(klamm: Klamm) -> Snapshot:
    if not klamm.has("dev --json"):
        return Snapshot()
    with dev(klamm, "--brokers=2", "--topic=orders:1:retention.ms=-1;retention.bytes=-1") as ready:
        return promises(ready, [(route, body, *request(ready["control"], route, body)) for route, body in REQUESTS])
