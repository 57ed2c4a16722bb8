"""packaging/build itself, and the check of the tour. A small C program stands in for klamm, and a script for `cargo build`."""

import json
import os
import shutil

import pytest
import tour
from binary import oldest_glibc
from common import Failure
from support import BUILD, VERSION, attempt, call, script, stand_in


def refusal(directory, *arguments, **variables):
    done = attempt(BUILD, "--out=out", *arguments, cwd=directory, **variables)
    assert done.returncode == 1 and done.stderr.startswith("packaging/build: "), done.stderr
    assert list(directory.glob("out/*")) == []
    return done.stderr


def test_builds_the_dist_profile_with_sql_on_request(tmp_path):
    binary = stand_in(tmp_path, VERSION.replace("grpc", "grpc, sql"))
    (tmp_path / "messages").write_text('{"executable": null}\n' + json.dumps({"executable": str(binary)}) + '\n{"success": true}\n')
    real = f'exec "{shutil.which("cargo")}" "$@"'
    script(tmp_path / "bin/cargo", f'[ "$1" = build ] || {real}\ncd "{tmp_path}"; echo "$@" > arguments; cat messages')

    printed = call(BUILD, "tar", "--sql", "deb", "--no-training", "--out=out", cwd=tmp_path, PATH=f"{tmp_path}/bin:{os.environ['PATH']}")

    assert {"--profile=dist", "--locked", "--package=klamm", "--features=sql"} <= set((tmp_path / "arguments").read_text().split())
    tarball, deb = (tmp_path / line for line in printed.splitlines())
    assert call("dpkg-deb", "--field", deb, "Version") == "7.8.9+sql\n"
    assert "\ndatafusion " in call("tar", "-xOf", tarball, "--wildcards", "*/THIRD-PARTY-NOTICES")


def test_builds_an_instrumented_binary_first_by_default(tmp_path):
    script(tmp_path / "bin/cargo", f'echo "$@" > "{tmp_path}/arguments"; exit 1')
    script(tmp_path / "bin/rustc", f'[ "$1" = --print=sysroot ] && echo "{tmp_path}" || echo host')
    for program in ("lib/rustlib/host/bin/llvm-profdata", "bin/javac", "bin/mvn"):
        script(tmp_path / program, "")

    done = attempt(BUILD, "--sql", "--out=out", cwd=tmp_path, PATH=f"{tmp_path}/bin:{os.environ['PATH']}")

    assert done.returncode == 1 and list(tmp_path.glob("out/*")) == []
    assert all(word in (tmp_path / "arguments").read_text() for word in ("--profile=dist", "-Cprofile-generate", "--features=sql"))


def test_one_binary_gives_the_same_packages(small_packages, tmp_path):
    other_umask = ["sh", "-c", 'umask 077; exec "$@"', "sh"]
    call(*other_umask, BUILD, "--binary", small_packages.binary, "--out", tmp_path, SOURCE_DATE_EPOCH="1", TZ="EST5")
    first, second = ((out / "SHA256SUMS").read_text().splitlines() for out in (small_packages.out, tmp_path))
    assert len(first) == 4 and first == second


def test_refuses_bad_arguments(tmp_path):
    binary = stand_in(tmp_path)
    assert "there is no format rpm" in refusal(tmp_path, "--binary", binary, "rpm")
    assert "without the feature sql" in refusal(tmp_path, "--binary", binary, "--sql")
    assert "SOURCE_DATE_EPOCH is 'today'" in refusal(tmp_path, "--binary", binary, SOURCE_DATE_EPOCH="today")
    assert "No such file" in refusal(tmp_path, "--binary=absent")
    assert "not a Linux executable" in refusal(tmp_path, "--binary=main.c")
    assert "printed 'kafka 4.4'" in refusal(tmp_path, "--binary", stand_in(tmp_path, "kafka 4.4"))


def test_refuses_a_library_that_manylinux_lacks(tmp_path):
    call("cc", "-shared", "-x", "c", "/dev/null", "-o", tmp_path / "libextra.so")
    binary = stand_in(tmp_path, VERSION, "-L.", "-Wl,--no-as-needed", "-lextra")
    assert "needs libextra.so" in refusal(tmp_path, "--binary", binary)


def test_glibc_versions_compare_as_numbers():
    assert oldest_glibc(["2.2.5", "2.34", "2.9"]) == (2, 34)
    assert oldest_glibc(["2.2.5"]) == (2, 17)
    assert oldest_glibc(["2.34", "ABI_DT_RELR"]) == (2, 36)
    with pytest.raises(Failure, match="GLIBC_PRIVATE"):
        oldest_glibc(["2.34", "PRIVATE"])


@pytest.mark.parametrize(
    ("consume", "timeout_s", "complaint"),
    [("exit 1", 300, "failed: klamm consume"), ("seq 3", 300, "did not show 100000 records"), ("sleep 600", 0.2, "did not end")],
)
def test_tour_can_fail(tmp_path, consume, timeout_s, complaint):
    """This klamm keeps no records. Its broker is ready once it has set its handler."""
    broker = "trap 'exit 0' TERM; : > ready-$$; while :; do sleep 0.05; done"
    commands = f"'') {broker};; topic) rm ready-*;; produce) cat > /dev/null;; consume) {consume};;"
    script(tmp_path / "klamm", f'case "$1" in {commands} esac')
    with pytest.raises(Failure, match=complaint):
        tour.run(tmp_path, timeout_s=timeout_s)
