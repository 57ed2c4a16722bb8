"""docs/reference/commands.md, from the `--help` of every command. Pure."""

import re
import textwrap
from collections.abc import Callable, Iterator

from markdown import block, code, link, page, prose, table

INTRODUCTION = """This page has the text of `klamm COMMAND --help` for every command. [The command line](../use/cli.md) shows common tasks.
A binary with the feature `sql` also has [`klamm sql`](../use/sql.md)."""
# Sections of flags that many commands have. They are written once, as `klamm --help` has them.
SHARED = {"Connection": "Connection flags", "Listeners": "Listener flags", "Storage": "Storage flags", "Cluster": "Cluster flags"}
# A heading with its indented entries.
SECTION = re.compile(r"^(\w[\w ]*):\n((?: .*\n|\n(?= ))+)", re.MULTILINE)


def entries(section: str) -> list[tuple[str, str]]:
    """The name and the description of each subcommand, argument or flag, in either of clap's layouts."""
    found = []
    for name, rest in re.findall(r"^ {2,6}(\S+(?: \S+)*)(.*\n(?: {7}.*\n|\n)*)", section, re.MULTILINE):
        rest = re.sub(r"Possible values:\n((?: +- .*\n)+)", possible_values, rest)
        found.append((name, prose(rest)))
    return [(name, description) for name, description in found if name != "-h, --help"]


def possible_values(listing: re.Match[str]) -> str:
    values = (re.sub(r": +(.*)", r" (\1)", line.strip().removeprefix("- ")) for line in listing[1].splitlines())
    return f"[possible values: {', '.join(values)}]"


def flag_table(heading: str, section: str) -> str:
    title = {"Arguments": "argument", "Options": "flag"}.get(heading, f"flag ({heading if heading.isupper() else heading.lower()})")
    return table([title, "meaning"], ([code(name), description] for name, description in entries(section)))


def command(path: list[str], help_of: Callable[[list[str]], str], shared: dict[str, str]) -> Iterator[str]:
    """The paragraphs of a command, and then those of its subcommands."""
    name = " ".join(["klamm", *path])
    # configuration.md has the keys that the help of `serve` ends with.
    text, has_keys, _ = help_of(path).partition("\nConfiguration keys")
    about, usage, rest = re.split(r"^Usage: ((?:.+\n)+)", text, maxsplit=1, flags=re.MULTILINE)
    flags, _, examples = rest.partition("\nExamples:\n")
    yield f"{'###' if len(path) > 1 else '##'} {name}"
    yield from (prose(paragraph) for paragraph in about.split("\n\n"))
    yield block("\n".join(line.strip() for line in usage.splitlines()))
    subcommands, links = [], []
    for heading, section in SECTION.findall(flags):
        if heading == "Commands":
            subcommands = entries(section)
            yield table(["command", "purpose"], ([link(code(each), f"{name} {each}"), purpose] for each, purpose in subcommands))
        elif heading in shared and entries(section) == entries(shared[heading]):
            links.append(link(SHARED[heading].lower(), SHARED[heading]))
        else:
            yield flag_table(heading, section)
    if links:
        yield f"Shared: {', '.join(links)}."
    # Notes may follow the flags or the examples. Their columns and line breaks matter.
    for verbatim in (SECTION.sub("", flags), re.sub(r"\A(?:  .*\n|\n)+", lambda lines: textwrap.dedent(lines[0]), examples)):
        if verbatim.strip():
            yield block(verbatim.strip("\n"))
    if has_keys:
        yield "[Configuration](configuration.md) lists every key."
    for subcommand, _ in subcommands:
        yield from command([*path, subcommand], help_of, shared)


def render(help_of: Callable[[list[str]], str]) -> str:
    """`help_of` gives the help of a subcommand."""
    shared = {heading: section for heading, section in SECTION.findall(help_of([])) if heading in SHARED}
    paragraphs = [INTRODUCTION, *command([], help_of, shared), "## Shared flags"]
    for heading, title in SHARED.items():
        paragraphs += [f"### {title}", flag_table("Options", shared[heading])]
    return page("Commands", paragraphs)
