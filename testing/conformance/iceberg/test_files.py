"""The forms of a table's files that other readers rely on, and the number of files and requests."""

import http.client
import random
import threading
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pyarrow.parquet
from cluster import Backend
from klamm_harness import DEADLINE_S, S3, wait_for
from lake import local, running
from pyiceberg.table import StaticTable
from readers import connect_duckdb
from topic import Topic, record

from clients import BEGIN_MS

DAY_MS = 86_400_000
FILE_PATH_ID = 2147483546


def test_each_delete_file_names_one_current_data_file(topic):
    """ClickHouse and polars need that form, and ClickHouse takes its counts from the summary."""

    def commit(keys):
        topic.commit({"key": str(key), "value": "v"} for key in keys)

    def check_deletes():
        table = topic.table()
        deletes = [(task.file.file_path, each) for task in table.scan().plan_files() for each in task.delete_files]
        assert len(deletes) == topic.status()["delete_files"] > 0
        for path, file in deletes:
            assert set(pyarrow.parquet.read_table(local(file.file_path))["file_path"].to_pylist()) == {path}
            assert file.lower_bounds[FILE_PATH_ID] == file.upper_bounds[FILE_PATH_ID] == path.encode()
        summary = table.current_snapshot().summary
        assert int(summary["total-records"]) - int(summary["total-position-deletes"]) == len(topic.check()) == 200

    topic.create("upsert")
    commit(range(100))
    first = topic.data_files()
    commit(range(100, 200))
    commit([2, 103])
    check_deletes()
    commit([*range(100), 150])
    wait_for("the first file is removed", lambda: not first & topic.data_files())
    topic.wait(data_files=len(topic.data_files()))
    check_deletes()


def test_readers_open_the_folder_and_earlier_metadata_files(topic):
    location = topic.create(commit_interval_ms=100).commit([b"first"])["location"]
    first = topic.table()
    assert len(first.inspect.entries()) == 1
    assert topic.table("errors").location() == f"{location}-errors"
    for _ in range(25):
        topic.commit([b"later"])
    assert StaticTable.from_metadata(first.metadata_location).scan().to_arrow().num_rows == 1
    assert StaticTable.from_metadata(location).scan().to_arrow().num_rows == 26
    assert connect_duckdb().execute(f"SELECT count(*) FROM iceberg_scan('{local(location)}')").fetchall() == [(26,)]


def test_few_updates_of_old_rows_write_few_files(lake, topic):
    topic.create("off").send({"key": str(key), "value": "old", "timestamp": BEGIN_MS + key // 5 * DAY_MS} for key in range(500))
    topic.configure(mode="upsert")
    location = topic.commit({"key": str(key), "value": "new"} for key in range(0, 500, 5))["location"]
    assert len(lake.files(f"{location}/data")) < 10
    topic.check()


def test_unordered_backfill_writes_one_file_for_each_day():
    # The rows exceed the export's buffer of 2 MiB, and its memory has no space for a writer of each day's columns.
    with running(Backend(settings={"klamm.memory.bytes": "128MiB"})) as lake:
        topic, days, count, rng = Topic(lake, "dump"), 250, 2000, random.Random(1)
        columns = [f"c{index}" for index in range(80)]
        encode = topic.avro(record(text="string", **dict.fromkeys(columns, "long")))
        values = [encode({"text": f"{n:02000}", **dict.fromkeys(columns, n)}) for n in range(count)]
        topic.create("off").send({"value": value, "timestamp": BEGIN_MS + rng.randrange(days) * DAY_MS} for value in values)
        topic.configure(mode="append")
        files = [local(url) for url in lake.files(f"{topic.caught_up()['location']}/data")]
        assert len(files) <= 2 * days  # a slow machine needs a second commit
        rows = pyarrow.parquet.read_table(files, columns=["kafka_offset", "text", "c79"]).sort_by("kafka_offset").to_pylist()
        assert rows == [{"kafka_offset": n, "text": f"{n:02000}", "c79": n} for n in range(count)]


class Relay(BaseHTTPRequestHandler):
    """Passes requests on to the server's `store`. The put of a data file first waits at its `barrier`."""

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.command == "PUT" and ".parquet" in self.path:
            self.server.barrier.wait(DEADLINE_S)
        with closing(http.client.HTTPConnection(self.server.store.address)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            data = response.read()
        self.send_response_only(response.status)
        for name, value in ({"Content-Length": len(data)} | dict(response.getheaders())).items():
            if name != "Transfer-Encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    do_PUT = do_POST = do_DELETE = do_HEAD = do_GET


class RelayServer(ThreadingHTTPServer):
    request_queue_size = 128


def test_small_tables_do_not_wait_for_one_anothers_puts():
    with ExitStack() as stack:
        relay = stack.enter_context(RelayServer(("127.0.0.1", 0), Relay))
        relay.store, relay.barrier = S3(stack), threading.Barrier(6)
        threading.Thread(target=relay.serve_forever, args=[0.05], daemon=True).start()
        stack.callback(relay.shutdown)
        settings = {"iceberg.store": f"s3://klamm/tables?endpoint=http://127.0.0.1:{relay.server_port}", "klamm.memory.bytes": "1GiB"}
        lake = stack.enter_context(running(Backend(settings=settings)))
        topics = [Topic(lake, f"small{index}").create() for index in range(relay.barrier.parties)]
        for topic in topics:
            topic.send([b"value"])
        assert [topic.caught_up()["rows"] for topic in topics] == [1] * len(topics)
