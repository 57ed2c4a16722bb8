"""The files that several packages share: the binary, what it generates, and the licences."""

import tempfile
from dataclasses import dataclass
from pathlib import Path

import notices
from archive import File, Files
from binary import Binary
from common import ROOT, output

UNIT = ROOT / "deploy/systemd/klamm.service"


@dataclass(frozen=True)
class Contents:
    binary: Binary
    program: File
    # By file name, such as klamm-topic.1.
    pages: Files
    # By shell.
    completions: Files
    licences: Files


def collect(binary: Binary) -> Contents:
    with tempfile.TemporaryDirectory() as directory:
        output(*binary.command, "man", directory)
        pages = {path.name: File(path.read_bytes()) for path in Path(directory).iterdir()}
    return Contents(
        binary=binary,
        program=File(binary.path.read_bytes(), 0o755),
        pages=pages,
        completions={shell: File(output(*binary.command, "completion", shell).encode()) for shell in ("bash", "zsh", "fish")},
        licences={"LICENSE": File((ROOT / "LICENSE").read_bytes()), "THIRD-PARTY-NOTICES": File(notices.third_party(binary))},
    )


def manual() -> Files:
    """The pages for operators. They link to each other, so their paths are the repository's."""
    paths = [ROOT / "README.md", ROOT / "CHANGELOG.md", ROOT / "SECURITY.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("docs/**/*.png")]
    return {str(path.relative_to(ROOT)): File(path.read_bytes()) for path in paths}
