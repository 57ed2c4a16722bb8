"""A broker that trusts the realm, and librdkafka's settings for it."""

import time
from contextlib import ExitStack

from browser import Browser
from confluent_kafka import KafkaError, KafkaException, Producer
from klamm_harness import DEADLINE_S, KLAMM, PASSWORD, BrokerProcess, claim_address, run, temporary, wait_for
from provider import Provider

TOPICS = ["billing", "shipping"]


class Broker(BrokerProcess):
    def __init__(self, stack: ExitStack, provider: Provider) -> None:
        super().__init__(stack, temporary(stack) / "klamm.log")
        self.provider, self.address = provider, claim_address(stack)
        self.configs = {
            "data": "data",
            "listen": f"SASL_PLAINTEXT://{self.address}",
            "peer.listen": claim_address(stack),
            "sql.enable": "false",
            "sasl.first.user": f"admin:{PASSWORD}",
            "http": provider.broker_http,
            "http.trusted.proxies": "127.0.0.1",
            "http.oidc.issuer": provider.issuer,
            "http.oidc.client.id": "klamm-console",
            "http.oidc.client.secret": PASSWORD,
            "sasl.oauthbearer.jwks.endpoint.url": f"{provider.issuer}/protocol/openid-connect/certs",
            "sasl.oauthbearer.expected.issuer": provider.issuer,
            "sasl.oauthbearer.expected.audience": "kafka",
            "sasl.oauthbearer.sub.claim.name": "preferred_username",
            "sasl.oauthbearer.sub.prefix": "idp/",
            "sasl.oauthbearer.groups.claim.name": "groups",
        }

    def klamm(self, *arguments: str) -> None:
        run(KLAMM, *arguments, "--bootstrap", self.address, "--as", f"admin:{PASSWORD}")

    def browser(self, token: str | None = None) -> Browser:
        return Browser(self.provider.console_url, token)

    def signed_on(self, user: str) -> Browser:
        browser = self.browser()
        page = browser.sign_on(user)
        assert (page.status, page.url) == (200, f"{self.provider.console_url}/#/topics"), page
        return browser

    def client_settings(self, token: str | None = None) -> dict[str, object]:
        """Without a token, librdkafka fetches its own for the service account."""
        common = {"bootstrap.servers": self.address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "log_level": 0}
        if token:
            return common | {"oauth_cb": lambda _: (token, time.time() + 300)}
        oidc = {"method": "oidc", "client.id": "billing-app", "client.secret": PASSWORD, "token.endpoint.url": self.provider.token_url}
        return common | {f"sasl.oauthbearer.{key}": value for key, value in oidc.items()}

    def kafka_topics(self, token: str | None = None) -> list[str] | None:
        """Returns the topics that a new connection may see, or None if its login is refused."""
        errors: list[KafkaError] = []
        listings: list[list[str]] = []
        client = Producer(self.client_settings(token) | {"error_cb": errors.append})

        def is_decided() -> bool:
            client.poll(0)
            try:
                listings.append(sorted(set(client.list_topics(timeout=0.5).topics) & set(TOPICS)))
            except KafkaException:
                return any(error.code() == KafkaError._AUTHENTICATION for error in errors)
            return True

        wait_for("the login is accepted or refused", is_decided)
        return listings[0] if listings else None

    def produce(self, topic: str, value: str) -> None:
        """Writes a record as the service account."""
        producer, errors = Producer(self.client_settings()), []
        producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
        producer.flush(DEADLINE_S)
        assert errors == [None]
