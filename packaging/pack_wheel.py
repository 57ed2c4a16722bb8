"""The wheel: the package of fixtures/python, and the binary as a script, which pip puts beside `python`.

It is written directly from pyproject.toml, so no build backend is fetched. A key that would be left out is an error.
"""

import base64
import hashlib
import tomllib
from typing import Any

from archive import Archiver, File, Files, below
from binary import Linkage
from common import ROOT, Failure
from contents import Contents

SOURCE = ROOT / "fixtures/python"
# Keys of [project] whose value, or each element of it, is a field of the core metadata.
FIELDS = {
    "name": "Name",
    "version": "Version",
    "description": "Summary",
    "license": "License-Expression",
    "requires-python": "Requires-Python",
    "classifiers": "Classifier",
    "dependencies": "Requires-Dist",
}


def metadata(project: dict[str, Any], licences: Files) -> str:
    if unknown := set(project) - set(FIELDS) - {"entry-points"}:
        raise Failure(f"packaging/pack_wheel.py does not know project.{min(unknown)} of {SOURCE}/pyproject.toml; add it there")
    lines = ["Metadata-Version: 2.4"]
    for key, field in FIELDS.items():
        value = project.get(key, [])
        lines += [f"{field}: {each}" for each in (value if isinstance(value, list) else [value])]
    return "".join(f"{line}\n" for line in [*lines, *(f"License-File: {name}" for name in licences)])


def entry_points(groups: dict[str, dict[str, str]]) -> str:
    return "".join(f"[{group}]\n" + "".join(f"{name} = {target}\n" for name, target in each.items()) for group, each in groups.items())


def record(files: Files, own_path: str) -> str:
    def digest(data: bytes) -> str:
        return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()

    return "".join(f"{name},sha256={digest(file.data)},{len(file.data)}\n" for name, file in files.items()) + f"{own_path},,\n"


def platform_tag(linkage: Linkage) -> str:
    major, minor = linkage.oldest_system
    if linkage.target.is_linux:
        return f"manylinux_{major}_{minor}_{linkage.target.machine}"
    # pip accepts only major versions of macOS, so a binary that needs 12.3 is tagged for 13.
    return f"macosx_{major + (minor > 0)}_0_{linkage.target.machine}"


def pack(contents: Contents, archiver: Archiver) -> tuple[str, bytes]:
    binary = contents.binary
    project = tomllib.loads((SOURCE / "pyproject.toml").read_text(encoding="utf-8"))["project"] | {"version": binary.version}
    name, tag = f"klamm-{binary.version}", f"py3-none-{platform_tag(binary.linkage)}"
    sources = sorted(path for path in (SOURCE / "klamm").rglob("*") if path.suffix in (".py", ".pyi", ".typed"))
    information = {
        "METADATA": metadata(project, contents.licences),
        "WHEEL": f"Wheel-Version: 1.0\nGenerator: klamm\nRoot-Is-Purelib: false\nTag: {tag}\n",
        "entry_points.txt": entry_points(project["entry-points"]),
    }
    files = {
        **{str(path.relative_to(SOURCE)): File(path.read_bytes()) for path in sources},
        f"{name}.data/scripts/klamm": contents.program,
        **below(f"{name}.dist-info/licenses", contents.licences),
        **{f"{name}.dist-info/{file}": File(text.encode()) for file, text in information.items()},
    }
    record_path = f"{name}.dist-info/RECORD"
    return f"{name}-{tag}.whl", archiver.zip(files | {record_path: File(record(files, record_path).encode())})
