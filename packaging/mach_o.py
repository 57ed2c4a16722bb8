"""Reads the load commands of a macOS executable. It needs none of Apple's tools, so it also works on Linux."""

import struct
from collections.abc import Iterator
from pathlib import Path

from common import Failure

# MH_MAGIC_64 and CPU_TYPE_ARM64.
ARM64_MAGIC = struct.pack("<II", 0xFEEDFACF, 0x0100000C)
HEADER_BYTES = 32
LC_LOAD_DYLIB, LC_CODE_SIGNATURE, LC_BUILD_VERSION = 0x0C, 0x1D, 0x32
PLATFORM_MACOS = 1
SYSTEM_DIRECTORIES = ("/usr/lib/", "/System/Library/")


def load_commands(data: bytes) -> Iterator[tuple[int, bytes]]:
    position = HEADER_BYTES
    for _ in range(struct.unpack_from("<I", data, 16)[0]):
        kind, size = struct.unpack_from("<II", data, position)
        if not 8 <= size <= len(data) - position:
            raise struct.error(f"a load command has {size} bytes")
        yield kind, data[position : position + size]
        position += size


def requirements(path: Path) -> tuple[tuple[int, int], list[str]]:
    """The oldest macOS that runs the executable, and its libraries. Fails unless every Mac with that version can run it."""
    oldest, libraries, is_signed = None, [], False
    try:
        for kind, command in load_commands(path.read_bytes()):
            if kind == LC_BUILD_VERSION:
                system, _patch, minor, major = struct.unpack_from("<IBBH", command, 8)
                oldest = (major, minor) if system == PLATFORM_MACOS else oldest
            elif kind == LC_LOAD_DYLIB:
                name = command[struct.unpack_from("<I", command, 8)[0] :]
                libraries.append(name.partition(b"\0")[0].decode(errors="replace"))
            is_signed |= kind == LC_CODE_SIGNATURE
    except struct.error as error:
        raise Failure(f"{path} is damaged: {error}") from error
    if not oldest:
        raise Failure(f"{path} was not built for macOS")
    if not is_signed:
        raise Failure(f"{path} has no signature, so macOS would kill it; sign it with `codesign --sign -`")
    if foreign := [name for name in libraries if not name.startswith(SYSTEM_DIRECTORIES)]:
        raise Failure(f"{path} needs {', '.join(foreign)}, which other machines may lack; link that statically")
    return oldest, libraries
