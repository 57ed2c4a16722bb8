"""The systems that packages are made for, and how this machine compiles and runs a program for each."""

import os
import platform
import shutil
import sys
from dataclasses import dataclass


@dataclass(frozen=True)
class Target:
    triple: str
    # The system, as Python and Node name it.
    system: str
    # The processor, as `uname -m`, Debian and Node name it.
    machine: str
    debian: str | None
    node: str

    @property
    def is_linux(self) -> bool:
        return self.system == "linux"

    @property
    def is_native(self) -> bool:
        # Python may run under Rosetta, where it sees an Intel processor and can still start arm64 programs.
        return self.system == sys.platform and (self.machine == platform.machine() or not self.is_linux)

    def launcher(self) -> list[str] | None:
        """The words that precede a program of this target to run it here, or None if it can't run."""
        if self.is_native:
            return []
        qemu = shutil.which(f"qemu-{self.machine}") or shutil.which(f"qemu-{self.machine}-static")
        libraries = os.environ.get("QEMU_LD_PREFIX") or f"/usr/{self.machine}-linux-gnu"
        return [qemu, "-L", libraries] if qemu and self.is_linux else None

    def cargo_flags(self) -> list[str]:
        """Selects the target, and Debian's cross compiler as its linker unless Cargo's variable names another."""
        linker = f"{self.machine}-linux-gnu-gcc"
        is_chosen = f"CARGO_TARGET_{self.triple.upper().replace('-', '_')}_LINKER" in os.environ
        use_linker = self.is_linux and not self.is_native and not is_chosen and shutil.which(linker)
        return [f"--target={self.triple}", *([f'--config=target.{self.triple}.linker="{linker}"'] if use_linker else [])]


LINUX_X86_64 = Target("x86_64-unknown-linux-gnu", "linux", "x86_64", "amd64", "x64")
LINUX_ARM64 = Target("aarch64-unknown-linux-gnu", "linux", "aarch64", "arm64", "arm64")
MACOS_ARM64 = Target("aarch64-apple-darwin", "darwin", "arm64", None, "arm64")
TARGETS = {target.triple: target for target in (LINUX_X86_64, LINUX_ARM64, MACOS_ARM64)}
