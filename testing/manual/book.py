"""Builds the manual as a searchable site with mdBook, and checks the site's links.

The tables of docs/README.md give the table of contents. A page that they don't list goes below its folder's README.md.
Files outside docs/ that a page links to are published in the site's folder `repository`: Markdown as pages, and source files as text.
A link to a folder becomes plain text.
"""

import argparse
import html
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

from klamm_harness import CACHE

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"
# Code is matched too, so that what looks like a link in it stays as it is.
CODE_OR_LINK = re.compile(r"(?ms:^ *```.*?^ *```)|`[^`\n]*`|\[(?P<text>[^\[\]]*)\]\((?P<path>[^:#()\s]+)(?P<fragment>#[^()\s]*)?\)")


def site_path(file: Path) -> Path:
    if file.is_relative_to(DOCS):
        return file.relative_to(DOCS)
    return Path("repository", f"{file.relative_to(ROOT)}{'' if file.suffix in ('.md', '.png', '.svg') else '.txt'}")


def relink(page: Path, files: list[Path]) -> str:
    """The text of a page with the site's paths in its links. Appends their targets to `files`."""

    def replace(link: re.Match[str]) -> str:
        if not link["path"]:
            return link[0]
        target = (page.parent / link["path"]).resolve()
        if target.is_dir():
            return link["text"]
        if not (target.is_file() and target.is_relative_to(ROOT)):
            sys.exit(f"{page.relative_to(ROOT)} links to {link['path']}, which is not in the repository")
        if target not in files:
            files.append(target)
        return f"[{link['text']}]({os.path.relpath(site_path(target), site_path(page).parent)}{link['fragment'] or ''})"

    return CODE_OR_LINK.sub(replace, page.read_text())


def gather(source: Path) -> list[Path]:
    """Writes the manual and all that it links to into `source`, and returns the pages."""
    files = sorted(DOCS.rglob("*.md"))
    for file in files:  # the list grows
        copy = source / site_path(file)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(relink(file, files).encode() if file.suffix == ".md" else file.read_bytes())
    return sorted(file for file in files if file.suffix == ".md")


def chapter(depth: int, page: Path, title: str = "") -> str:
    title = title or re.findall(r"^# (.*)", page.read_text(), re.MULTILINE)[0]
    return f"{'  ' * depth}- [{title}]({site_path(page)})"


def summary(pages: list[Path]) -> Iterator[str]:
    """The lines of SUMMARY.md."""
    entries = re.findall(r"^##+ (.*)|^\| \[(.*?)\]\((.*?)\)", INDEX.read_text(), re.MULTILINE)
    unlisted = set(pages) - {INDEX} - {(DOCS / path).resolve() for *_, path in entries}
    yield "[Contents](README.md)"
    for heading, title, path in entries:
        if heading:
            yield f"\n# {heading}\n"
            continue
        page = (DOCS / path).resolve()
        yield chapter(0, page, title)
        if page.name == "README.md":
            children = {each for each in unlisted if each.parent == page.parent}
            unlisted -= children
            yield from (chapter(1, child) for child in sorted(children))
    if forgotten := sorted(str(page.relative_to(DOCS)) for page in unlisted if page.is_relative_to(DOCS)):
        sys.exit(f"docs/README.md needs a row for {', '.join(forgotten)}")
    yield "- [Other pages of the repository]()"
    yield from (chapter(1, page, str(page.relative_to(ROOT))) for page in sorted(unlisted))


def dead_links(site: Path) -> Iterator[str]:
    texts = {page: page.read_text() for page in sorted(site.rglob("*.html"))}
    for page, text in texts.items():
        for link in re.findall(r'<(?:a|img) [^>]*?(?:href|src)="([^":]*)"', text):
            path, _, fragment = unquote(html.unescape(link)).partition("#")
            target = (page.parent / path).resolve() if path else page
            if not target.exists() or fragment and target in texts and f'id="{fragment}"' not in texts[target]:
                yield f"{page.relative_to(site)}: dead link {link}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("site", type=Path, help="the folder of the site; mdBook empties it")
    site = parser.parse_args().site.resolve()
    with tempfile.TemporaryDirectory() as folder:
        source = Path(folder, "src")
        (source / "SUMMARY.md").write_text("\n".join(summary(gather(source))) + "\n")
        for name in ("book.toml", "site.css"):
            shutil.copy(HERE / name, folder)
        command: list[str | Path] = [CACHE / "mdbook/bin/mdbook", "build", folder, "--dest-dir", site]
        built = subprocess.run(command, env=os.environ | {"MDBOOK_LOG": "warn"}, stderr=subprocess.PIPE, text=True)
    # mdBook only warns of a <placeholder> outside code, which a browser hides.
    problems = [*built.stderr.splitlines(), *dead_links(site)]
    print("\n".join(problems) or f"the site is at {site / 'index.html'}")
    return built.returncode or bool(problems)


if __name__ == "__main__":
    sys.exit(main())
