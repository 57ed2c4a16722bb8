"""`cargo package` of the product's crates. packaging/check-source --crates also compiles them."""

import json
import posixpath
import re
import tarfile
import tomllib

import pytest
from support import ROOT, call

REFERENCE = re.compile(r'(?:include(?:_str|_bytes)?!\(\s*|#\[path = )"([^"]+)"')
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]


@pytest.fixture(scope="module")
def crates(tmp_path_factory):
    """The files of each package, by its name."""
    target = tmp_path_factory.mktemp("target")
    call("cargo", "package", "--no-verify", "--allow-dirty", "--offline", f"--target-dir={target}", "--workspace", cwd=ROOT)
    crates = {}
    for path in target.glob("package/*.crate"):
        with tarfile.open(path) as archive:
            files = {member.name.partition("/")[2]: archive.extractfile(member).read() for member in archive}
        crates[path.name.removesuffix(f"-{VERSION}.crate")] = files
    return crates


def test_packages_every_crate_of_the_product(crates):
    assert set(crates) > {tomllib.loads(path.read_text())["package"]["name"] for path in ROOT.glob("crates/**/Cargo.toml")}


def test_packages_have_all_sources(crates):
    for manifest in ROOT.glob("crates/**/Cargo.toml"):
        crate = manifest.parent
        sources = {str(path.relative_to(crate)) for pattern in ("src/**/*.rs", "build.rs") for path in crate.glob(pattern)}
        assert sources - set(crates[tomllib.loads(manifest.read_text())["package"]["name"]]) == set(), manifest


def test_packages_have_the_files_that_their_code_includes(crates):
    included = []
    for crate, files in crates.items():
        for name, data in files.items():
            if re.fullmatch(r"build\.rs|src/.*\.rs", name) and not re.search(r"/tests(/|\.rs)", name):
                # An item of tests ends with its line, or with a brace at the start of a line.
                code = re.sub(r"(?m)^#\[cfg\(test\)\]\n(?:#.*\n)*(?:.*;$|(?s:.*?)^\})", "", data.decode())
                included += [(crate, posixpath.normpath(posixpath.join(name, "..", path))) for path in REFERENCE.findall(code)]
    assert ("klamm-http", "assets/index.html") in included
    assert [(crate, path) for crate, path in included if path not in crates[crate]] == []


def test_fixtures_have_the_workspaces_version():
    assert tomllib.loads((ROOT / "fixtures/python/pyproject.toml").read_text())["project"]["version"] == VERSION
    assert json.loads((ROOT / "fixtures/node/package.json").read_text())["version"] == VERSION
