"""Limits on the disk I/O of some processes, by a temporary cgroup: blkio of version 1, or io of version 2."""

import os
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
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
def limit(pids: Iterable[int], folders: Iterable[Path], keys: tuple[str, str], value: int) -> Iterator[Throttle]:
    """Limits this process or its children on the disk of each folder, during the block. `keys` name the limit in both versions."""
    own, is_v1 = own_cgroup()
    # In version 2, only the root can have both processes and children with controllers.
    cgroup = (own if is_v1 or own == CGROUPS else own.parent) / f"klamm-bench-{os.getpid()}"
    name, setting = (f"blkio.throttle.{keys[0]}_device", str(value)) if is_v1 else ("io.max", f"{keys[1]}={value}")
    with ExitStack() as stack:
        try:
            cgroup.mkdir()
            stack.callback(cgroup.rmdir)
            for disk in map(disk_of, folders):
                with (cgroup / name).open("r+") as file:
                    file.write(f"{disk} {setting}")
            for pid in pids:
                move(pid, cgroup)
                stack.callback(move, pid, own)
        except OSError as error:
            raise BenchError(f"a limit on a disk needs permission to create a cgroup with {name} in {cgroup.parent}: {error}") from error
        yield Throttle(cgroup, is_v1)


def limit_reads(pids: Iterable[int], folder: Path, iops: int | None) -> AbstractContextManager[Throttle | None]:
    """Without `iops` it does nothing."""
    return nullcontext() if iops is None else limit(pids, [folder], ("read_iops", "riops"), iops)


def limit_writes(pids: Iterable[int], folders: Iterable[Path], bytes_per_s: int) -> AbstractContextManager[Throttle]:
    return limit(pids, folders, ("write_bps", "wbps"), bytes_per_s)
