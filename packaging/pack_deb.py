"""The Debian package, as deb(5) describes it. debian/ has its configuration files and maintainer scripts."""

import gzip
import hashlib
import os
import re
from pathlib import Path

from archive import Archiver, File, Files, below
from binary import Binary
from common import Failure
from contents import UNIT, Contents, manual

DEBIAN = Path(__file__).resolve().parent / "debian"
# Each is a line of the unit in deploy/, and what the package has in its place.
UNIT_CHANGES = {
    "ExecStart=/usr/local/bin/klamm serve": "ExecStart=/usr/bin/klamm serve",
    "Environment=KLAMM_DATA=/var/lib/klamm": "Environment=KLAMM_DATA=/var/lib/klamm KLAMM_CONFIG=/etc/klamm/klamm.toml",
    # A user that lasts can be given keys and further disks. The last two lines are what DynamicUser implies.
    "DynamicUser=yes": "User=klamm\nGroup=klamm\nStateDirectoryMode=0750\nRemoveIPC=yes\nRestrictSUIDSGID=yes",
}
COPYRIGHT = """Klamm is licensed under the Apache License, Version 2.0: /usr/share/common-licenses/Apache-2.0.

The licences of the libraries in the binary follow.

"""


def unit() -> File:
    lines = re.sub(r"\A(#.*\n)+", "", UNIT.read_text()).splitlines()
    if missing := set(UNIT_CHANGES) - set(lines):
        raise Failure(f"{UNIT} has no line {min(missing)}; adapt UNIT_CHANGES in packaging/pack_deb.py")
    header = "# The configuration is in /etc/klamm. `systemctl edit klamm` changes this unit.\n"
    return File((header + "".join(f"{UNIT_CHANGES.get(line, line)}\n" for line in lines)).encode())


def installed_files(contents: Contents) -> Files:
    pages = {f"{name}.gz": File(gzip.compress(page.data, mtime=0)) for name, page in contents.pages.items()}
    copyright_file = File(COPYRIGHT.encode() + contents.licences["THIRD-PARTY-NOTICES"].data)
    return {
        "etc/klamm/klamm.toml": File((DEBIAN / "klamm.toml").read_bytes()),
        # For secrets. systemd reads it as root.
        "etc/klamm/environment": File((DEBIAN / "environment").read_bytes(), 0o600),
        "usr/bin/klamm": contents.program,
        "usr/lib/systemd/system/klamm.service": unit(),
        "usr/share/bash-completion/completions/klamm": contents.completions["bash"],
        "usr/share/zsh/vendor-completions/_klamm": contents.completions["zsh"],
        "usr/share/fish/vendor_completions.d/klamm.fish": contents.completions["fish"],
        **below("usr/share/man/man1", pages),
        **below("usr/share/doc/klamm", manual() | {"copyright": copyright_file}),
    }


def control(binary: Binary, files: Files) -> str:
    major, minor = binary.linkage.oldest_system
    libgcc = ["libgcc-s1"] if "libgcc_s.so.1" in binary.linkage.libraries else []
    maintainer = os.environ.get("DEBFULLNAME") or "Klamm"
    fields = {
        "Package": "klamm",
        "Version": binary.version,
        "Architecture": binary.linkage.target.debian,
        "Maintainer": f"{maintainer} <{os.environ.get('DEBEMAIL') or 'root@localhost'}>",
        "Installed-Size": sum(len(file.data) // 1024 + 1 for file in files.values()),
        # postinst calls useradd, and the unit's ExecReload calls /bin/kill.
        "Depends": ", ".join([f"libc6 (>= {major}.{minor})", *libgcc, "passwd", "procps"]),
        "Recommends": "ca-certificates, libgssapi-krb5-2",
        "Section": "net",
        "Priority": "optional",
        "Description": "Kafka-compatible broker in a single binary\n"
        " The broker, its command line tools and its web console. The service is\n"
        " neither enabled nor started by the installation.\n"
        f" .\n {binary.description}",
    }
    return "".join(f"{key}: {value}\n" for key, value in fields.items())


def ar(members: dict[str, bytes], modified: int) -> bytes:
    parts = [b"!<arch>\n"]
    for name, data in members.items():
        parts += [f"{name:<16}{modified:<12}{0:<6}{0:<6}{100644:<8}{len(data):<10}`\n".encode(), data, b"\n" * (len(data) % 2)]
    return b"".join(parts)


def pack(contents: Contents, archiver: Archiver) -> tuple[str, bytes]:
    binary, files = contents.binary, installed_files(contents)
    conffiles = sorted(name for name in files if name.startswith("etc/"))
    sums = (f"{hashlib.md5(files[name].data, usedforsecurity=False).hexdigest()}  {name}\n" for name in sorted(set(files) - set(conffiles)))
    metadata = {
        "control": File(control(binary, files).encode()),
        "conffiles": File("".join(f"/{name}\n" for name in conffiles).encode()),
        "md5sums": File("".join(sums).encode()),
        **{name: File((DEBIAN / name).read_bytes(), 0o755) for name in ("postinst", "prerm", "postrm")},
    }
    members = {
        "debian-binary": b"2.0\n",
        "control.tar.gz": archiver.tar_gz(metadata, prefix="./"),
        "data.tar.gz": archiver.tar_gz(files, prefix="./"),
    }
    return f"klamm_{binary.version}_{binary.linkage.target.debian}.deb", ar(members, archiver.modified)
