"""The npm package: the `files` of fixtures/node, and the binary.

The binary itself is the package's `bin`. So signals reach the broker, and installing runs no script and downloads nothing.
"""

import json

from archive import Archiver, File, below
from common import ROOT
from contents import Contents

SOURCE = ROOT / "fixtures/node"


def pack(contents: Contents, archiver: Archiver) -> tuple[str, bytes]:
    binary = contents.binary
    target = binary.linkage.target
    manifest = json.loads((SOURCE / "package.json").read_text(encoding="utf-8"))
    program = manifest["bin"]["klamm"]
    files = {name: File((SOURCE / name).read_bytes()) for name in manifest["files"] if name != program}
    files |= {program: contents.program, **contents.licences}
    # With these, npm refuses the package on a machine that can't run the binary.
    manifest |= {"version": binary.version, "os": [target.system], "cpu": [target.node], "files": sorted(files)}
    if target.is_linux:
        manifest["libc"] = ["glibc"]
    files["package.json"] = File(f"{json.dumps(manifest, indent=2)}\n".encode())
    return f"klamm-{binary.version}-npm-{target.system}-{target.node}.tgz", archiver.tar_gz(below("package", files), directories=False)
