"""The licence texts of the libraries in the binary. Their licences ask that a copy of the binary carries them."""

import json
import re
from pathlib import Path

from binary import Binary
from common import ROOT, output

LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|py|toml)$)", re.IGNORECASE)
CONSOLE = ROOT / "crates/server/http/assets/licenses.txt"


def licence_files(crate: Path) -> list[Path]:
    """One level down are the licences of C libraries that a crate brings, such as jemalloc and zstd."""
    return sorted(path for path in [*crate.glob("*"), *crate.glob("*/*")] if LICENCE_FILE.match(path.name) and path.is_file())


def third_party(binary: Binary) -> bytes:
    """For the binary's features and today's Cargo.lock. A text that several crates share stands once."""
    target = binary.linkage.target.triple
    features = ["--locked", "--no-default-features", "--features", ",".join(f"klamm/{name}" for name in binary.features)]
    shape = ["--edges=normal,no-proc-macro", "--prefix=none", "--format={p}", "--color=never"]
    tree = output("cargo", "tree", "--package=klamm", f"--target={target}", *shape, *features)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(output("cargo", "metadata", "--format-version=1", f"--filter-platform={target}", *features))

    crates = []
    users: dict[str, list[str]] = {}
    for package in sorted(metadata["packages"], key=lambda each: (each["name"], each["version"])):
        if package["source"] and (package["name"], f"v{package['version']}") in linked:
            name = f"{package['name']} {package['version']}"
            crates.append(f"{name}: {package['license'] or 'see its text'} {package['repository'] or ''}".rstrip())
            for path in licence_files(Path(package["manifest_path"]).parent):
                users.setdefault(path.read_text(encoding="utf-8", errors="replace").strip(), []).append(name)

    sections = ["The klamm binary contains these crates. The licence texts that come with them follow.\n\n" + "\n".join(crates)]
    sections += [f"{', '.join(dict.fromkeys(names))}\n\n{text}" for text, names in users.items()]
    sections.append(f"The web console\n\n{CONSOLE.read_text(encoding='utf-8')}")
    return f"\n\n{'=' * 80}\n".join(sections).encode()
