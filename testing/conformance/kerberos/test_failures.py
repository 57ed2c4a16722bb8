"""Each cause of a failed login, or of a failed start, has its own message."""

import socket
import sys

import pytest
from brokers import Klamm, as_old_client, kcat
from klamm_harness import DEADLINE_S, KLAMM, claim_address, spawn


def assert_refused(klamm, message, cache, *flags):
    assert message in klamm.refusal(cache, *flags)
    klamm.await_line(message)


@pytest.mark.parametrize(("offset", "message"), [("-2d", "the Kerberos ticket has expired"), ("-1h", "differ by more than clockskew")])
def test_a_ticket_from_another_time(kdc, klamm, offset, message):
    with kdc.shifted(offset):
        assert_refused(klamm, message, kdc.kinit("alice"))


def test_a_wrong_service_is_refused_although_its_key_is_in_the_keytab(kdc, klamm):
    kdc.keytab("web/localhost")
    kdc.rotate("web/localhost", kdc.keytab("kafka/localhost"))
    assert_refused(klamm, "is for another service", kdc.kinit("alice"), "-Xsasl.kerberos.service.name=web")


def test_a_rotated_keytab_applies_without_a_restart(stack, kdc):
    klamm, flag = Klamm(stack, kdc, "rotating"), "-Xsasl.kerberos.service.name=rotating"
    klamm.start()
    old, new, keytab = kdc.kinit("alice"), kdc.kinit("alice"), kdc.new_path("keytab")
    assert klamm.visible_topics(old, flag) == []
    kdc.rotate("rotating/localhost", keytab)
    assert_refused(klamm, "after a key rotation", new, flag)
    keytab.replace(kdc.keytab("rotating/localhost"))
    assert klamm.visible_topics(new, flag) == []
    assert_refused(klamm, "after a key rotation", old, flag)


@pytest.fixture
def token(stack, kdc):
    """A client's first token, which no broker has seen."""
    server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    command = [*kcat(f"localhost:{server.getsockname()[1]}"), "-L", *as_old_client("0.9.0")]
    spawn(stack, command, kdc.new_path("kcat"), **kdc.variables | {"KRB5CCNAME": kdc.kinit("alice")})
    connection = stack.enter_context(server.accept()[0])
    return connection.recv(int.from_bytes(connection.recv(4, socket.MSG_WAITALL)), socket.MSG_WAITALL)


def is_answered(klamm, token):
    with socket.create_connection(("127.0.0.1", int(klamm.sasl.split(":")[1])), DEADLINE_S) as connection:
        connection.sendall(len(token).to_bytes(4) + token)
        return connection.recv(1) != b""


def test_a_replay_is_refused(klamm, token):
    assert [is_answered(klamm, token) for _ in range(2)] == [True, False]
    klamm.await_line("a replay of an earlier login")


def test_damaged_tokens_are_refused(klamm, token):
    for damaged in (token[:17], token[:-1], token[:-8] + bytes(8), token[:17].ljust(len(token), b"\xff")):
        assert not is_answered(klamm, damaged)
    assert is_answered(klamm, token)


def start_error(stack, kdc, *settings, **variables):
    listen, peer = (claim_address(stack) for _ in range(2))
    common = f"listen=SASL_PLAINTEXT://{listen}", f"peer.listen={peer}", "http=", f"data={kdc.new_path('data')}"
    done = kdc.run(KLAMM, "serve", *(f"--set={each}" for each in (*common, *settings)), **variables)
    assert done.returncode != 0
    return done.stderr


def test_a_broker_needs_a_usable_keytab(stack, kdc):
    gssapi = "sasl.enabled.mechanisms=GSSAPI"
    assert "a keytab for GSSAPI" in start_error(stack, kdc, gssapi)
    for keytab in (kdc.new_path("missing"), kdc.conf, kdc.keytab("alice")):
        assert "a keytab with a key for kafka" in start_error(stack, kdc, gssapi, f"sasl.kerberos.keytab={keytab}")
    assert "the default has no Kerberos" in start_error(stack, kdc, f"sasl.kerberos.keytab={kdc.keytab('kafka/localhost')}")


@pytest.mark.skipif(sys.platform != "linux", reason="an empty file in LD_LIBRARY_PATH hides the library")
def test_a_broker_reports_a_missing_library(stack, kdc, tmp_path):
    (tmp_path / "libgssapi_krb5.so.2").touch()
    settings = "sasl.enabled.mechanisms=GSSAPI", f"sasl.kerberos.keytab={kdc.keytab('kafka/localhost')}"
    assert "install libgssapi-krb5-2" in start_error(stack, kdc, *settings, LD_LIBRARY_PATH=str(tmp_path))
