"""The klamm binary that is packed. Every fact that a package states about it is read from the binary itself."""

import re
from dataclasses import dataclass
from pathlib import Path

from common import Failure, output


@dataclass(frozen=True)
class Architecture:
    """One processor, as each package format names it."""

    linux: str
    debian: str
    node: str


# By e_machine of the ELF header.
ARCHITECTURES = {62: Architecture("x86_64", "amd64", "x64"), 183: Architecture("aarch64", "arm64", "arm64")}
# The libraries that every manylinux system has. The packages bring none of their own.
SYSTEM_LIBRARY = re.compile(r"lib(c|m|dl|rt|pthread|util|gcc_s)\.so\.\d|ld-linux[\w-]*\.so\.\d")
# The oldest that Rust's standard library runs on.
GLIBC_MIN = (2, 17)
# Symbol versions without a number, and the release of glibc that introduced each.
GLIBC_MARKERS = {"ABI_DT_RELR": "2.36"}


@dataclass(frozen=True)
class Linkage:
    architecture: Architecture
    glibc: tuple[int, int]
    libraries: list[str]


@dataclass(frozen=True)
class Binary:
    path: Path
    linkage: Linkage
    release: str
    features: list[str]
    # The line of `klamm --version`.
    description: str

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
    architecture = ARCHITECTURES.get(int.from_bytes(header[18:], "little"))
    if not header.startswith(b"\x7fELF\x02\x01") or not architecture:
        raise Failure(f"{path} is not a Linux executable for x86-64 or AArch64")
    dynamic = output("env", "LC_ALL=C", "readelf", "--wide", "--dynamic", "--version-info", path)
    libraries = re.findall(r"\(NEEDED\).*\[(.*)\]", dynamic)
    if "libc.so.6" not in libraries:
        raise Failure(f"{path} is not linked with glibc's shared library; static binaries and musl are not packed")
    if foreign := [name for name in libraries if not SYSTEM_LIBRARY.fullmatch(name)]:
        raise Failure(f"{path} needs {', '.join(foreign)}, which other machines may lack; link that statically")
    return Linkage(architecture, oldest_glibc(re.findall(r"Name: GLIBC_(\S+)", dynamic)), libraries)


def inspect(path: Path) -> Binary:
    linkage = read_linkage(path)
    line = output(path, "--version").strip()
    found = re.fullmatch(r"klamm (\d+\.\d+\.\d+) \(.*features: ([^;)]*).*\)", line)
    if not found:
        raise Failure(f"{path} --version printed {line!r}, and not `klamm X.Y.Z (commit: …; features: …)`")
    features = [name for name in re.findall(r"[\w-]+", found[2]) if name != "none"]
    return Binary(path, linkage, found[1], features, line)
