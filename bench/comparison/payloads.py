"""Record values. Both loads take them in turn from one file, so they send the same bytes and generate none while they run."""

import json
import random
from pathlib import Path

# A prime, so that each partition gets all values; and more than a batch holds, so that no codec finds a repeated value.
COUNT = 4099
ACTIONS = ("view", "search", "add_to_cart", "remove_from_cart", "checkout", "refund")
COUNTRIES = ("BR", "DE", "FR", "IN", "JP", "NG", "US")


def json_value(rng: random.Random, size: int) -> bytes:
    """An array of events with repeated keys and random ids, padded with spaces."""
    events: list[str] = []
    length = 1
    while True:
        event = {
            "id": f"{rng.getrandbits(64):016x}",
            "time": 1_700_000_000_000 + rng.randrange(10**7),
            "user": f"user-{rng.randrange(10**5)}",
            "action": rng.choice(ACTIONS),
            "country": rng.choice(COUNTRIES),
            "amount": rng.randrange(10**5) / 100,
        }
        encoded = json.dumps(event, separators=(",", ":"))
        length += len(encoded) + 1
        if length > size:
            return f"[{','.join(events)}]".ljust(size).encode()
        events.append(encoded)


def values_file(folder: Path, size: int, as_json: bool) -> Path:
    path = folder / f"values-{size}-{'json' if as_json else 'random'}"
    if not path.exists():
        rng = random.Random(0)
        path.write_bytes(b"".join(json_value(rng, size) if as_json else rng.randbytes(size) for _ in range(COUNT)))
    return path
