"""The judgements, over what librdkafka has read. Each returns a line of the verdict, or raises a Failure."""

from collections import Counter
from collections.abc import Mapping

from sides import Failure, Logs, Partition, Record
from workload import COMPACTED, INPUTS, Ledger


def require(condition: object, what: str) -> None:
    if not condition:
        raise Failure(what)


def require_equal[K](what: str, expected: Mapping[K, object], found: Mapping[K, object]) -> None:
    if differing := [key for key in {**expected, **found} if expected.get(key) != found.get(key)]:
        shown = "; ".join(f"{key}: expected {expected.get(key)!s:.200}, found {found.get(key)!s:.200}" for key in differing[:3])
        raise Failure(f"{what}: {len(differing)} differ, such as {shown}")


def size(logs: Logs, *topics: str) -> int:
    return sum(len(log) for (topic, _), log in logs.items() if topic in topics or not topics)


def values(logs: Logs, topic: str) -> list[bytes]:
    return [record.value or b"" for (name, _), log in logs.items() if name == topic for record in log.values()]


def state(log: dict[int, Record]) -> dict[bytes | None, tuple[int, Record]]:
    """Each key's last record. No tombstone expires during a run."""
    return {record.key: (offset, record) for offset, record in log.items()}


def equal_logs(isolation: str, kafka: Logs, klamm: Logs) -> str:
    """Each side compacts at its own times, and drops aborted records as it does. So only committed records make up a final state."""
    require_equal("partitions", dict.fromkeys(kafka, True), dict.fromkeys(klamm, True))
    equal = 0
    for partition, ours in klamm.items():
        theirs, what = kafka[partition], f"{isolation}, {partition}"
        if partition[0] in COMPACTED:
            if isolation == "read_committed":
                require_equal(f"{what}, the final state", state(theirs), state(ours))
            theirs, ours = ({offset: log[offset] for offset in theirs.keys() & ours.keys()} for log in (theirs, ours))
        require_equal(f"{what}, records", theirs, ours)
        equal += len(ours)
    return f"{isolation}: {equal:,} records in {len(klamm)} partitions are equal in offset, key, value, timestamp and headers"


def compacted_away(logs: Logs, ends: dict[Partition, int]) -> int:
    """The gaps of `profiles`, which has no markers."""
    return sum(end - len(logs[partition]) for partition, end in ends.items() if partition[0] == "profiles")


def kept_promises(ledger: Ledger, committed: Logs) -> str:
    found = Counter((topic, value) for topic in INPUTS for value in values(committed, topic))
    expected = dict.fromkeys(found.keys() | ledger.acknowledged, 1) | dict.fromkeys(ledger.aborted, 0)
    require_equal("copies of a record", expected, {record: found[record] for record in expected})
    return f"producers: {len(ledger.acknowledged):,} acknowledged records are there once, and none of {len(ledger.aborted):,} aborted ones"


def words(committed: Logs) -> Counter[bytes]:
    return Counter(word for line in values(committed, "lines") for word in line.split())


def counted_once(committed: Logs) -> str:
    """The application emits each count, so a word that occurs N times has the counts 1 to N."""
    counts: dict[bytes, list[int]] = {}
    for (topic, _), log in committed.items():
        for record in log.values() if topic == "counts" else ():
            counts.setdefault(record.key or b"", []).append(int(record.value or 0))
    require_equal("counts of a word", {word: list(range(1, count + 1)) for word, count in words(committed).items()}, counts)
    return f"Kafka Streams: each of {size(committed, 'lines'):,} committed records was counted once"


def went_on(group: str, on_kafka: dict[Partition, list[int]], on_klamm: dict[Partition, list[int]], committed: Logs) -> str:
    """Kafka may have delivered a record twice when it was killed. Klamm must deliver exactly the rest."""
    for partition, before in on_kafka.items():
        log, what = list(committed[partition]), f"{group}, {partition}"
        read, rest = [offset for offset in log if offset <= before[-1]], [offset for offset in log if offset > before[-1]]
        require_equal(f"{what}, deliveries by Kafka", dict(enumerate(read)), dict(enumerate(sorted(set(before)))))
        require_equal(f"{what}, deliveries by Klamm", dict(enumerate(rest)), dict(enumerate(on_klamm[partition])))
    first, second = (sum(len(set(offsets)) for offsets in side.values()) for side in (on_kafka, on_klamm))
    return f"group {group}: {first:,} records from Kafka, then exactly the next {second:,} from Klamm"
