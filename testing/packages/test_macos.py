"""The packages for macOS, and the choice between packages for several systems. A Mach-O header stands in for the binary."""

import json
import os
import shutil
import struct
import sys

import pytest
from support import BUILD, ROOT, attempt, call, script

MACOS = "aarch64-apple-darwin"


def mach_o(oldest=(11, 0), library=b"/usr/lib/libSystem.B.dylib", is_signed=True, commit=b"01234567"):
    commands = [struct.pack("<6I", 0x32, 24, 1, oldest[0] << 16 | oldest[1] << 8, 0, 0), struct.pack("<3I12x64s", 0x0C, 88, 24, library)]
    commands += [struct.pack("<2I8x", 0x1D, 16)] * is_signed
    body = b"".join(commands)
    return struct.pack("<6I8x", 0xFEEDFACF, 0x0100000C, 0, 2, len(commands), len(body)) + body + commit


@pytest.fixture(scope="module")
def out(small_packages, tmp_path_factory):
    """Has the packages for macOS and for this machine. A script stands in for `cargo build`."""
    folder = tmp_path_factory.mktemp("macos")
    (folder / "klamm").write_bytes(mach_o())
    message = json.dumps({"executable": str(folder / "klamm")})
    real = f'exec "{shutil.which("cargo")}" "$@"'
    script(folder / "bin/cargo", f"""case "$*" in build*--target={MACOS}*) echo '{message}';; build*) exit 1;; *) {real};; esac""")
    out = shutil.copytree(small_packages.out, folder / "out")
    path = f"{folder}/bin:{os.environ['PATH']}"
    printed = call(BUILD, "--target", MACOS, "--native-binary", small_packages.binary, "--out", out, PATH=path)
    endings = ["darwin-arm64.tar.gz", "py3-none-macosx_11_0_arm64.whl", "npm-darwin-arm64.tgz"]
    assert printed.splitlines() == [f"{out}/klamm-7.8.9-{ending}" for ending in endings]
    return out


def test_tarball_has_the_notices_for_macos_and_no_unit(out):
    tarball = out / "klamm-7.8.9-darwin-arm64.tar.gz"
    assert "klamm.service" not in call("tar", "-tf", tarball)
    notices = call("tar", "-xOf", tarball, "--wildcards", "*/THIRD-PARTY-NOTICES")
    assert "\nsysinfo " in notices and "\nlinux-raw-sys " not in notices


@pytest.mark.parametrize("is_mac", [True, False])
def test_pip_picks_the_wheel(out, small_packages, tmp_path, is_mac):
    system = ["--platform=macosx_14_0_arm64", "--only-binary=:all:"] * is_mac
    call(sys.executable, "-m", "pip", "install", "--no-index", "--find-links", out, "--target", tmp_path, *system, "klamm")
    assert (tmp_path / "bin/klamm").read_bytes() == (mach_o() if is_mac else small_packages.binary.read_bytes())


@pytest.mark.parametrize("is_mac", [True, False])
def test_node_fixture_picks_the_optional_dependency(out, small_packages, tmp_path, is_mac):
    npm = ["npm", "--offline", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", f"--cache={tmp_path / 'cache'}"]
    fixture = call(*npm, "pack", ROOT / "fixtures/node", cwd=tmp_path).strip()
    optional = {f"klamm-{path.stem.partition('-npm-')[2]}": f"file:{path}" for path in out.glob("*.tgz")}
    (tmp_path / "package.json").write_text(json.dumps({"devDependencies": {"klamm": f"file:{fixture}"}, "optionalDependencies": optional}))
    call(*npm, "install", *["--os=darwin", "--cpu=arm64"] * is_mac, cwd=tmp_path)
    assert len(list(tmp_path.glob("node_modules/klamm-*"))) == 1

    as_mac = 'Object.defineProperties(process, {platform: {value: "darwin"}, arch: {value: "arm64"}});' * is_mac
    found = tmp_path / call("node", "-p", f'{as_mac} require("./node_modules/klamm/process.cjs").findBinary()', cwd=tmp_path).strip()
    assert found.read_bytes() == (mach_o() if is_mac else small_packages.binary.read_bytes())
    assert os.access(found, os.X_OK)


def test_wheel_rounds_a_minor_version_up(small_packages, tmp_path):
    (tmp_path / "klamm").write_bytes(mach_o(oldest=(12, 3)))
    printed = call(BUILD, "wheel", "--binary=klamm", "--native-binary", small_packages.binary, "--out=.", cwd=tmp_path)
    assert printed.endswith("-macosx_13_0_arm64.whl\n")


REFUSALS = {
    "no Debian package": (mach_o(), "deb"),
    f"is for {MACOS}, and not": (mach_o(), "--target=aarch64-unknown-linux-gnu"),
    "not built from the commit": (mach_o(commit=b"76543210"), "tar"),
    "has no signature": (mach_o(is_signed=False), "tar"),
    "needs /opt/homebrew": (mach_o(library=b"/opt/homebrew/lib/liblzma.5.dylib"), "tar"),
    "is damaged": (mach_o()[:70], "tar"),
}


@pytest.mark.parametrize("complaint", REFUSALS)
def test_refuses(small_packages, tmp_path, complaint):
    binary, argument = REFUSALS[complaint]
    (tmp_path / "klamm").write_bytes(binary)
    done = attempt(BUILD, argument, "--binary=klamm", "--native-binary", small_packages.binary, "--out=out", cwd=tmp_path)
    assert done.returncode == 1 and complaint in done.stderr and not list(tmp_path.glob("out/*"))


def test_refuses_before_compiling_a_binary_that_cannot_run(tmp_path):
    assert "run this on a Mac, or pass --native-binary" in attempt(BUILD, "--target", MACOS, "--out", tmp_path).stderr
