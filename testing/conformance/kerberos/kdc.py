"""An MIT KDC on loopback. Its configuration, caches and keytabs are in one folder, and nothing is looked up in DNS."""

import itertools
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from klamm_harness import CACHE, DEADLINE_S, ENVIRONMENT, PASSWORD, claim_port, spawn, wait_for_line

REALM = "KLAMM.TEST"


class Kdc:
    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.stack, self.folder, self.numbers = stack, folder, itertools.count()
        # A claim occupies the UDP port, so the KDC takes the free one 1000 above.
        address = f"127.0.0.1:{claim_port(stack) + 1000}"
        self.conf = folder / "krb5.conf"
        self.conf.write_text(f"""\
[libdefaults]
default_realm = {REALM}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_uri_lookup = false
dns_canonicalize_hostname = false
rdns = false
qualify_shortname = ""
udp_preference_limit = 1
[realms]
{REALM} = {{
  kdc = {address}
  kdc_listen = {address}
  kdc_tcp_listen = {address}
  database_name = {folder}/principals
  key_stash_file = {folder}/stash
  max_life = 10h
}}
[logging]
default = STDERR
""")
        self.variables = {
            "KRB5_CONFIG": str(self.conf),
            "KRB5_KDC_PROFILE": str(self.conf),
            "KRB5CCNAME": str(folder / "no-cache"),
            "KRB5_CLIENT_KTNAME": str(folder / "no-keytab"),
            "KRB5RCACHEDIR": str(folder),
            "PATH": f"{ENVIRONMENT['PATH']}:/usr/sbin:{CACHE}/bin",
        }
        self.java_variables = {"KLAMM_CACHE": str(CACHE), "KAFKA_OPTS": f"-Djava.security.krb5.conf={self.conf}"}
        self.check("kdb5_util", "create", "-s", "-P", PASSWORD)
        self.start()

    def run(self, *command: str | Path, stdin: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        environment = ENVIRONMENT | self.variables | variables
        return subprocess.run(command, cwd=self.folder, env=environment, input=stdin, capture_output=True, text=True, timeout=DEADLINE_S)

    def check(self, *command: str | Path, stdin: str = "", **variables: str) -> str:
        done = self.run(*command, stdin=stdin, **variables)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def new_path(self, suffix: str) -> Path:
        return self.folder / f"{next(self.numbers)}.{suffix}"

    def start(self, **variables: str) -> None:
        self.log = self.new_path("kdc")
        self.process = spawn(self.stack, ["krb5kdc", "-n"], self.log, **self.variables, **variables)
        wait_for_line(self.process, self.log, "commencing operation")

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    @contextmanager
    def stopped(self) -> Iterator[None]:
        self.stop()
        try:
            yield
        finally:
            self.stop()
            self.start()

    @contextmanager
    def shifted(self, offset: str) -> Iterator[None]:
        """Shifts the KDC's clock. A client adopts that time with its ticket."""
        with self.stopped():
            self.start(LD_PRELOAD=str(next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))), FAKETIME=offset)
            yield

    def keytab(self, principal: str, *options: str) -> Path:
        """Returns a principal's keytab. The first call creates the principal, with these options of kadmin."""
        path = self.folder / f"{principal.replace('/', '_')}.keytab"
        if not path.exists():
            self.check("kadmin.local", "addprinc", "-randkey", *options, principal)
            self.rotate(principal, path)
        return path

    def rotate(self, principal: str, keytab: Path) -> None:
        self.check("kadmin.local", "ktadd", "-k", keytab, principal)

    def kinit(self, principal: str) -> str:
        """Returns a new ticket cache."""
        cache = str(self.new_path("cache"))
        self.check("kinit", "-k", "-t", self.keytab(principal), "-c", cache, principal)
        return cache

    def jaas(self, principal: str) -> str:
        options = f'useKeyTab=true storeKey=true keyTab="{self.keytab(principal)}" principal="{principal}@{REALM}"'
        return f"com.sun.security.auth.module.Krb5LoginModule required {options};"

    def client_file(self, principal: str) -> str:
        """Returns a client.properties file. It relies on Kafka's default mechanism."""
        path = self.new_path("properties")
        path.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\nsasl.jaas.config={self.jaas(principal)}\n")
        return str(path)
