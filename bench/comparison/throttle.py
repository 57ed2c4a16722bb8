"""Limits on the disk I/O of some processes, by a temporary cgroup: blkio of version 1, or io of version 2."""

import os
import uuid
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from itertools import product
from pathlib import Path

from brokers.errors import BenchError

CGROUPS = Path("/sys/fs/cgroup")
# The names of the limits in version 2, by those of version 1.
NAMES = {"read_iops": "riops", "write_iops": "wiops", "read_bps": "rbps", "write_bps": "wbps"}
# The default of a cloud's general-purpose volume. That counts reads and writes together, which a cgroup can't.
CLOUD_DISK = {"read_iops": 3000, "write_iops": 3000, "read_bps": 125_000_000, "write_bps": 125_000_000}


def disk_of(folder: Path) -> str:
    """MAJOR:MINOR of the whole disk: a partition can't be limited."""
    number = folder.stat().st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    if not device.exists():
        raise BenchError(f"a limit on a disk needs a --folder on a block device, and {folder} is not on one")
    return ((device.parent if (device / "partition").exists() else device) / "dev").read_text().strip()


def own_cgroup() -> tuple[Path, bool]:
    """The cgroup that controls this process's I/O, and whether it is of version 1."""
    paths = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "blkio" in paths:
        return CGROUPS / "blkio" / paths["blkio"].lstrip("/"), True
    return CGROUPS / paths.get("", "").lstrip("/"), False


def move(pid: int, cgroup: Path) -> None:
    with suppress(ProcessLookupError):
        (cgroup / "cgroup.procs").write_text(str(pid))


@dataclass(frozen=True)
class Throttle:
    cgroup: Path
    is_v1: bool

    def reads(self) -> int:
        """The read operations of the limited processes so far."""
        if self.is_v1:
            lines = (self.cgroup / "blkio.throttle.io_serviced").read_text().splitlines()
            return sum(int(line.split()[2]) for line in lines if " Read " in line)
        return sum(int(word.removeprefix("rios=")) for word in (self.cgroup / "io.stat").read_text().split() if word.startswith("rios="))


@contextmanager
def limit(pids: Iterable[int], folders: Iterable[Path], limits: Mapping[str, int]) -> Iterator[Throttle]:
    """Limits this process or its children on the disk of each folder, during the block."""
    own, is_v1 = own_cgroup()
    # In version 2, only the root can have both processes and children with controllers.
    cgroup = (own if is_v1 or own == CGROUPS else own.parent) / f"klamm-bench-{uuid.uuid4().hex[:8]}"
    with ExitStack() as stack:
        try:
            cgroup.mkdir()
            stack.callback(cgroup.rmdir)
            for disk, (key, value) in product(map(disk_of, folders), limits.items()):
                name, setting = (f"blkio.throttle.{key}_device", str(value)) if is_v1 else ("io.max", f"{NAMES[key]}={value}")
                with (cgroup / name).open("r+") as file:
                    file.write(f"{disk} {setting}")
            for pid in pids:
                move(pid, cgroup)
                stack.callback(move, pid, own)
        except OSError as error:
            raise BenchError(f"a limit on a disk needs permission to create a cgroup for I/O in {cgroup.parent}: {error}") from error
        yield Throttle(cgroup, is_v1)


def limit_reads(pids: Iterable[int], folder: Path, iops: int | None) -> AbstractContextManager[Throttle | None]:
    """Without `iops` it does nothing."""
    return nullcontext() if iops is None else limit(pids, [folder], {"read_iops": iops})


def limit_writes(pids: Iterable[int], folders: Iterable[Path], bytes_per_s: int) -> AbstractContextManager[Throttle]:
    return limit(pids, folders, {"write_bps": bytes_per_s})
