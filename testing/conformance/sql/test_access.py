"""The access control lists of topics hold on each way in, and for tables and views."""

import base64, http.client, json, subprocess, time, urllib.error, urllib.request

import psycopg, pytest
from harness import CLEAN, KLAMM, Refused, eventually

SECURED = ["listen=SASL_PLAINTEXT://{address}", "sasl.first.user=admin:secret"]


@pytest.fixture
def broker(start):
    broker = start(*SECURED, "sql.files=files")
    broker.login = "admin:secret"
    broker.klamm("user", "set", "alice", input="wonderland\n")
    for rights, names in [("read", "open"), ("write", "box"), ("read,write,create,delete", "own")]:
        broker.klamm("acl", "allow", "alice", rights, f"topic:{names}*")
    for name in ["open", "box", "secret"]:
        broker.produce(name, [{"n": 1}])
        broker.sql(f"CREATE TABLE {name}_table AS SELECT 1 AS n")
    return broker


@pytest.mark.parametrize("way", ["http", "postgres", "command"])
def test_rights(broker, way):
    def ask(sql):
        if way == "postgres":
            with broker.connect(broker.login) as connection:
                return str((cursor := connection.execute(sql)).description and cursor.fetchall())
        return str(broker.sql(sql)) if way == "http" else broker.klamm("sql", "--server", broker.http, "-c", sql)

    def refused(why, *statements):
        for sql in statements:
            with pytest.raises((Refused, psycopg.Error), match=why):
                ask(sql)

    broker.sql("CREATE VIEW open_view AS SELECT * FROM secret")
    broker.login = "alice:wrong"
    refused("password", "SELECT 1")
    broker.login = "alice:wonderland"
    for sql in ["CREATE TABLE own AS SELECT * FROM open JOIN open_table USING (n)", "INSERT INTO box_table SELECT * FROM own", "DROP TABLE own",
                "CREATE TABLE own_alias (n INT) WITH (topic = 'box')"]:
        ask(sql)
    for sql in ["SHOW TABLES", "SHOW TOPICS", "SELECT * FROM information_schema.columns"]:
        assert "open" in ask(sql) and "secret" not in ask(sql)
    refused("no table or topic", "SELECT * FROM secret", "DESCRIBE secret_table", "DROP TABLE secret_table", "SELECT * FROM open_view")
    refused("lacks the right", "SELECT * FROM box", "SELECT count(*) FROM box_table", "DELETE FROM box_table", "UPDATE open_table SET n = 2",
            "DROP TABLE open_table", "CREATE TABLE other (n INT)", "CREATE MATERIALIZED VIEW own WITH (topic = 'secret') AS SELECT * FROM open",
            "CREATE MATERIALIZED VIEW own AS SELECT n FROM open JOIN box_table USING (n)", "CREATE MATERIALIZED VIEW own AS SELECT * FROM own_alias")
    refused("(?i)authoriz", "INSERT INTO open VALUES (2)", "SELECT * FROM own_alias")


FILES = "__sql-files"
# Each statement, and the rights that it needs, as OPERATION:TOPIC.
STATEMENTS = [
    ("CREATE TABLE t (n INT)", "create:t describe:t"),
    ("CREATE OR REPLACE TABLE t (n INT)", "create:t delete:t"),
    ("DESCRIBE t", "describe:t"),
    ("INSERT INTO t VALUES (1)", "write:t"),
    ("SELECT * FROM t", "read:t"),
    ("UPDATE t SET n = 2", "read:t write:t"),
    ("CREATE INDEX i ON t (n)", "alter:t"),
    ("ALTER TABLE t ADD COLUMN m INT", "alter:t"),
    ("SELECT * FROM open", "read:open"),
    ("INSERT INTO open VALUES (2)", "read:open write:open"),
    ("COPY t TO 'files/a.csv'", f"read:t write:{FILES}"),
    ("EXPLAIN ANALYZE COPY (SELECT 1) TO 'files/b.csv'", f"write:{FILES}"),
    ("SELECT * FROM 'files/a.csv'", f"read:{FILES}"),
    ("CREATE EXTERNAL TABLE e STORED AS CSV LOCATION 'files/a.csv'", f"create:e describe:e read:{FILES}"),
    ("SELECT * FROM e", f"read:e read:{FILES}"),
    ("CREATE VIEW v AS SELECT * FROM t", "create:v describe:v describe:t"),
    ("SELECT * FROM v", "read:v read:t"),
    ("PAUSE m", "alter:m"),
    ("RESUME m", "alter:m"),
    ("DELETE FROM t", "read:t write:t"),
    ("ALTER TABLE t RENAME TO u", "alter:t read:t delete:t create:u describe:u"),
    ("DROP TABLE u CASCADE", "delete:u delete:v"),
]


@pytest.mark.parametrize("way", ["http", "postgres"])
@pytest.mark.parametrize("holder, other", [("User:bob", "User:bob"), ("Group:finance", "Role:of-bob"), ("Role:of-bob", "Group:finance"),
                                           ("Role:of-finance", "User:bob")])
def test_each_statement_needs_its_rights(by_token, way, holder, other):
    """A statement fails if `holder` is denied one of its rights while `other` has all rights. It succeeds if `holder` has just those."""
    def acls(method, principal, permission, *rights):
        rules = [{"principal": principal, "permission": permission, "operation": operation, "resource": f"topic:{topic}"}
                 for operation, topic in (right.split(":") for right in rights)]
        broker.request(method, "/api/v1/acls", rules).close()

    broker = by_token
    broker.login = f"$token:{broker.token(600)}"
    for path, body in [("roles/of-bob/members", ["User:bob"]), ("roles/of-finance/members", ["Group:finance"]),
                       ("topics", {"name": "open"}), ("topics/open/records", {"records": [{"value": '{"n": 1}'}]})]:
        broker.request("POST", f"/api/v1/{path}", body).close()
    broker.sql("CREATE MATERIALIZED VIEW m AS SELECT * FROM open")
    bob = f"$token:{broker.token(600, sub='bob', groups=['staff', 'finance'])}"
    ask = broker.connect(bob).execute if way == "postgres" else lambda sql: broker.sql(sql, login=bob)
    for sql, rights in STATEMENTS:
        acls("POST", other, "allow", "all:*")
        for right in rights.split():
            acls("POST", holder, "deny", right)
            with pytest.raises((Refused, psycopg.Error), match="(?i)lacks the right|no table or topic|authoriz"):
                ask(sql)
                pytest.fail(f"{sql} does not need {right}")
            acls("DELETE", holder, "deny", right)
        acls("DELETE", other, "allow", "all:*")
        acls("POST", holder, "allow", *rights.split())
        ask(sql)
        acls("DELETE", holder, "allow", *rights.split())
    with pytest.raises((Refused, psycopg.Error), match="lacks the right Read for files"):
        ask("SELECT onnx_predict('files/a.csv', 1.0)")
    audited = [line.split("change=")[1].split()[0] for line in broker.log().splitlines() if "SQL catalog changed" in line and "User:bob" in line]
    assert audited == ["created", "replaced", "altered", "altered", "created", "created", "paused", "resumed", "renamed", "created",
                       "dropped", "dropped"]


@pytest.fixture
def by_token(folder, start):
    """A broker that takes only tokens. `token(seconds, **claims)` issues one, by default for admin."""
    def openssl(*arguments, input=None):
        return subprocess.run(["openssl", *arguments], cwd=folder, input=input, capture_output=True, check=True).stdout

    def encoded(data):
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    def token(seconds, **claims):
        parts = [{"alg": "RS256", "kid": "one"}, {"iss": "me", "sub": "admin", "aud": "klamm", "exp": int(time.time()) + seconds} | claims]
        signed = ".".join(encoded(json.dumps(part).encode()) for part in parts)
        return signed + "." + encoded(openssl("dgst", "-sha256", "-sign", "key.pem", input=signed.encode()))

    def has_keys():
        try:
            return broker.connect(f"$token:{token(600)}").execute("SELECT 1").fetchall() == [(1,)]
        except psycopg.OperationalError:
            return False

    openssl("genrsa", "-out", "key.pem", "2048")
    modulus = bytes.fromhex(openssl("rsa", "-in", "key.pem", "-noout", "-modulus").decode().split("=")[1])
    (folder / "keys").write_text(json.dumps({"keys": [{"kty": "RSA", "kid": "one", "n": encoded(modulus), "e": "AQAB"}]}))
    broker = start(*SECURED, "sasl.enabled.mechanisms=OAUTHBEARER", f"sasl.oauthbearer.jwks.endpoint.url=file://{folder}/keys",
                   "sasl.oauthbearer.expected.issuer=me", "sasl.oauthbearer.shared.users=admin",
                   "sasl.oauthbearer.expected.audience=klamm", "sasl.oauthbearer.groups.claim.name=groups", "sql.files=files")
    broker.token = token
    eventually(has_keys)
    return broker


def test_only_enabled_mechanisms(by_token):
    with pytest.raises(psycopg.OperationalError, match="passwords are not enabled"):
        by_token.connect("admin:secret")
    with pytest.raises(Refused, match="401 passwords are not enabled"):
        by_token.sql("SELECT 1", login="admin:secret")


def test_a_connection_ends_with_its_token(by_token):
    with pytest.raises(psycopg.OperationalError, match="login has expired"):
        by_token.connect(f"$token:{by_token.token(10)}").execute("SET statement_timeout = 30000; SELECT max(value % 7) FROM range(9000000000000000)")


def test_a_response_ends_with_its_token(by_token):
    statement = {"sql": "SELECT value FROM range(9000000000000000)", "timeout_ms": 30000}
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {by_token.token(10)}"}
    tail = b""
    with pytest.raises((http.client.IncompleteRead, urllib.error.HTTPError)) as ended:
        response = urllib.request.urlopen(urllib.request.Request(f"http://{by_token.http}/api/v1/sql", json.dumps(statement).encode(), headers))
        while piece := response.read1():
            tail = (tail + piece)[-200:]
    # On a busy machine, the token may expire before the first rows.
    assert b"login has expired" in (tail or ended.value.read())


def test_a_view_has_the_rights_of_its_owner(broker):
    broker.sql("CREATE MATERIALIZED VIEW own AS SELECT * FROM open", login="alice:wonderland")
    broker.settle("own")
    broker.klamm("acl", "deny", "alice", "write", "topic:own")
    broker.produce("open", [{"n": 2}])
    eventually(lambda: "lacks the right Write" in (broker.view("own")["error"] or ""))
    assert len(broker.records("own")) == 1


def test_a_view_stops_when_its_owner_is_revoked_until_a_reader_resumes_it(broker):
    broker.sql("CREATE MATERIALIZED VIEW own AS SELECT * FROM open", login="alice:wonderland")
    broker.settle("own")
    broker.klamm("user", "revoke", "alice")
    broker.produce("open", [{"n": 2}])
    eventually(lambda: "its owner User:alice was revoked" in (broker.view("own")["error"] or ""))
    for user in ["alice", "bob"]:
        broker.klamm("user", "set", user, input="again\n")
        broker.klamm("acl", "allow", user, "alter", "topic:own")
    with pytest.raises(Refused, match="User:bob lacks the right Read"):
        broker.sql("RESUME own", login="bob:again")
    assert len(broker.records("own")) == 1
    broker.sql("RESUME own", login="alice:again")
    eventually(lambda: len(broker.records("own")) == 2)


def test_tls(folder, start):
    subprocess.run([KLAMM, "cert", "dev", "--out", folder], env=CLEAN, check=True)
    broker = start(*SECURED, "http.ssl=true", f"ssl.certificate.location={folder}/broker.pem", f"ssl.key.location={folder}/broker.key")
    broker.login = "admin:secret"
    assert broker.connect(broker.login, sslmode="verify-full", sslrootcert=folder / "ca.pem").execute("SELECT current_user").fetchall() == [("admin",)]
    with pytest.raises(psycopg.OperationalError, match="needs TLS"):
        broker.connect(broker.login, sslmode="disable")
    assert broker.klamm("sql", "--server", f"https://{broker.http}", "--tls-ca", folder / "ca.pem", "-o", "csv", "-c", "SELECT 1 AS n") == "n\n1\n"
