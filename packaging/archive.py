"""Writes tar and zip archives whose bytes depend on nothing but the files, one time and the compression level."""

import gzip
import io
import stat
import tarfile
import time
import zipfile
from dataclasses import dataclass
from pathlib import PurePosixPath


@dataclass(frozen=True)
class File:
    data: bytes
    mode: int = 0o644


# By path in the archive.
Files = dict[str, File]


def below(directory: str, files: Files) -> Files:
    return {f"{directory}/{name}": file for name, file in files.items()}


@dataclass(frozen=True)
class Archiver:
    # Of every member, in seconds since 1970.
    modified: int
    level: int

    def tar_gz(self, files: Files, *, prefix: str = "", directories: bool = True) -> bytes:
        """All members belong to root. `prefix` is put before each name as it is."""
        parents = {str(parent) for name in files for parent in PurePosixPath(name).parents[:-1]} if directories else set()
        packed = io.BytesIO()
        with (
            gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=self.level, mtime=0) as stream,
            tarfile.open(fileobj=stream, mode="w", format=tarfile.GNU_FORMAT) as archive,  # dpkg reads no PAX headers
        ):
            for name in sorted(parents | set(files)):
                member = tarfile.TarInfo(prefix + name)
                member.mtime, member.uname, member.gname = self.modified, "root", "root"
                if file := files.get(name):
                    member.size, member.mode = len(file.data), file.mode
                    archive.addfile(member, io.BytesIO(file.data))
                else:
                    member.type, member.mode = tarfile.DIRTYPE, 0o755
                    archive.addfile(member)
        return packed.getvalue()

    def zip(self, files: Files) -> bytes:
        """In the order given."""
        packed = io.BytesIO()
        with zipfile.ZipFile(packed, "w") as archive:
            for name, file in files.items():
                member = zipfile.ZipInfo(name, max(time.gmtime(self.modified)[:6], (1980, 1, 1, 0, 0, 0)))
                # pip keeps the executable bit only if the mode also says "regular file".
                member.external_attr = (stat.S_IFREG | file.mode) << 16
                archive.writestr(member, file.data, zipfile.ZIP_DEFLATED, self.level)
        return packed.getvalue()
