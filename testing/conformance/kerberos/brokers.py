"""Klamm and Apache Kafka with the same Kerberos settings, and kcat as their client."""

import json
from contextlib import ExitStack

from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, AdminClient, NewTopic, ResourcePatternType, ResourceType
from kdc import REALM, Kdc
from klamm_harness import DEADLINE_S, ENVIRONMENT, BrokerProcess, claim_address, claim_port, spawn, start_oracle, wait_for, wait_for_line

RULES = [
    "RULE:[2:$1-$2](app-.*)s/[.]/_/g",
    f"RULE:[1:$1@$0](B.*@{REALM})s/@.*///L",
    "RULE:[1:$1](banana)s/a(n)/$1/U",
    "RULE:[1:$1@$0](unmapped@.*)",
    "DEFAULT",
]
# Each user has rights only on the topic of its short name, so a list of topics shows who has logged in.
SHORT_NAMES = {"alice": "alice", "carol/desk": "carol", "app/a.b.c": "app-a_b_c", "BoB": "bob", "banana": "BNANA"}


class Broker:
    """The listener `sasl` has its keytab in the properties. The listener `short` has it in a JAAS file, and has short sessions."""

    def __init__(self, stack: ExitStack, kdc: Kdc, service: str = "kafka") -> None:
        self.stack, self.kdc = stack, kdc
        self.plain, self.sasl, self.short = (f"localhost:{claim_port(stack)}" for _ in range(3))
        self.listeners = f"SASL_PLAINTEXT://{self.sasl},SHORT://{self.short}"
        self.jaas, entry = kdc.new_path("jaas"), kdc.jaas(f"{service}/localhost")
        self.jaas.write_text(f"short.KafkaServer {{ {entry} }};")
        self.properties = f"""\
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SHORT:SASL_PLAINTEXT
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:mirror
sasl.kerberos.service.name={service}
sasl.kerberos.principal.to.local.rules={",".join(RULES)}
listener.name.sasl_plaintext.gssapi.sasl.jaas.config={entry}
listener.name.short.connections.max.reauth.ms=2000
"""

    def create_topics(self) -> None:
        admin, names = AdminClient({"bootstrap.servers": self.plain, "log_level": 0}), SHORT_NAMES.values()
        rights = "*", AclOperation.ALL, AclPermissionType.ALLOW
        acls = [AclBinding(ResourceType.TOPIC, name, ResourcePatternType.LITERAL, f"User:{name}", *rights) for name in names]
        for future in admin.create_acls(acls).values():
            future.result()
        for future in admin.create_topics([NewTopic(name, 3) for name in names]).values():
            future.result()
        wait_for("the topics are listed", lambda: set(names) <= set(admin.list_topics(timeout=DEADLINE_S).topics))

    def visible_topics(self, cache: str, *flags: str) -> list[str]:
        listing = self.kdc.check(*kcat(self.sasl), "-L", "-J", *flags, KRB5CCNAME=cache)
        return [each["topic"] for each in json.loads(listing)["topics"]]

    def refusal(self, cache: str, *flags: str) -> str:
        """Returns kcat's messages after a login that must fail."""
        log = self.kdc.new_path("kcat")
        with ExitStack() as stack:
            process = spawn(stack, [*kcat(self.sasl), "-L", *flags], log, **self.kdc.variables | {"KRB5CCNAME": cache})
            wait_for_line(process, log, "|FAIL|")
        return str(log.read_text())


class Kafka(Broker):
    def start(self) -> None:
        options = f"-Djava.security.krb5.conf={self.kdc.conf} -Djava.security.auth.login.config={self.jaas}"
        self.plain = start_oracle(self.stack, self.kdc.new_path("kafka"), self.listeners, self.properties, KAFKA_OPTS=options)


class Klamm(Broker):
    def prepare(self, *settings: str) -> BrokerProcess:
        """Returns the broker's process, which is not started yet."""
        file = self.jaas.with_suffix(".properties")
        listeners = f"PLAINTEXT://{self.plain},{self.listeners}"
        file.write_text(f"listeners={listeners.replace('localhost', '127.0.0.1')}\nadvertised.listeners={listeners}\n{self.properties}")
        common = f"data={file.with_suffix('.data')}", "http=", "sql.enable=false", f"sasl.jaas.location={self.jaas}"
        arguments = ["serve", "--config", str(file), *(f"--set={each}" for each in (*common, *settings))]
        environment = ENVIRONMENT | self.kdc.variables
        self.process = BrokerProcess(self.stack, self.kdc.new_path("log"), arguments=arguments, environment=environment)
        return self.process

    def start(self, *settings: str) -> None:
        self.prepare(f"peer.listen={claim_address(self.stack)}", *settings).start()

    def await_line(self, text: str) -> None:
        self.process.wait_for_line(text)


def kcat(address: str) -> list[str]:
    """Returns the command of a client that uses the ticket cache as it is."""
    settings = "security.protocol=SASL_PLAINTEXT", "sasl.kerberos.min.time.before.relogin=0", "broker.address.family=v4"
    return ["kcat", "-b", address, "-m", "30", *(f"-X{each}" for each in settings)]


def as_old_client(version: str) -> list[str]:
    """Returns kcat's flags for the protocol of an old Kafka: 0.10 has SaslHandshake v0, and 0.9 has no handshake."""
    return ["-Xapi.version.request=false", f"-Xbroker.version.fallback={version}"]
