"""The inputs of an image's build: the stages of both Dockerfiles, and a checkout with Git's settings for Windows."""

import re
import subprocess

import pytest
from dockerfile import stages
from image import CHECKOUT

FILES = {"klamm": CHECKOUT / "deploy/Dockerfile", "klamm-operator": CHECKOUT / "deploy/operator/Dockerfile"}


@pytest.mark.parametrize("program", FILES)
@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_prebuilt_binary_needs_no_compiler(program, architecture):
    needed = stages(FILES[program], BINARY="prebuilt", TARGETARCH=architecture)
    assert not [stage for stage in needed.values() if stage.base.startswith("rust")]
    assert needed["prebuilt"].instructions == [("COPY", f"--chmod=755 prebuilt/{architecture}/{program} /usr/local/bin/")]
    assert "prebuilt" not in (CHECKOUT / ".dockerignore").read_text()


def test_each_build_caches_downloads_and_compiled_dependencies_separately():
    ids = []
    for file in FILES.values():
        for architecture in ("amd64", "arm64"):
            needed = stages(file, TARGETARCH=architecture)
            assert "prebuilt" not in needed
            last = dict(needed["build"].instructions)
            caches = dict(re.findall(r"--mount=type=cache,id=(\S+),target=(\S+),sharing=locked", last["RUN"]))
            assert re.search("cargo build|bench/run pgo", last["RUN"])
            assert set(caches.values()) == {"/usr/local/cargo/registry", f"{last['WORKDIR']}/target"}
            ids += caches
    assert len(set(ids)) == len(ids)


def test_image_installs_the_library_for_kerberos(klamm):
    assert "libgssapi-krb5-2" in klamm.packages


def git(*arguments, stdin=""):
    return subprocess.check_output(["git", "-c", "core.autocrlf=true", *arguments], cwd=CHECKOUT, input=stdin, text=True)


def test_windows_checkout_changes_no_byte(tmp_path):
    hashes = {entry.split("\t")[1]: entry.split()[1] for entry in git("ls-files", "--stage", "-z").split("\0")[:-1]}
    git("-c", "core.symlinks=false", "checkout-index", "--all", f"--prefix={tmp_path}/")
    written = git("hash-object", "--no-filters", "--stdin-paths", stdin="".join(f"{tmp_path / path}\n" for path in hashes)).split()
    assert not [path for path, found in zip(hashes, written, strict=True) if found != hashes[path]][:5]
    assert b"\r" not in (tmp_path / "deploy/entry").read_bytes()


@pytest.mark.parametrize(("path", "stored"), [("deploy/new", "a\n"), ("testing/fuzz/kept/a/new", "a\r\n"), ("testing/new.csv", "a\r\n")])
def test_only_test_data_is_committed_with_crlf(path, stored):
    assert git("hash-object", "--stdin", f"--path={path}", stdin="a\r\n") == git("hash-object", "--stdin", "--no-filters", stdin=stored)
