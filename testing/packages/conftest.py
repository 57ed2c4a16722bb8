"""The packages under test. They are built once, from the binary that KLAMM_BIN names."""

import os
from types import SimpleNamespace

import pytest
from support import ROOT, call


@pytest.fixture(scope="session")
def packages(tmp_path_factory):
    directory = tmp_path_factory.mktemp("packages")
    binary, out = directory / "klamm", directory / "out"
    call("strip", "-o", binary, os.environ["KLAMM_BIN"])
    printed = call(ROOT / "packaging/build", "--binary", "klamm", "--compression=0", "--out", out, cwd=directory)
    tar, deb, wheel, npm = (out / line for line in printed.splitlines())
    return SimpleNamespace(binary=binary, out=out, tar=tar, deb=deb, wheel=wheel, npm=npm)
