"""The access control lists of topics hold on each way in, and for tables and views."""

import subprocess

import psycopg, pytest
from harness import CLEAN, KLAMM, Refused, eventually

SECURED = ["listen=SASL_PLAINTEXT://127.0.0.1:0", "sasl.first.user=admin:secret"]


@pytest.fixture
def broker(start):
    broker = start(*SECURED)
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


def test_a_view_has_the_rights_of_its_owner(broker):
    broker.sql("CREATE MATERIALIZED VIEW own AS SELECT * FROM open", login="alice:wonderland")
    broker.settle("own")
    broker.klamm("acl", "deny", "alice", "write", "topic:own")
    broker.produce("open", [{"n": 2}])
    eventually(lambda: "lacks the right Write" in (broker.view("own")["error"] or ""))
    assert len(broker.records("own")) == 1


def test_tls(folder, start):
    subprocess.run([KLAMM, "cert", "dev", "--out", folder], env=CLEAN, check=True)
    broker = start(*SECURED, "http.ssl=true", f"ssl.certificate.location={folder}/broker.pem", f"ssl.key.location={folder}/broker.key")
    broker.login = "admin:secret"
    assert broker.connect(broker.login, sslmode="verify-full", sslrootcert=folder / "ca.pem").execute("SELECT current_user").fetchall() == [("admin",)]
    with pytest.raises(psycopg.OperationalError, match="needs TLS"):
        broker.connect(broker.login, sslmode="disable")
    assert broker.klamm("sql", "--server", f"https://{broker.http}", "--tls-ca", folder / "ca.pem", "-o", "csv", "-c", "SELECT 1 AS n") == "n\n1\n"
