"""An empty PostgreSQL on loopback."""

import os
import shutil
import signal
from contextlib import ExitStack
from pathlib import Path

from .ports import claim_port
from .processes import CACHE, run, spawn, temporary, wait_until_ready


def find_programs() -> Path:
    """The folder of the newest server. For a user who is not root, testing/conformance/setup unpacks one into the cache."""
    installed = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda path: float(path.parts[-3]), default=None)
    if not (initdb := installed or shutil.which("initdb", path=f"{os.environ['PATH']}:{CACHE}/bin")):
        raise RuntimeError("PostgreSQL is missing: run `testing/conformance/setup postgres`")
    return Path(initdb).parent


class Postgres:
    """Trusts all logins, and sorts text by its bytes. Each configuration is NAME=VALUE. `ctype` decides upper and lower case."""

    def __init__(self, stack: ExitStack, *configs: str, superuser: str = "klamm", ctype: str = "C") -> None:
        folder, port, self.programs = temporary(stack), claim_port(stack), find_programs()
        self.url = f"postgresql://{superuser}@127.0.0.1:{port}/postgres"
        as_user = []
        if os.getuid() == 0:  # PostgreSQL refuses to run as root.
            shutil.chown(folder, "postgres")
            as_user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        options = [f"--username={superuser}", "--auth=trust", "--encoding=UTF8", "--locale=C", f"--lc-ctype={ctype}", "--no-sync"]
        run(*as_user, self.programs / "initdb", *options, folder / "data")
        flags = [f"--{each}" for each in (f"port={port}", "listen_addresses=127.0.0.1", "unix_socket_directories=", *configs)]
        log, pid_file = folder / "postgres.log", folder / "data/postmaster.pid"
        process = spawn(stack, [*as_user, self.programs / "postgres", "-Ddata", *flags], log)
        # Unlike SIGKILL, this also ends its children and frees its shared memory.
        stack.callback(process.wait)
        stack.callback(process.send_signal, signal.SIGQUIT)
        # The last line of this file is the server's status. pg_ctl waits for it too.
        wait_until_ready(process, log, lambda: pid_file.exists() and pid_file.read_text().split()[-1:] == ["ready"])
