"""Logins of a caller by each way in, and Kafka connections for requests that no Python client sends."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

from klamm_harness import DEADLINE_S, Broker, temporary
from readers import Caller, Console, Grpc, Reader, Rest, Unauthenticated
from secured import SECRET, TOPIC, command, password_of
from wire import exchange, first_error


class Cli(Reader):
    """Kafka's protocol with a token, by `klamm consume`. confluent-kafka would wait a second for each token."""

    def read(self) -> str:
        (path := temporary(self) / "token").write_text(self.caller.token or "")
        done = command("consume", TOPIC, "-e", "-b", self.address, "--token-file", path)
        if done.returncode:
            raise (Unauthenticated if "SASL_AUTHENTICATION_FAILED" in done.stderr else AssertionError)(done.stderr)
        return done.stdout


WAYS: list[type[Reader]] = [Cli, Rest, Console, Grpc]


def reads(reader: Reader) -> bool:
    """False if the login is refused. Other refusals are raised."""
    with reader:
        try:
            assert SECRET in reader.read()
        except Unauthenticated:
            return False
    return True


def ways_in(broker: Broker, token: str) -> list[type[Reader]]:
    """The ways by which the holder of the token reads the topic."""
    addresses: dict[type[Reader], str] = {Cli: broker.address, Grpc: broker.configs["grpc"]}
    return [kind for kind in WAYS if reads(kind(addresses.get(kind, broker.http), Caller(token=token)))]


@contextmanager
def connection_to(broker: Broker, caller: Caller) -> Iterator[socket.socket]:
    host, port = broker.address.split(":")
    with socket.create_connection((host, int(port)), DEADLINE_S) as connection:
        if caller.user or caller.token:
            mechanism = "PLAIN" if caller.user else "OAUTHBEARER"
            proof = f"\0{caller.user}\0{password_of(caller.user)}" if caller.user else f"n,,\1auth=Bearer {caller.token}\1\1"
            assert not first_error(exchange(connection, "SaslHandshake", 1, {"mechanism": mechanism}))
            assert not first_error(exchange(connection, "SaslAuthenticate", 1, {"auth_bytes": proof}))
        yield connection
