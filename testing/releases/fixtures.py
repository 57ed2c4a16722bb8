"""The committed fixtures: releases.txt lists them, and fixtures/COMMIT/BACKEND.tar.xz has a store and the release's report of it."""

import io
import json
import lzma
import os
import tarfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# KLAMM_FIXTURES names another directory for both, to try a binary that is not released.
HOME = Path(os.environ.get("KLAMM_FIXTURES") or Path(__file__).parent).resolve()
LIST = HOME / "releases.txt"
EXPECTED = "expected.json"


def releases() -> dict[str, list[str]]:
    """The backends of each release, oldest first."""
    lines = LIST.read_text().splitlines() if LIST.exists() else []
    return {line.split()[0]: line.split()[1:] for line in lines if line.strip()}


def path(commit: str, backend: str) -> Path:
    return HOME / "fixtures" / commit / f"{backend}.tar.xz"


def prefixed(prefix: str, files: dict[str, bytes]) -> dict[str, bytes]:
    return {prefix + name: content for name, content in files.items()}


def below(prefix: str, files: dict[str, bytes]) -> dict[str, bytes]:
    """The files with this prefix, named without it."""
    return {name.removeprefix(prefix): content for name, content in files.items() if name.startswith(prefix)}


@dataclass
class Fixture:
    # Names of directories end with a slash.
    files: dict[str, bytes]
    report: dict[str, Any]
    # The Unix time by which its open transactions have timed out.
    timeouts_at: float

    def pack(self) -> bytes:
        expected = json.dumps({"timeouts_at": self.timeouts_at, "report": self.report}, sort_keys=True).encode()
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as archive:
            for name, content in sorted((self.files | {EXPECTED: expected}).items()):
                entry = tarfile.TarInfo(name)
                entry.size = len(content)
                if name.endswith("/"):
                    entry.type, entry.mode = tarfile.DIRTYPE, 0o755
                archive.addfile(entry, io.BytesIO(content))
        # The dictionary reaches from one replica's disk to the next.
        return lzma.compress(packed.getvalue(), filters=[{"id": lzma.FILTER_LZMA2, "preset": 3, "dict_size": 64 << 20}])

    @classmethod
    def unpack(cls, packed: bytes) -> Fixture:
        files: dict[str, bytes] = {}
        with tarfile.open(fileobj=io.BytesIO(lzma.decompress(packed))) as archive:
            for entry in archive:
                file = archive.extractfile(entry)
                files |= {entry.name: file.read()} if file else {f"{entry.name}/": b""}
        expected = json.loads(files.pop(EXPECTED))
        return cls(files, expected["report"], expected["timeouts_at"])
