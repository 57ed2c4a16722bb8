"""A store whose listings lack a table's newest commit."""

import http.client
import re
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from harness import Refused


class Gateway(BaseHTTPRequestHandler):
    def forward(self):
        with closing(http.client.HTTPConnection(self.server.store)) as store:
            store.request(self.command, self.path, self.rfile.read(int(self.headers["Content-Length"] or 0)), dict(self.headers))
            response = store.getresponse()
            body, headers = response.read(), dict(response.getheaders())
        if self.server.is_short and "list-type" in self.path:
            body = re.sub(rb"<Contents><Key>[^<]*_delta_log/0+2\.json</Key>.*?</Contents>", b"", body)
            headers["Content-Length"] = len(body)
        self.send_response_only(response.status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


@pytest.fixture
def gateway(s3):
    with ThreadingHTTPServer(("127.0.0.1", 0), Gateway) as server:
        server.store, server.is_short = s3["AWS_ENDPOINT_URL"].removeprefix("http://"), False
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def test_query_fails_instead_of_missing_rows(s3, gateway, start):
    broker = start("sql.store=s3://klamm/db", environment=s3 | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{gateway.server_port}"})
    for statement in ["CREATE TABLE t (n INT)", "INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (2)"]:
        broker.sql(statement)
    gateway.is_short = True
    broker.restart()
    with pytest.raises(Refused, match="newest version"):
        broker.sql("SELECT sum(n) FROM t")
    gateway.is_short = False
    assert broker.sql("SELECT sum(n) FROM t") == [(3,)]
