"""The wheel, installed by pip into an environment of its own."""

import base64
import hashlib
import platform
import re
import sys
import sysconfig
import zipfile

import pytest
import tour
from support import ROOT, call

USERS_TEST = """
import pathlib, subprocess, sys

def test_round_trip(klamm):
    binary = pathlib.Path(sys.prefix, "bin/klamm").resolve()
    assert pathlib.Path(f"/proc/{klamm.pid}/exe").resolve() == binary
    subprocess.run([binary, "produce", "-b", klamm.bootstrap, "orders"], input=b"tea\\n", check=True)
    assert subprocess.check_output([binary, "consume", "-b", klamm.bootstrap, "orders", "-e"]) == b"tea\\n"
"""


@pytest.fixture(scope="module")
def environment(packages, tmp_path_factory):
    environment = tmp_path_factory.mktemp("venv")
    call(sys.executable, "-m", "venv", "--without-pip", environment)
    call(sys.executable, "-m", "pip", "--python", environment / "bin/python", "install", "--no-index", packages.wheel)
    return environment


def test_runs_the_tour(environment):
    assert "Klamm is ready" in tour.run(environment / "bin")


def test_fixture_starts_the_packaged_binary(environment, tmp_path):
    """The environment is not activated, and gets pytest from the one of this suite."""
    (tmp_path / "test_user.py").write_text(USERS_TEST)
    assert "1 passed" in call(environment / "bin/python", "-m", "pytest", "-q", cwd=tmp_path, PYTHONPATH=sysconfig.get_path("purelib"))


def test_record_has_every_file_and_its_hash(small_packages):
    with zipfile.ZipFile(small_packages.wheel) as wheel:
        *files, record = wheel.namelist()
        rows = [line.split(",") for line in wheel.read(record).decode().splitlines()]
        assert [row[0] for row in rows] == [*files, record]
        for name, digest, size in rows[:-1]:
            data = wheel.read(name)
            assert (base64.urlsafe_b64decode(digest.removeprefix("sha256=") + "="), int(size)) == (hashlib.sha256(data).digest(), len(data))
    source = ROOT / "fixtures/python"
    assert {name for name in files if name.startswith("klamm/")} == {
        str(path.relative_to(source)) for path in source.glob("klamm/**/*") if path.is_file() and path.suffix != ".pyc"
    }


def test_tag_is_the_newest_glibc_of_the_symbols(packages):
    minor = max(map(int, re.findall(r"GLIBC_2\.(\d+)", call("objdump", "-T", packages.binary))))
    assert packages.wheel.name.endswith(f"-py3-none-manylinux_2_{max(minor, 17)}_{platform.machine()}.whl")
