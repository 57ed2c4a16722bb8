"""The packages for arm64, and their binary under qemu."""

import filecmp
import json
import os

import klamm
import pytest
import tour
from common import ROOT, output
from emulation import ARM64, NATIVE, emulated
from klamm_harness import CACHE, run


@pytest.fixture(scope="module")
def out(tmp_path_factory):
    out = tmp_path_factory.mktemp("packages")
    run("aarch64-linux-gnu-strip", "-o", out / "klamm", ARM64)
    output(ROOT / "packaging/build", "--target=aarch64-unknown-linux-gnu", "--binary", out / "klamm", "--compression=0", "--out", out)
    return out


def test_tarball_runs_the_tour(out, tmp_path):
    (tarball,) = out.glob("*-linux-aarch64.tar.gz")
    run("tar", "-xf", tarball, "--strip-components=1", "-C", tmp_path)
    assert (tmp_path / "share/man/man1/klamm-topic.1").is_file()
    assert "Klamm is ready" in tour.run(emulated(tmp_path, tmp_path / "bin/klamm").parent, timeout_s=600)


def test_wheel_installs_only_for_arm64(out, tmp_path):
    install = [CACHE / "python/bin/pip", "install", "--no-index", "--find-links", out, "--target", tmp_path, "klamm"]
    with pytest.raises(RuntimeError, match="No matching distribution"):
        run(*install)
    run(*install, "--only-binary=:all:", *(f"--platform=manylinux_2_{minor}_aarch64" for minor in range(17, 50)))
    assert filecmp.cmp(tmp_path / "bin/klamm", out / "klamm")


def test_npm_and_debian_packages_name_arm64(out):
    (npm,), (deb,) = out.glob("*-npm-linux-arm64.tgz"), out.glob("*_arm64.deb")
    manifest = json.loads(run("tar", "-xOf", npm, "package/package.json"))
    assert [manifest[key] for key in ("os", "cpu", "libc")] == [["linux"], ["arm64"], ["glibc"]]
    assert run("dpkg-deb", "--field", deb, "Architecture") == "arm64\n"


@pytest.mark.parametrize("page_kib", [16, 64])
def test_fixture_starts_with_large_pages(tmp_path, monkeypatch, page_kib):
    """jemalloc aborts if the kernel's pages are larger than those that it was built for."""
    # The broker would inherit the test runner's variables, and reject them as unknown settings.
    for name in [name for name in os.environ if name.startswith("KLAMM_")]:
        monkeypatch.delenv(name)
    with klamm.Cluster(binary=str(emulated(tmp_path, page_bytes=page_kib << 10)), topics=["orders"], timeout_s=300) as cluster:
        assert "orders" in run(NATIVE, "topic", "list", "-b", cluster.bootstrap)
