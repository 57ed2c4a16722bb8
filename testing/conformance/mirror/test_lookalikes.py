"""Records and topics that look like others: binary keys that begin like schema ids, ids of other registries, and restored topics."""

import random
import struct
import threading
import zlib

import pytest
from clusters import klamm, numbered, send
from klamm_harness import eventually
from moves import DAY_MS, KEYS, ORDER, encoder, histories, keyed, line_schema, now_ms, refuse, register, registry, succeed, write

BINARY_KEYS = {
    # These begin like the id 1.
    "long": [struct.pack(">q", number) for number in range(20_000_000, 20_001_000)],
    "composite": [struct.pack(">iq", 7, number) for number in range(100)],
    "hash": [b"\1" + random.Random(number).randbytes(31) for number in range(100)],
}


@pytest.mark.parametrize("kind", BINARY_KEYS)
@pytest.mark.parametrize("subject", ["other-key", "other-value"])
def test_binary_keys_stay_as_they_are(start, name, tmp_path, kind, subject):
    source, copied, restored = start(), start(), start()
    register(source, subject, line_schema("a", "b"))
    for target in [copied, restored]:
        register(target, "stock-value", line_schema("x", "y", "z"))
    source.create(name, 3)
    write(source, name, [{"key": key, "value": "{}"} for key in BINARY_KEYS[kind]])
    succeed(source, "topic", "copy", name, name, "--to-bootstrap", copied.address)
    succeed(source, "backup", "create", tmp_path / "backup")
    succeed(restored, "restore", tmp_path / "backup", "--topic", name)
    for target in [copied, restored]:
        eventually(lambda target=target: histories(target, name), histories(source, name))
        assert registry(target).get_subjects() == ["stock-value"]


def test_a_filter_passes_binary_values(source, name):
    source.create(name)
    source.produce(name, [b'{"total":200}', BINARY_KEYS["hash"][0], b'{"total":300}'])
    assert len(klamm(source, "consume", name, "-e", "--where", "value.total > 100").stdout.splitlines()) == 2


def test_a_file_without_a_signature_is_not_cut(source, name, tmp_path):
    source.create(name)
    (file := tmp_path / "rows").write_bytes(zlib.compress(b"\n".join(numbered(2000))))
    refuse(source, "--encoding binary", "produce", name, file)
    refuse(source, "--encoding binary", "produce", name, lines=file.read_bytes())
    file.write_bytes("é\1a\1b\1c\n".encode("latin-1") * 100)
    succeed(source, "produce", name, file)
    assert len(source.values(name)) == 100


def test_a_pipe_does_not_take_an_id_to_another_registry(start, name):
    source, target = start(), start()
    register(target, "stock-value", line_schema("quantity", "cents"))
    source.create(name)
    source.produce(name, [encoder(source, name, line_schema(*ORDER))(ORDER | {"quantity": 200})])
    lines = klamm(source, "consume", name, "-e", "--json").stdout
    for cluster in [target, start()]:
        refuse(cluster, "--allow foreign", "produce", name, "--json", lines=lines)
    succeed(source, "produce", f"{name}-copy", "--json", lines=lines)


def test_a_copy_does_not_mix_formats(source, name):
    source.create(name)
    source.produce(name, [encoder(source, name, line_schema(*ORDER))(ORDER)])
    register(source, f"{name}-texts-value", '"string"')
    source.create(f"{name}-texts")
    refuse(source, "--allow foreign", "topic", "copy", name, f"{name}-texts")
    succeed(source, "produce", f"{name}-plain", lines="text\n" * 3)
    refuse(source, "--allow plain", "topic", "copy", name, f"{name}-plain")
    succeed(source, "topic", "copy", name, f"{name}-plain", "--allow", "plain")
    succeed(source, "produce", f"{name}-plain", lines="text\n")


def test_a_restore_does_not_replace_the_latest_schema(start, name, tmp_path):
    source, target = start(), start()
    register(source, "first-value", '"int"')
    register(source, f"{name}-value", line_schema(*ORDER))
    register(target, f"{name}-value", '"string"')
    source.create(name)
    succeed(source, "backup", "create", tmp_path / "backup")
    refuse(target, "--without-schemas", "restore", tmp_path / "backup", "--topic", name)
    assert registry(target).get_versions(f"{name}-value") == [1]


def test_a_copy_does_not_double_after_a_restore(start, name, tmp_path):
    source, restored = start(), start()
    source.create(name)
    source.produce(name, numbered(20))
    copy = ["topic", "copy", name, "archive"]
    succeed(source, *copy)
    succeed(source, "backup", "create", tmp_path / "backup")
    succeed(restored, "restore", tmp_path / "backup")
    source.delete(name)
    succeed(source, "restore", tmp_path / "backup", "--topic", name)
    for cluster in [source, restored]:
        refuse(cluster, "--again", *copy)
        assert cluster.values("archive") == numbered(20)
        succeed(cluster, *copy, "--again")
        succeed(cluster, *copy)
        eventually(lambda cluster=cluster: cluster.values("archive"), numbered(20) * 2)


def test_old_records_are_not_copied_without_the_one_that_keeps_them(source, name):
    source.create(name)
    source.produce(name, [b"new", {"value": "backfill", "timestamp": now_ms() - 30 * DAY_MS}])
    refuse(source, "--allow expired", "topic", "copy", name, f"{name}-old", "--where", "value = 'backfill'")
    succeed(source, "topic", "copy", name, f"{name}-all")


def test_a_rerun_follows_a_target_that_has_grown(source, name):
    source.create(name, 3)
    write(source, name, [{"key": f"old-{key}", "value": "1"} for key in KEYS])
    succeed(source, "topic", "copy", name, f"{name}-copy")
    source.grow(f"{name}-copy", 6)
    write(source, f"{name}-copy", keyed("1"))
    write(source, name, keyed(None))
    succeed(source, "topic", "copy", name, f"{name}-copy")
    eventually(lambda: sum(map(len, histories(source, f"{name}-copy").values())), 3 * len(KEYS))


def test_the_last_records_are_counted_after_an_open_transaction(source, name):
    source.create(name)
    producer = source.transactional(name)
    producer.begin_transaction()
    send(producer, name, [b"aborted"])
    source.produce(name, numbered(20))
    (timer := threading.Timer(2, producer.abort_transaction)).start()
    succeed(source, "topic", "copy", name, f"{name}-copy", "-o", -5)
    timer.join()
    eventually(lambda: source.values(f"{name}-copy"), numbered(20)[-5:])


def test_a_compacted_target_keeps_the_last_record_of_each_key(source, name):
    source.create(name, 2)
    write(source, name, keyed("old"))
    source.grow(name, 3)
    write(source, name, keyed("new"))
    source.create(f"{name}-wide", 6, cleanup_policy="compact")
    refuse(source, "--allow overwrite", "topic", "copy", name, f"{name}-wide")
    source.create(f"{name}-live", 3, cleanup_policy="compact")
    refuse(source, "--allow gaps", "topic", "copy", name, f"{name}-live", "--where", "value = 'old'")
    succeed(source, "topic", "copy", name, f"{name}-live", "--where", "key = 'none'")
    write(source, f"{name}-live", [{"key": KEYS[0], "value": "newest", "timestamp": now_ms() + 1000}])
    refuse(source, "--allow overwrite", "topic", "copy", name, f"{name}-live", "--keep-partitions")
    assert (source.values(f"{name}-wide"), source.values(f"{name}-live")) == ([], [b"newest"])


def test_an_earlier_or_withdrawn_schema_does_not_become_the_latest(start, name, tmp_path):
    source, copied, restored = start(), start(), start()
    good, bad, subject = line_schema(*ORDER), line_schema(*ORDER, "tax"), f"{name}-value"
    register(copied, subject, line_schema(*ORDER, "currency"))
    source.create(name)
    source.produce(name, [encoder(source, name, schema)(ORDER | {"tax": 200}) for schema in [good, bad]])
    registry(source).delete_version(subject, 2)
    succeed(source, "topic", "copy", name, name, "--to-bootstrap", copied.address)
    succeed(source, "backup", "create", tmp_path / "backup")
    expected = histories(source, name, (False, True))
    source.delete(name)
    for cluster in [source, restored]:
        succeed(cluster, "restore", tmp_path / "backup", "--topic", name)
    for cluster in [source, copied, restored]:
        assert registry(cluster).get_versions(subject) == [1]
        eventually(lambda cluster=cluster: histories(cluster, name, (False, True)), expected)


def test_a_search_of_text_passes_long_numbers(source, name):
    source.create(name)
    source.produce(name, [struct.pack(">q", now_ms()), b"text"])
    assert klamm(source, "consume", name, "-e", "--where", "text(value) like 'text'").stdout.strip() == "text"


def test_no_later_run_overwrites_what_others_have_written(source, name):
    live = f"{name}-live"
    source.create(name)
    source.create(live, cleanup_policy="compact")
    source.produce(name, [{"key": "a", "value": "first"}])
    succeed(source, "topic", "copy", name, live)
    source.produce(name, [{"key": "a", "value": "second"}])
    succeed(source, "topic", "copy", name, live)
    source.produce(name, [{"key": "a", "value": "stale"}])
    source.produce(live, [{"key": "a", "value": "new", "timestamp": now_ms() + 1000}])
    for _ in range(2):
        refuse(source, "--allow overwrite", "topic", "copy", name, live)
    refuse(source, "--allow overwrite", "produce", live, "--json", lines=klamm(source, "consume", name, "-e", "--json").stdout)
    eventually(lambda: source.values(live), [b"first", b"second", b"new"])


def test_a_resumed_copy_catches_up(source, name):
    source.create(name)
    source.produce(name, [b"x" * 1000] * 1000 + [{"value": "old", "timestamp": now_ms() - 2 * DAY_MS}])
    source.create(f"{name}-copy", retention_ms=DAY_MS)
    refuse(source, "--allow expired", "topic", "copy", name, f"{name}-copy")
    source.produce(name, [b"later"])
    succeed(source, "topic", "copy", name, f"{name}-copy", "--allow", "expired")
    eventually(lambda: source.values(f"{name}-copy")[999:], [b"x" * 1000, b"old", b"later"])
