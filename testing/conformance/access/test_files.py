"""No other account can read what a broker writes to local disks, even under a lax umask."""

import os
import stat

import pytest
from klamm_harness import eventually
from secured import ADMIN, LOGINS, SECRET, TOPIC, stop

OTHER_ACCOUNTS = stat.S_IRWXG | stat.S_IRWXO


@pytest.fixture(autouse=True)
def lax_umask():
    previous = os.umask(0o022)
    yield
    os.umask(previous)


def used_folder(path):
    path.mkdir()
    (path / ".keep").touch()
    return path


def is_open(path):
    return bool(path.stat().st_mode & OTHER_ACCOUNTS)


def open_entries(folder):
    return [path for path in folder.rglob("*") if path.name != ".keep" and is_open(path)]


def reachable_files(folder):
    """The files that have a permission for other accounts, as do all folders above them in this one."""
    entries = [path for path in folder.iterdir() if path.name != ".keep" and is_open(path)]
    return [file for path in entries for file in (reachable_files(path) if path.is_dir() else [path])]


def write_and_stop(broker):
    broker.klamm("topic", "create", TOPIC, "-c", "klamm.iceberg.mode=append", "-c", "klamm.iceberg.commit.interval.ms=100")
    broker.klamm("produce", TOPIC, lines=f"{SECRET}\n")
    eventually(lambda: broker.call("GET", f"/api/v1/iceberg/tables/{TOPIC}")["rows"], 1)
    stop(broker)


def has_secret(folder):
    return any(SECRET.encode() in path.read_bytes() for path in folder.rglob("*") if path.is_file())


def test_files_in_a_used_directory_are_private(start, tmp_path):
    data = used_folder(tmp_path / "data")
    write_and_stop(start(*LOGINS, f"data={data}", login=ADMIN))
    assert has_secret(data) and open_entries(data) == []
    assert is_open(data) and is_open(data / ".keep"), "the broker changed what it does not own"


def test_files_in_stores_are_private(start, tmp_path):
    store, tables = used_folder(tmp_path / "store"), used_folder(tmp_path / "tables")
    write_and_stop(start(f"store=file:{store}", f"iceberg.store={tables}"))
    assert has_secret(store) and list(tables.rglob("*.parquet"))
    assert open_entries(store) + open_entries(tables) == []


@pytest.mark.optional
def test_sql_tables_are_private(start, tmp_path):
    tables = used_folder(tmp_path / "tables")
    broker = start(f"sql.store={tables}")
    broker.call("POST", "/api/v1/sql", {"sql": f"CREATE TABLE pay AS SELECT '{SECRET}' AS salary"})
    stop(broker)
    assert any(path.is_file() and path.name != ".keep" for path in tables.rglob("*")) and open_entries(tables) == []


def test_empty_directory_is_closed(start, tmp_path):
    (data := tmp_path / "data").mkdir()
    start(f"data={data}")
    assert not is_open(data)


def test_start_closes_folders_that_were_left_open(start, tmp_path):
    data = used_folder(tmp_path / "data")
    write_and_stop(broker := start(*LOGINS, f"data={data}", login=ADMIN))
    for path in data.rglob("*"):
        path.chmod(0o755 if path.is_dir() else 0o644)
    foreign = used_folder(data / "notes")
    broker.start()
    assert [path for path in data.iterdir() if path.is_dir() and is_open(path)] == [foreign]
    assert not [path for path in reachable_files(data) if any(secret in path.read_bytes() for secret in [SECRET.encode(), b"admin"])]
