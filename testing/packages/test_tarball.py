"""The tarball, unpacked into a prefix as docs/install.md says."""

import pytest
import tour
from support import call


@pytest.fixture(scope="module")
def prefix(packages, tmp_path_factory):
    prefix = tmp_path_factory.mktemp("a prefix")
    call("tar", "-xf", packages.tar, "--strip-components=1", "--no-overwrite-dir", "-C", prefix)
    return prefix


def test_runs_the_tour(prefix):
    assert "Klamm is ready" in tour.run(prefix / "bin")


def test_has_pages_and_completions(prefix):
    assert ".TH klamm-topic-create 1" in (prefix / "share/man/man1/klamm-topic-create.1").read_text()
    assert (prefix / "share/zsh/site-functions/_klamm").read_text().startswith("#compdef klamm")
    assert "complete -c klamm" in (prefix / "share/fish/vendor_completions.d/klamm.fish").read_text()
    complete = 'source "$0"; COMP_WORDS=(klamm topic cr) COMP_CWORD=2; _klamm klamm cr topic; echo "${COMPREPLY[*]}"'
    assert call("bash", "-c", complete, prefix / "share/bash-completion/completions/klamm") == "create\n"


def test_carries_the_licences_of_what_is_linked(prefix):
    assert "Apache License" in (prefix / "share/doc/klamm/LICENSE").read_text()
    notices = (prefix / "share/doc/klamm/THIRD-PARTY-NOTICES").read_text()
    assert "\ntokio 1." in notices and "Tokio Contributors" in notices
    assert "Jason Evans" in notices, "jemalloc, a C library within a crate"
    assert "\nproptest " not in notices, "only tests use it"


def test_checksums_cover_every_package(packages):
    checked = call("sha256sum", "--check", "SHA256SUMS", cwd=packages.out, LC_ALL="C").splitlines()
    assert sorted(checked) == sorted(f"{path.name}: OK" for path in (packages.tar, packages.deb, packages.wheel, packages.npm))
