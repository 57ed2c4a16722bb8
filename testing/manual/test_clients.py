"""The programs of docs/start/clients.md write and read a record, without a login and with TLS and SCRAM. Spring's is left out."""

import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from klamm_harness import CACHE, ENVIRONMENT, KLAMM, Launcher, run

PAGE = Path(__file__).parents[2] / "docs/start/clients.md"
GO_MODULE = Path(__file__).parents[1] / "conformance/clients/go"
LOGIN_MARKER = re.compile("(//|#) TLS and login go here")


def blocks(heading):
    """The fenced blocks of the section, in their order."""
    section = PAGE.read_text().split(f"# {heading}")[1].split("\n## ")[0]
    return re.findall(r"^```\w+\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)


def start_broker(start, folder, is_secured):
    """A broker with the topic, and with the user and the ACLs of the page if it is secured."""
    configs, certs = ["group.initial.rebalance.delay.ms=0"], folder / "klamm-certs"
    if not is_secured:
        broker = start(*configs)
        broker.klamm("topic", "create", "greetings")
        return broker
    run(KLAMM, "cert", "dev", "--out", certs)
    configs += [f"ssl.certificate.location={certs}/broker.pem", f"ssl.key.location={certs}/broker.key"]
    broker = start(*configs, "listen=SASL_SSL://{address}", "sasl.first.user=admin:secret", login="admin:secret")
    for line in blocks("Connect from")[1].splitlines():
        words = shlex.split(line)
        arguments, password = words[words.index("klamm") + 1 :], words[1] if words[0] == "echo" else ""
        broker.klamm("--tls-ca", str(certs / "ca.pem"), *arguments, lines=password)
    return broker


def write_program(language, folder, program, login):
    """Writes the files, and returns the command that runs them. `login` is empty for a plain broker."""
    if language == "Go":
        for name in ["go.mod", "go.sum"]:
            shutil.copy(GO_MODULE / name, folder)
        (folder / "main.go").write_text(program)
        (folder / "login.go").write_text(login or "package main")
        return ["go", "run", "-mod=readonly", "-buildvcs=false", "."]
    if language == "Java":
        command = ["java", "-XX:TieredStopAtLevel=1", "-cp", (CACHE / "java/dependencies").read_text().strip(), "Hello.java"]
    elif language == "Node":
        (folder / "node_modules").symlink_to(CACHE / "node/node_modules")
        command = ["node", "hello.mjs"]
    else:
        command = [sys.executable, "hello.py"]
    (folder / command[-1]).write_text(LOGIN_MARKER.sub(lambda _: login, program))
    return command


@pytest.mark.parametrize("is_secured", [False, True], ids=["plain", "secured"])
@pytest.mark.parametrize("language", ["Java", "Python", "Go", "Node"])
def test_program_reads_its_record(tmp_path, language, is_secured):
    program, login = blocks(language)
    with Launcher(tmp_path) as start:
        broker = start_broker(start, tmp_path, is_secured)
        assert "localhost:9092" in program
        command = write_program(language, tmp_path, program.replace("localhost:9092", broker.address), login if is_secured else "")
        done = subprocess.run(command, cwd=tmp_path, env=ENVIRONMENT, capture_output=True, text=True, timeout=240, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        assert f"hello from {language}" in done.stdout.splitlines(), done.stdout + done.stderr
