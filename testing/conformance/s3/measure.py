"""Measures, without Klamm, how S3 servers handle conditional puts, listings and missing objects. The arguments name servers."""

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from threading import Barrier
from uuid import uuid4

from s3_client import Client, finish
from s3_servers import SERVERS, running

VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
# Racers, bytes of each put, rounds.
RACES = [(2, 1, 25), (4, 1, 25), (16, 4096, 10), (4, 1 << 20, 10)]
HOLD_S = 0.05


def sequential(client: Client, path: str) -> list[int]:
    return [client.create(path, body).status for body in (b"1", b"2")]


def race(client: Client, racers: int, size: int, path: str) -> list[int]:
    barrier = Barrier(racers)

    def put(number: int) -> int:
        barrier.wait()
        return client.create(path, bytes([number]) * size).status

    with ThreadPoolExecutor(racers) as pool:
        return list(pool.map(put, range(racers)))


def overlap(client: Client, path: str) -> list[int]:
    """Sends the headers of two puts, and their bodies later."""
    connections = [client.begin("PUT", path, 1, is_create=True) for _ in range(2)]
    time.sleep(HOLD_S)
    with ThreadPoolExecutor(2) as pool:
        return [response.status for response in pool.map(finish, connections, (b"1", b"2"))]


def report_winners(label: str, bucket: str, rounds: int, puts: Callable[[str], list[int]]) -> None:
    start = time.monotonic()
    results = [puts(f"/{bucket}/race/{uuid4()}") for _ in range(rounds)]
    several, statuses = sum(each.count(200) > 1 for each in results), sorted({status for each in results for status in each})
    round_s = (time.monotonic() - start) / rounds
    print(f"  {bucket}, {label}: several winners in {several} of {rounds} rounds of {round_s:.2f} s; statuses {statuses}", flush=True)


def report_listings(client: Client, bucket: str) -> None:
    keys, wrong, wrong_after = [f"list/{number // 10}/{number:02}" for number in range(50)], 0, 0
    query = {"list-type": "2", "prefix": "list/"}
    for index, key in enumerate(keys):
        client.create(f"/{bucket}/{key}", b"1")
        wrong += client.request("GET", f"/{bucket}", query=query).values("Key") != keys[: index + 1]
    for index, key in enumerate(keys):
        wrong_after += client.request("GET", f"/{bucket}", query=query | {"start-after": key}).values("Key") != keys[index + 1 :]
    print(f"  {bucket}, wrong listings: {wrong} of {len(keys)} after a put, {wrong_after} of {len(keys)} with start-after")


def measure(client: Client) -> None:
    print(f"  Server: {client.request('GET', '/klamm').server}")
    for path in ("/klamm/missing", "/missing/key"):
        for method in ("GET", "HEAD", "DELETE", "PUT"):
            response = client.request(method, path)
            print(f"  {method} {path}: {response.status} {response.values('Code')}")
    response = client.request("GET", "/absent", query={"list-type": "2"})
    print(f"  listing of a missing bucket: {response.status} {response.values('Code')}")
    client.request("PUT", "/versioned")
    versioning = client.request("PUT", "/versioned", VERSIONING, {"versioning": ""}).status
    print(f"  enabling versioning: {versioning}")
    for bucket in ["klamm", "versioned"] if versioning == 200 else ["klamm"]:
        report_winners("in sequence", bucket, 25, partial(sequential, client))
        for racers, size, rounds in RACES:
            report_winners(f"{racers} racers of {size} B", bucket, rounds, partial(race, client, racers, size))
        report_winners("delayed bodies", bucket, 25, partial(overlap, client))
        report_listings(client, bucket)


if __name__ == "__main__":
    for name in sys.argv[1:] or SERVERS:
        print(name, flush=True)
        with running(name) as started:
            measure(started)
