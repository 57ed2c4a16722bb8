"""A small root directory for dpkg. The maintainer scripts run in it by chroot, so they can't change this machine.

It has this machine's shell and user tools. systemd's commands are stand-ins that note their arguments.
"""

import os
import re
import shutil
from pathlib import Path

from support import attempt, call, not_run, script

PATH = f"{os.environ['PATH']}:/usr/sbin:/usr/bin:/sbin:/bin"
PROGRAMS = ["sh", "getent", "groupadd", "useradd", "readlink", "rm"]


class DebianRoot:
    def __init__(self, path: Path) -> None:
        self.path = path
        self._as_root = [] if os.geteuid() == 0 else ["unshare", "--map-root-user"]
        found = {name: shutil.which(name, path=PATH) for name in ["dpkg", *PROGRAMS]}
        if not all(found.values()) or attempt(*self._as_root, "chroot", "/", "true", PATH=PATH).returncode:
            not_run("the Debian package, which needs dpkg, useradd, and root or user namespaces")
        for name in PROGRAMS:
            self._copy(str(found[name]), f"bin/{name}")
            for library in re.findall(r"(/\S+) \(0x", call("ldd", str(found[name]))):
                self._copy(library, library.lstrip("/"))
        for name in ["systemctl", "deb-systemd-invoke"]:
            script(path / "bin" / name, f'echo {name} "$@" >> /calls\n[ "$1" != is-active ] || [ -e /active ]')
        self.write("dev/null", "")
        self.write("etc/passwd", "root:x:0:0::/root:/bin/sh\n")
        self.write("etc/group", "root:x:0:\n")
        self.write("etc/login.defs", "")
        self._register_base_system()

    def _copy(self, source: str, name: str) -> None:
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, self.path / name)

    def _register_base_system(self) -> None:
        """dpkg checks the dependency on glibc against this machine's."""
        architecture = call("dpkg", "--print-architecture").strip()
        versions = {"libc6": call("getconf", "GNU_LIBC_VERSION").split()[1], "libgcc-s1": "1", "passwd": "1", "procps": "1"}
        common = f"Status: install ok installed\nArchitecture: {architecture}\nMaintainer: none\nDescription: none\n\n"
        self.write("var/lib/dpkg/status", "".join(f"Package: {name}\nVersion: {version}\n{common}" for name, version in versions.items()))
        for name in versions:
            self.write(f"var/lib/dpkg/info/{name}.list", "/.\n")
        (self.path / "var/lib/dpkg/updates").mkdir()

    def write(self, name: str, text: str) -> None:
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(text)

    def dpkg(self, *arguments: str | Path) -> str:
        # Container images tell dpkg to leave out manual pages.
        options = [f"--root={self.path}", f"--log={self.path}/dpkg.log", "--path-include=*", "--force-unsafe-io"]
        return call(*self._as_root, "dpkg", *options, *arguments, PATH=PATH, LC_ALL="C")

    def systemd_calls(self) -> list[str]:
        """Since the last time."""
        calls = self.path / "calls"
        lines = calls.read_text().splitlines() if calls.exists() else []
        calls.unlink(missing_ok=True)
        return [line for line in lines if "is-active" not in line]
