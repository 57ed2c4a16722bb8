"""The tarball, unpacked into a prefix as docs/start/install.md says."""

import re

import pytest
import tour
from support import ROOT, call


def unpack(tarball, prefix):
    (flags,) = re.findall(r"^sudo tar -xf \S+ (.*) -C /usr/local$", (ROOT / "docs/start/install.md").read_text(), re.MULTILINE)
    call("tar", "-xf", tarball, *flags.split(), "-C", prefix)


@pytest.fixture(scope="module")
def prefix(packages, tmp_path_factory):
    prefix = tmp_path_factory.mktemp("a prefix")
    unpack(packages.tar, prefix)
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


def test_keeps_the_links_and_modes_of_the_prefix(small_packages, tmp_path):
    (tmp_path / "dotfiles").mkdir()
    (tmp_path / "bin").symlink_to("dotfiles")
    (tmp_path / "share").mkdir(mode=0o700)
    unpack(small_packages.tar, tmp_path)
    assert (tmp_path / "bin").is_symlink() and (tmp_path / "dotfiles/klamm").is_file()
    assert (tmp_path / "share").stat().st_mode & 0o777 == 0o700


def test_checksums_cover_every_package(small_packages):
    packages = small_packages
    checked = call("sha256sum", "--check", "SHA256SUMS", cwd=packages.out, LC_ALL="C").splitlines()
    assert sorted(checked) == sorted(f"{path.name}: OK" for path in (packages.tar, packages.deb, packages.wheel, packages.npm))
