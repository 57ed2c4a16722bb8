"""A provider's token proves only its issuer's word, for its audience, about a user who has no other identity here, until it expires."""

import time
from contextlib import nullcontext

import pytest
from klamm_harness import Launcher, claim_address
from logins import WAYS, Cli, connection_to, reads, ways_in
from readers import Caller, Console, Denied, Disconnected, Kafka, Rest, Unauthenticated
from secured import (
    ADMIN,
    AUDIENCE,
    FIRST_USER,
    ISSUER,
    LOGINS,
    SECRET,
    TOPIC,
    add_user,
    allow,
    command,
    flags,
    refusal_of_start,
    unique,
)
from wire import exchange

DELEGATION_TOKEN_REQUEST_NOT_ALLOWED = 64


def start_readable(start, *configs):
    """A broker whose topic every user may read."""
    broker = start(*LOGINS, f"grpc={claim_address(start.stack)}", *configs, login=ADMIN)
    broker.klamm("produce", TOPIC, lines=f"{SECRET}\n")
    allow(broker, "*", f"read topic:{TOPIC}", "read group:readers")
    return broker


@pytest.fixture(scope="module")
def by_email(tmp_path_factory, provider):
    with Launcher(tmp_path_factory.mktemp("email")) as start:
        yield start_readable(start, *provider.configs, "sasl.oauthbearer.sub.claim.name=email")


@pytest.fixture(scope="module")
def lenient(tmp_path_factory, provider):
    """A broker with the explicit exceptions."""
    exceptions = ["sasl.oauthbearer.require.verified.email=false", "klamm.delegation.tokens=enabled"]
    with Launcher(tmp_path_factory.mktemp("lenient")) as start:
        yield start_readable(start, *provider.configs, "sasl.oauthbearer.sub.claim.name=email", *exceptions)


@pytest.fixture(scope="module")
def with_namesakes(tmp_path_factory, provider):
    users = ["sasl.initial.users=stored:stored-password", "sasl.plain.users=configured:configured-password"]
    with Launcher(tmp_path_factory.mktemp("namesakes")) as start:
        yield start_readable(start, *provider.configs, *users)


@pytest.mark.parametrize("scope", ["", "listener.name.sasl_plaintext."], ids=["broker", "listener"])
def test_key_set_without_an_issuer_is_refused(start, provider, scope):
    configs = [scope + provider.jwks, f"{scope}sasl.oauthbearer.expected.audience={AUDIENCE}"]
    assert "sasl.oauthbearer.expected.issuer" in refusal_of_start(start(*LOGINS, *configs, wait=False))
    check = ["config", "check", *flags("listen=SASL_PLAINTEXT://127.0.0.1:9092", FIRST_USER, *configs)]
    refused = command(*check)
    assert refused.returncode == 1 and "sasl.oauthbearer.expected.issuer" in refused.stderr
    assert command(*check, *flags(f"{scope}sasl.oauthbearer.expected.issuer={ISSUER}")).returncode == 0


@pytest.mark.parametrize("claims", [{"iss": None}, {"aud": "another-service"}, {"aud": None}], ids=str)
def test_issuer_and_audience_are_checked_on_every_way_in(with_namesakes, provider, claims):
    assert ways_in(with_namesakes, provider.token(sub="ada", **claims)) == []


def test_audience_is_absent_unless_any_is_expected(start, provider):
    any_audience = claim_address(start.stack)
    listeners = [f"listen=SASL_PLAINTEXT://{{address}},ANY://{any_audience}", "listener.security.protocol.map=ANY:SASL_PLAINTEXT"]
    audiences = ["sasl.oauthbearer.expected.audience=", "listener.name.any.sasl.oauthbearer.expected.audience=*"]
    broker = start_readable(start, *provider.configs, *listeners, *audiences)
    callers = [Caller(token=provider.token(sub="ada", aud=audience)) for audience in [None, "another-service"]]
    assert [reads(Cli(broker.address, caller)) for caller in callers] == [True, False]
    assert [reads(Cli(any_audience, caller)) for caller in callers] == [True, True]


@pytest.mark.parametrize(("verified", "ways"), [(True, WAYS), (None, []), (False, [])], ids=["verified", "silent", "unverified"])
def test_address_must_be_verified(by_email, provider, verified, ways):
    assert ways_in(by_email, provider.token(sub="7", email="ada@example.com", email_verified=verified)) == ways


@pytest.mark.parametrize(("verified", "ways"), [(None, WAYS), (False, [])], ids=["silent", "unverified"])
def test_unverified_address_is_refused_even_if_none_is_required(lenient, provider, verified, ways):
    assert ways_in(lenient, provider.token(sub="7", email="ada@example.com", email_verified=verified)) == ways


def test_user_of_the_provider_alone_logs_in(with_namesakes, provider):
    assert ways_in(with_namesakes, provider.token(sub="ada")) == WAYS


@pytest.mark.parametrize("name", ["admin", "stored", "configured", "ANONYMOUS"])
def test_namesake_of_a_local_user_is_refused(with_namesakes, provider, name):
    assert ways_in(with_namesakes, provider.token(sub=name)) == []


@pytest.mark.parametrize("verb", ["delete", "revoke"])
def test_name_of_a_removed_user_stays_reserved(start, provider, verb):
    broker = start_readable(start, *provider.configs, "sasl.initial.users=eve:eve-password")
    broker.klamm("user", verb, "eve")
    broker.restart()
    assert ways_in(broker, provider.token(sub="eve", iat=int(time.time()) + 2)) == []


def test_name_of_a_deleted_user_stays_reserved_after_a_restore(start, provider, tmp_path):
    source = start_readable(start, *provider.configs, "sasl.initial.users=eve:eve-password")
    source.klamm("acl", "allow", "eve", "read", "topic:*")
    source.klamm("user", "delete", "eve")
    source.klamm("backup", "create", str(tmp_path / "backup"))
    target = start(*LOGINS, *provider.configs, login=ADMIN)
    target.klamm("restore", str(tmp_path / "backup"))
    assert [reads(Rest(target.http, Caller(token=provider.token(sub=name)))) for name in ["eve", "ada"]] == [False, True]


@pytest.mark.parametrize(("name", "default"), [("sub.prefix", ""), ("groups.claim.name", ""), ("sub.claim.name", "sub")])
def test_key_that_names_a_providers_users_is_dropped_only_on_purpose(start, provider, name, default):
    key = f"sasl.oauthbearer.{name}"
    broker = start(*LOGINS, *provider.configs, f"{key}=other")
    broker.kill()
    del broker.configs[key]
    broker.start(wait=False)
    assert key in refusal_of_start(broker)
    broker.configs[key] = default
    broker.start()
    del broker.configs[key]
    broker.restart()


def test_first_users_name_is_refused_without_its_password(start, provider):
    broker = start_readable(start, *provider.configs, "sasl.initial.users=root:root-password", "super.users=User:root")
    broker.call("DELETE", "/api/v1/users/admin", login="root:root-password")
    assert ways_in(broker, provider.token(sub="admin")) == []


def test_shared_user_logs_in_both_ways(start, provider):
    users = ["sasl.initial.users=ada:ada-password,bob:bob-password", "sasl.oauthbearer.shared.users=ada,carol"]
    broker = start_readable(start, *provider.configs, *users)
    assert ways_in(broker, provider.token(sub="ada")) == WAYS
    assert reads(Rest(broker.http, Caller("ada")))
    assert not reads(Rest(broker.http, Caller(token=provider.token(sub="bob"))))


def test_prefix_makes_the_providers_admin_an_ordinary_user(start, provider):
    broker = start(*LOGINS, *provider.configs, "sasl.oauthbearer.sub.prefix=idp/", login=ADMIN)
    broker.klamm("produce", TOPIC, lines=f"{SECRET}\n")
    caller = Caller(token=provider.token(sub="admin"))
    with pytest.raises(Denied):
        reads(Rest(broker.http, caller))
    allow(broker, "idp/admin", f"read topic:{TOPIC}")
    assert reads(Rest(broker.http, caller))


@pytest.mark.parametrize(("super_users", "is_accepted"), [("", False), ("User:admin", True)])
def test_certificate_has_the_first_users_name_only_if_super_users_names_it(start, certificates, super_users, is_accepted):
    address, folder = claim_address(start.stack), certificates.folder
    clients = [f"ssl.ca.location={certificates.ca}", "ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=([^,]+).*$/$1/"]
    listeners = f"listen=SASL_PLAINTEXT://{{address}},SSL://{address}"
    start_readable(start, listeners, *certificates.configs, *clients, f"super.users={super_users}")
    reader = Kafka(address, Caller(), certificates.ca)
    reader.settings = {"ssl.certificate.location": f"{folder}/client.pem", "ssl.key.location": f"{folder}/client.key"}
    with reader, nullcontext() if is_accepted else pytest.raises(Disconnected):
        assert reader.read() == SECRET


def create_delegation_token(broker, caller):
    with connection_to(broker, caller) as connection:
        return exchange(connection, "CreateDelegationToken", 1, {"max_lifetime_ms": -1})["error_code"]


def test_token_buys_no_delegation_token(broker, provider):
    assert create_delegation_token(broker, Caller(token=provider.token(sub=unique("ada")))) == DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    assert create_delegation_token(broker, Caller(add_user(broker, "bob"))) == 0


def test_token_buys_a_delegation_token_if_that_is_enabled(lenient, provider):
    assert create_delegation_token(lenient, Caller(token=provider.token(sub="7", email="ada@example.com"))) == 0


def test_removed_user_of_the_configuration_stays_reserved(start, provider):
    broker = start_readable(start, *provider.configs, "sasl.plain.users=bob:bob-password")
    del broker.configs["sasl.plain.users"]
    broker.restart()
    assert ways_in(broker, provider.token(sub="bob")) == []
    assert ways_in(broker, provider.token(sub="ada")) == WAYS


def test_session_of_a_token_ends_when_the_issuer_changes(start, provider):
    broker = start_readable(start, *provider.configs)
    with Console(broker.http, Caller(token=provider.token(sub="ada"))) as console:
        assert SECRET in console.read()
        broker.restart()
        assert SECRET in console.read()
        broker.configs["sasl.oauthbearer.expected.issuer"] = f"{ISSUER}/other"
        broker.restart()
        with pytest.raises(Unauthenticated):
            console.read()
