"""Keycloak with the realm `staff`, and one nginx in front of both Keycloak and the console."""

import socket
from contextlib import ExitStack
from typing import Any

from browser import Browser
from klamm_harness import CACHE, DEADLINE_S, PASSWORD, claim_port, spawn, temporary, wait_for_line, wait_until_ready

# Their names alone exceed nginx's buffer for a response's headers, which is 4 KiB on x86-64.
MANY_GROUPS = [f"department-{number:03}-of-the-company-readers" for number in range(150)]
USERS = {"alice": ["staff", "finance"], "bob": [], "carol": ["staff", *MANY_GROUPS], "admin": ["staff"], "unverified": ["staff"]}
KEY_PROVIDER = "org.keycloak.keys.KeyProvider"

# No size of a buffer is set. A single process leaves no workers behind when it is killed.
NGINX = """\
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {{}}
http {{
  access_log off;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
  proxy_set_header Host $http_host;
  proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
  proxy_set_header X-Forwarded-Proto $scheme;
  server {{ listen {console}; location / {{ proxy_pass http://{broker}; }} }}
  server {{ listen {provider}; location / {{ proxy_pass http://{keycloak}; }} }}
}}
"""


def client(name: str, **settings: object) -> dict[str, object]:
    claims = {"claim.name": "groups", "full.path": "false", "id.token.claim": "true"}
    configs = {"oidc-group-membership-mapper": claims, "oidc-audience-mapper": {"included.custom.audience": "kafka"}}
    mappers = [
        {"name": kind, "protocol": "openid-connect", "protocolMapper": kind, "config": config | {"access.token.claim": "true"}}
        for kind, config in configs.items()
    ]
    return {"clientId": name, "secret": PASSWORD, "protocolMappers": mappers, **settings}


def realm(console_url: str) -> dict[str, object]:
    people = [
        {"username": name, "email": f"{name}@example.com", "emailVerified": name != "unverified", "groups": groups}
        | {"firstName": name, "lastName": name, "enabled": True, "credentials": [{"type": "password", "value": PASSWORD}]}
        for name, groups in USERS.items()
    ]
    pkce = {"pkce.code.challenge.method": "S256"}
    return {
        "realm": "staff",
        "enabled": True,
        "groups": [{"name": name} for name in ["staff", "finance", *MANY_GROUPS]],
        "users": people,
        "clients": [
            client("klamm-console", redirectUris=[f"{console_url}/api/v1/session/oidc/callback"], attributes=pkce),
            client("terminal", standardFlowEnabled=False, directAccessGrantsEnabled=True),
            client("billing-app", standardFlowEnabled=False, serviceAccountsEnabled=True),
        ],
    }


class Provider:
    """nginx forwards `console_url` to `broker_http`, where each test starts its own broker."""

    def __init__(self, stack: ExitStack) -> None:
        folder, port = temporary(stack), claim_port(stack)
        console, self.broker_http = (f"127.0.0.1:{claim_port(stack)}" for _ in range(2))
        # Cookies ignore ports, so Keycloak gets a host of its own.
        front = "127.0.0.2", claim_port(stack, "127.0.0.2")
        provider = f"{front[0]}:{front[1]}"
        self.console_url, self.url, self.issuer = f"http://{console}", f"http://{provider}", f"http://{provider}/realms/staff"
        self.token_url = f"{self.issuer}/protocol/openid-connect/token"

        conf, log = folder / "nginx.conf", folder / "nginx.log"
        conf.write_text(NGINX.format(console=console, broker=self.broker_http, provider=provider, keycloak=f"127.0.0.1:{port}"))
        nginx = spawn(stack, ["nginx", "-e", "stderr", "-p", folder, "-c", conf], log)
        wait_until_ready(nginx, log, lambda: is_listening(front))

        flags = ["--optimized", "--cache=local", "--http-enabled=true", "--http-host=127.0.0.1", f"--http-port={port}"]
        flags += [f"--hostname={self.url}", "--proxy-headers=xforwarded"]
        flags += ["--bootstrap-admin-username=root", f"--bootstrap-admin-password={PASSWORD}"]
        log, options = folder / "keycloak.log", f"-XX:TieredStopAtLevel=1 -Djava.io.tmpdir={folder}"
        keycloak = spawn(stack, [CACHE / "keycloak/bin/kc.sh", "start", *flags], log, JAVA_OPTS_APPEND=options)
        # The script passes SIGTERM on to its JVM, which would outlive a SIGKILL.
        stack.callback(keycloak.wait, DEADLINE_S)
        stack.callback(keycloak.terminate)
        wait_for_line(keycloak, log, "Listening on", 4 * DEADLINE_S)
        wait_until_ready(keycloak, log, lambda: Browser(self.url).call("GET", "/realms/master").status == 200)
        self.admin().call("POST", "/admin/realms", realm(self.console_url)).expect(201)

    def grant(self, url: str, **fields: str) -> str:
        return str(Browser(self.url).submit(url, grant_type="password", password=PASSWORD, **fields).expect()["access_token"])

    def admin(self) -> Browser:
        url = f"{self.url}/realms/master/protocol/openid-connect/token"
        return Browser(self.url, self.grant(url, client_id="admin-cli", username="root"))

    def token(self, user: str) -> str:
        """Returns a new access token of a person."""
        return self.grant(self.token_url, client_id="terminal", client_secret=PASSWORD, username=user)

    def rotate_key(self) -> None:
        """Signs with a new key from now on. The previous key stays published, and older ones are deleted."""
        admin, path = self.admin(), "/admin/realms/staff/components"
        keys: list[Any] = admin.call("GET", f"{path}?type={KEY_PROVIDER}").expect()
        *older, previous = sorted((key for key in keys if key["providerId"] == "rsa-generated"), key=priority)
        key = {"name": "rotated", "providerId": "rsa-generated", "providerType": KEY_PROVIDER}
        admin.call("POST", path, key | {"config": {"priority": [str(priority(previous) + 1)]}}).expect(201)
        for each in older:
            admin.call("DELETE", f"{path}/{each['id']}").expect(204)


def priority(key: Any) -> int:
    return int(key["config"]["priority"][0])


def is_listening(address: tuple[str, int]) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(address) == 0
