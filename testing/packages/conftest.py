"""The packages under test. Each set is built once."""

import os
from types import SimpleNamespace

import pytest
from support import BUILD, call, stand_in


def build(binary, *flags, **variables):
    out = binary.parent / "out"
    printed = call(BUILD, "--binary", binary.name, "--out", out, *flags, cwd=binary.parent, **variables)
    tar, deb, wheel, npm = (out / line for line in printed.splitlines())
    return SimpleNamespace(binary=binary, out=out, tar=tar, deb=deb, wheel=wheel, npm=npm)


@pytest.fixture(scope="session")
def packages(tmp_path_factory):
    """Of the binary that KLAMM_BIN names. It is large, so each package is installed only once."""
    binary = tmp_path_factory.mktemp("packages") / "klamm"
    call("strip", "-o", binary, os.environ["KLAMM_BIN"])
    return build(binary, "--compression=0")


@pytest.fixture(scope="session")
def small_packages(tmp_path_factory):
    """Of a stand-in, and compressed as usual. For tests that run no broker."""
    return build(stand_in(tmp_path_factory.mktemp("small")), SOURCE_DATE_EPOCH="1")
