"""Builds klamm with profile-guided optimisation, and prints the binary's path (docs/adr/0072-profile-guided-optimisation.md).

  bench/run pgo
  bench/run pgo --features sql      further options go to `cargo build`

It builds an instrumented broker, trains it, and builds again. It needs Linux, Java, Maven, openssl and
`rustup component add llvm-tools`."""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from hashlib import sha256
from pathlib import Path

from brokers import tools
from brokers.errors import BenchError
from brokers.processes import PROFILE_VARIABLE, run

MIXED = ["mixed", "--gigabytes=0.2", "--rounds=6"]
# The mixed load has no readers, single records, TLS or compression.
ROWS = "light-*,small-librdkafka-*,read-16k-*,librdkafka-zstd-x1,java-lz4-x1"
OTHERS = ["compare-brokers", f"--rows={ROWS}", "--rounds-max=1", "--seconds=3", "--megabytes=150"]
TRAINING = [[*MIXED, "--brokers=1"], [*MIXED, "--brokers=3"], OTHERS]


def build(flag: str, host: str, options: list[str]) -> Path:
    # With --target, the flag leaves build scripts alone. Unlike RUSTFLAGS, --config adds to the clone's flags.
    command = ["cargo", "build", "--locked", "--profile=dist", "--package=klamm", "--bin=klamm", f"--target={host}"]
    command += [f"--target-dir={tools.TARGET / 'pgo'}", f"--config=target.{host}.rustflags={json.dumps([flag])}", *options]
    built = subprocess.run([*command, "--message-format=json-render-diagnostics"], cwd=tools.ROOT, stdout=subprocess.PIPE, text=True)
    if built.returncode:
        raise BenchError("cargo did not build the broker (above)")
    return Path(next(path for line in built.stdout.splitlines() if (path := json.loads(line).get("executable"))))


def train(binary: Path, profdata: Path) -> Path:
    """Returns the merged profile. Its name depends on its contents, so that Cargo compiles again when they change."""
    with tempfile.TemporaryDirectory(prefix="klamm-pgo-") as folder:
        environment = os.environ | {PROFILE_VARIABLE: f"{folder}/%p.profraw"}
        for load in TRAINING:
            command = [str(tools.ROOT / "bench/run"), *load, "--only=klamm", f"--binary={binary}"]
            if subprocess.call(command, env=environment, stdout=sys.stderr):
                raise BenchError(f"the training failed in `bench/run {load[0]}` (above)")
        # Without --sparse, the compiler would optimise all functions that did not run for size, such as SQL's kernels.
        run([profdata, "merge", "--sparse", "-o", f"{folder}/merged", *Path(folder).glob("*.profraw")])
        merged = Path(folder, "merged").read_bytes()
    profile = tools.TARGET / f"pgo/{sha256(merged).hexdigest()[:16]}.profdata"
    profile.write_bytes(merged)
    return profile


def optimised_binary(options: list[str]) -> Path:
    """`options` go to `cargo build`."""
    if "RUSTFLAGS" in os.environ or "CARGO_ENCODED_RUSTFLAGS" in os.environ:
        raise BenchError("RUSTFLAGS would replace the flags of this build; unset it")
    os.chdir(tools.ROOT)  # the clone chooses the toolchain
    host = run(["rustc", "--print=host-tuple"])
    profdata = Path(run(["rustc", "--print=sysroot"]), "lib/rustlib", host, "bin/llvm-profdata")
    if not profdata.exists():
        raise BenchError("llvm-profdata is missing; run `rustup component add llvm-tools`")
    if missing := [program for program in ("javac", "mvn", "openssl") if not shutil.which(program)]:
        raise BenchError(f"the training needs {' and '.join(missing)} on the PATH")
    profile = train(build(f"-Cprofile-generate={tools.TARGET / 'pgo/unused'}", host, options), profdata)
    return build(f"-Cprofile-use={profile}", host, options)


def main() -> int:
    _, options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_known_args()
    try:
        print(optimised_binary(options))
    except (BenchError, OSError) as error:
        print(f"bench/run pgo: {error}", file=sys.stderr)
        return 2
    return 0
