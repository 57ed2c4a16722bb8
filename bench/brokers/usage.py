"""What processes use of the machine, as Linux accounts for it."""

import errno
import os
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

CPUCLOCK_SCHED = 2
TCP_ESTABLISHED = "01"


def cpu_s(pid: int) -> float:
    """CPU time of all threads, by the clock of clock_getcpuclockid(3). /proc/PID/stat counts in steps of 10 ms, too coarse for idling."""
    return time.clock_gettime((~pid << 3) | CPUCLOCK_SCHED)


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")


def peak_resident_bytes(pid: int) -> int:
    """The most since the process started."""
    return next(int(line.split()[1]) for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith("VmHWM")) * 1024


def written_bytes(pid: int) -> int:
    """Bytes that the process wrote to a disk, or made dirty in the page cache."""
    return next(int(line.split()[1]) for line in Path(f"/proc/{pid}/io").read_text().splitlines() if line.startswith("write_bytes"))


def read_bytes(pid: int) -> int:
    """Bytes that the process read from a disk, the kernel's read-ahead included."""
    return next(int(line.split()[1]) for line in Path(f"/proc/{pid}/io").read_text().splitlines() if line.startswith("read_bytes"))


def device_writes(folder: Path) -> int | None:
    """The write operations of all processes on the folder's block device, if it is on one."""
    number = folder.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat")
    return int(counters.read_text().split()[4]) if counters.exists() else None


def connections(port: int) -> int:
    """Established TCP connections to a local port."""
    sockets = (line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines())
    return sum(fields[1].endswith(f":{port:04X}") and fields[3] == TCP_ESTABLISHED for fields in sockets)


def context_switches(pids: Iterable[int]) -> dict[int, int]:
    """Voluntary and involuntary switches of each live thread, by its id."""
    switches = {}
    for thread in (thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(FileNotFoundError, ProcessLookupError):
            lines = (thread / "status").read_text().splitlines()
            switches[int(thread.name)] = sum(int(line.split()[1]) for line in lines if "ctxt_switches:" in line)
    return switches


def stolen_s_per_core() -> float:
    """The time for which a hypervisor has kept this machine's cores waiting."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK") / (os.cpu_count() or 1)


def loopback_bytes() -> int:
    """Bytes that any process has sent over the loopback device."""
    lines = Path("/proc/net/dev").read_text().splitlines()
    return next(int(line.partition(":")[2].split()[0]) for line in lines if line.strip().startswith("lo:"))


def files(folder: Path) -> Iterator[Path]:
    return (Path(parent, name) for parent, _, names in os.walk(folder) for name in names)


def stored_bytes(folder: Path) -> int:
    """Allocated bytes, so Kafka's sparse index files count as what they hold. Brokers delete files meanwhile."""
    blocks: dict[int, int] = {}
    for path in files(folder):
        with suppress(FileNotFoundError):
            status = path.stat()
            blocks[status.st_ino] = status.st_blocks
    return sum(blocks.values()) * 512


def data_bytes(path: Path) -> int:
    """The blocks of a file that hold data. Holes, and space that is reserved but was never written, do not count."""
    with path.open("rb", buffering=0) as file:
        block, total, end = os.fstatvfs(file.fileno()).f_frsize, 0, 0
        try:
            while True:
                start = os.lseek(file.fileno(), end, os.SEEK_DATA)
                end = os.lseek(file.fileno(), start, os.SEEK_HOLE)
                total += -(-(end - start) // block) * block
        except OSError as error:
            if error.errno != errno.ENXIO:  # no more data
                raise
    return total


@dataclass(frozen=True)
class Inventory:
    """The data in each file of a folder at one time."""

    folder: Path
    taken_ns: int
    sizes: dict[Path, int]

    @classmethod
    def take(cls, folder: Path) -> Inventory:
        taken_ns, sizes = time.time_ns(), {}
        for path in files(folder):
            with suppress(FileNotFoundError):
                sizes[path] = data_bytes(path)
        return cls(folder, taken_ns, sizes)

    def added_bytes(self) -> int:
        """What files have gained since. Files that were deleted, or only renamed, do not count: they belong to earlier topics."""
        added = 0
        for path in files(self.folder):
            with suppress(FileNotFoundError):
                if path in self.sizes or path.stat().st_mtime_ns >= self.taken_ns:
                    added += max(0, data_bytes(path) - self.sizes.get(path, 0))
        return added


def evict(folder: Path, sync: bool) -> None:
    """Drops the files from the page cache. Dirty pages stay unless `sync` is set."""
    for path in files(folder):
        with suppress(FileNotFoundError), path.open("rb") as file:
            if sync:
                os.fdatasync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def machine() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), os.uname().machine)
    memory_gb = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE") / 1e9
    return f"{len(os.sched_getaffinity(0))} cores ({model}), {memory_gb:.0f} GB, Linux {os.uname().release}"
