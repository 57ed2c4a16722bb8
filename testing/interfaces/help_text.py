"""Commands, flags and configuration keys, read from what `--help` prints. Descriptions are no promise. Pure."""

import re
from collections.abc import Callable

from snapshot import Snapshot

PLACEHOLDER = r"<[^>]+>|\[[^\]]+\]"
OPTION = re.compile(rf" +(?:(-\w)(?:, )?)?(--[\w-]+)?((?:\.\.\.)?(?:[ =]?(?:{PLACEHOLDER})(?:\.\.\.)?)*)")


def entries(help_text: str, section: str) -> list[str]:
    """The entries of a section, each with the lines that continue it."""
    match = re.search(rf"^{section}:\n((?: .*\n|\n)*)", help_text, re.MULTILINE)
    return re.findall(r"^ {2,6}\S.*\n(?: {7}.*\n|\n)*", match[1], re.MULTILINE) if match else []


def commands(help_of: Callable[[list[str]], str]) -> Snapshot:
    """`help_of` gives the help of a subcommand."""
    snapshot = Snapshot()
    paths: list[list[str]] = [[]]
    for path in paths:
        help_text = help_of(path)
        add_command(snapshot, " ".join(["klamm", *path]), help_text)
        paths += [[*path, entry.split()[0]] for entry in entries(help_text, "Commands")]
    return snapshot


def add_command(snapshot: Snapshot, command: str, help_text: str) -> None:
    snapshot.accepts(command)
    usage = re.findall(r"^Usage: (.*)", help_text, re.MULTILINE)[0]
    if "<COMMAND>" in usage:
        snapshot.requirements[f"{command} COMMAND"] = command
    if "|" in usage:
        snapshot.requirements[f"{command} with one of a group of arguments"] = command
    for position, entry in enumerate(entries(help_text, "Arguments"), 1):
        subject, placeholder = f"{command} argument {position}", entry.split()[0]
        snapshot.accepts(subject, "one value", *(["several values"] if placeholder.endswith("...") else []))
        if placeholder.startswith("<"):
            snapshot.requirements[subject] = command
        add_values(snapshot, subject, entry)
    headings = re.findall(r"^(\w[\w ]*):\n {2,6}-", help_text, re.MULTILINE)
    for entry in [entry for heading in headings for entry in entries(help_text, heading)]:
        short, long, values = OPTION.findall(entry)[0]
        subject, placeholders = f"{command} {long or short}", re.findall(PLACEHOLDER, values)
        counts = range(sum(each.startswith("<") for each in placeholders), len(placeholders) + 1)
        snapshot.accepts(subject, *(["no value", "one value", "two values", "three values"][count] for count in counts))
        if short and long:
            snapshot.accepts(f"{command} {short}", long)
        if re.search(rf" {long or short}(?![\w-])", usage):
            snapshot.requirements[subject] = command
        add_values(snapshot, subject, entry)


def add_values(snapshot: Snapshot, subject: str, entry: str) -> None:
    """Clap lists possible values on one line, or one below the other if they have descriptions."""
    listed = re.findall(r"\[possible values: ([^\]]*)\]", " ".join(entry.split()))
    described = re.findall(r"^ +- ([^\s:]+)", entry.partition("Possible values:")[2], re.MULTILINE)
    for value in [*(listed[0].split(", ") if listed else []), *described]:
        snapshot.accepts(f"{subject} = {value}")
        snapshot.requirements[f"{subject} is one of its listed values"] = subject


def keys_and_variables(serve_help: str) -> tuple[Snapshot, Snapshot]:
    """The configuration keys of `klamm serve --help`, and their environment variables."""
    keys, variables = Snapshot(), Snapshot()
    listing = serve_help.partition("\nConfiguration keys")[2]
    for key, variable, body in re.findall(r"^  ([\w.]+)\s+(?:\[.*\]\s+)?(KLAMM_\S+)\n((?: {6}.*(?:\n|$))+)", listing, re.MULTILINE):
        variables.accepts(variable, key)
        if key.endswith(".KEY"):
            for each in re.findall(r"^ +([a-z0-9.]+)$", body, re.MULTILINE):
                keys.accepts(key.removesuffix("KEY") + each)
        else:
            add_key(keys, key, body)
    return keys, variables


def add_key(keys: Snapshot, key: str, body: str) -> None:
    """The last paragraph of `body` says what the value may be."""
    kinds = r"true or false|a whole number from|bytes from|milliseconds from|one of|some of|a comma-separated list of|HOST:PORT"
    starts = [match.start() for match in re.finditer(rf"(?<=\.\n) +({kinds})", body)]
    kind = " ".join(body[starts[-1] :].split()) if starts else ""
    empty = ["empty"] if kind.endswith(("or nothing", "or empty")) else []
    if numbers := re.match(r"(.+) from (-?\d+) to (-?\d+)", kind):
        keys.accepts(key, numbers[1], *empty)
        keys.ranges[key] = (int(numbers[2]), int(numbers[3]))
    elif words := re.match(r"(one|some|a comma-separated list) of (.+?)(?:, (?:or|with) .*)?$", kind):
        keys.accepts(key, *words[2].split(", "), *([] if words[1] == "one" else ["a list"]), *empty)
    elif kind.startswith("HOST:PORT"):
        keys.accepts(key, "an address", *empty)
    else:
        keys.accepts(key, *(["true", "false", *empty] if kind else ["any"]))
