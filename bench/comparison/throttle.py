"""A limit on the read operations of some processes, by a temporary cgroup: blkio of version 1, or io of version 2."""

import os
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from brokers.errors import BenchError

CGROUPS = Path("/sys/fs/cgroup")


def disk_of(folder: Path) -> str:
    """MAJOR:MINOR of the whole disk: a partition can't be limited."""
    number = folder.stat().st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    if not device.exists():
        raise BenchError(f"--read-iops needs a --folder on a block device, and {folder} is not on one")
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
def limit_reads(pids: Iterable[int], folder: Path, iops: int | None) -> Iterator[Throttle | None]:
    """Limits this process or its children on the disk of `folder`, during the block. Without `iops` it does nothing."""
    if iops is None:
        yield None
        return
    disk, (own, is_v1) = disk_of(folder), own_cgroup()
    # In version 2, only the root can have both processes and children with controllers.
    cgroup = (own if is_v1 or own == CGROUPS else own.parent) / f"klamm-bench-{os.getpid()}"
    name, limit = ("blkio.throttle.read_iops_device", f"{disk} {iops}") if is_v1 else ("io.max", f"{disk} riops={iops}")
    with ExitStack() as stack:
        try:
            cgroup.mkdir()
            stack.callback(cgroup.rmdir)
            with (cgroup / name).open("r+") as file:
                file.write(limit)
            for pid in pids:
                move(pid, cgroup)
                stack.callback(move, pid, own)
        except OSError as error:
            raise BenchError(f"--read-iops needs permission to create a cgroup with {name} in {cgroup.parent}: {error}") from error
        yield Throttle(cgroup, is_v1)
