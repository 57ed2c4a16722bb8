"""The klamm binary that is packed. The packages state facts that are read from it, or from a native build of the same commit."""

import re
from dataclasses import dataclass
from pathlib import Path

import mach_o
from common import Failure, output
from targets import LINUX_ARM64, LINUX_X86_64, MACOS_ARM64, Target

# By e_machine of the ELF header.
ELF_TARGETS = {62: LINUX_X86_64, 183: LINUX_ARM64}
# The libraries that every manylinux system has. The packages bring none of their own.
SYSTEM_LIBRARY = re.compile(r"lib(c|m|dl|rt|pthread|util|gcc_s)\.so\.\d|ld-linux[\w-]*\.so\.\d")
# The oldest that Rust's standard library runs on.
GLIBC_MIN = (2, 17)
# Symbol versions without a number, and the release of glibc that introduced each.
GLIBC_MARKERS = {"ABI_DT_RELR": "2.36"}


@dataclass(frozen=True)
class Linkage:
    target: Target
    # The oldest glibc or macOS that runs the binary.
    oldest_system: tuple[int, int]
    libraries: list[str]


@dataclass(frozen=True)
class Binary:
    path: Path
    linkage: Linkage
    release: str
    features: list[str]
    # The line of `klamm --version`.
    description: str
    # The command that runs this binary here, or its native counterpart.
    command: list[str | Path]

    @property
    def version(self) -> str:
        """The packages' version. It is valid for dpkg, pip and npm alike."""
        return f"{self.release}+sql" if "sql" in self.features else self.release


def oldest_glibc(symbol_versions: list[str]) -> tuple[int, int]:
    """The oldest glibc that has all of these versions, such as `2.34` for GLIBC_2.34."""
    needed = [GLIBC_MIN]
    for name in symbol_versions:
        number = re.match(r"(\d+)\.(\d+)", GLIBC_MARKERS.get(name, name))
        if not number:
            raise Failure(f"the binary needs GLIBC_{name}; add the glibc that introduced it to GLIBC_MARKERS in packaging/binary.py")
        needed.append((int(number[1]), int(number[2])))
    return max(needed)


def read_linkage(path: Path) -> Linkage:
    with path.open("rb") as file:
        header = file.read(20)
    if header.startswith(mach_o.ARM64_MAGIC):
        return Linkage(MACOS_ARM64, *mach_o.requirements(path))
    target = ELF_TARGETS.get(int.from_bytes(header[18:], "little"))
    if not header.startswith(b"\x7fELF\x02\x01") or not target:
        raise Failure(f"{path} is not a Linux executable for x86-64 or AArch64, nor a macOS one for arm64")
    dynamic = output("env", "LC_ALL=C", "readelf", "--wide", "--dynamic", "--version-info", path)
    libraries = re.findall(r"\(NEEDED\).*\[(.*)\]", dynamic)
    if "libc.so.6" not in libraries:
        raise Failure(f"{path} is not linked with glibc's shared library; static binaries and musl are not packed")
    if foreign := [name for name in libraries if not SYSTEM_LIBRARY.fullmatch(name)]:
        raise Failure(f"{path} needs {', '.join(foreign)}, which other machines may lack; link that statically")
    return Linkage(target, oldest_glibc(re.findall(r"Name: GLIBC_(\S+)", dynamic)), libraries)


def launcher(target: Target) -> list[str]:
    words = target.launcher()
    if words is None:
        remedy = "install qemu-user" if target.is_linux else "run this on a Mac"
        raise Failure(f"this machine can't run a binary for {target.triple}; {remedy}, or pass --native-binary")
    return words


def inspect(path: Path, target: Target | None, native: Path | None) -> Binary:
    """The binary must be for `target`, if that is given. `native` runs in its place."""
    linkage = read_linkage(path)
    if target and target != linkage.target:
        raise Failure(f"--target: {path} is for {linkage.target.triple}, and not for {target.triple}")
    command: list[str | Path] = [native] if native else [*launcher(linkage.target), path]
    line = output(*command, "--version").strip()
    found = re.fullmatch(r"klamm (\d+\.\d+\.\d+) \(.*features: ([^;)]*).*\)", line)
    if not found:
        raise Failure(f"{command[-1]} --version printed {line!r}, and not `klamm X.Y.Z (commit: …; features: …)`")
    if native:
        commit = re.search(r"commit: ([^;]+)", line)
        if not commit or commit[1].encode() not in path.read_bytes():
            raise Failure(f"{path} was not built from the commit of {native}, which is {line}")
    features = [name for name in re.findall(r"[\w-]+", found[2]) if name != "none"]
    return Binary(path, linkage, found[1], features, line, command)
