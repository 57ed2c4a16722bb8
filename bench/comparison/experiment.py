"""What growth, scale-out, mixed and disks share: the options that choose Klamm's builds, and a table with a column for each run."""

import argparse
import json
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path

from brokers import subjects, usage
from brokers.errors import BenchError
from brokers.subjects import Subject

from . import report
from .cli import comma_list, klamm_builds, positive, start_loads
from .topic import Loads

# By label. None: what the figure times did not happen.
Figures = dict[str, float | None]


@dataclass
class Table:
    """`runs` has the figures of each case, by the label of the build. Only verified runs are added."""

    about: str
    runs: dict[str, dict[str, Figures]] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    failed: bool = False

    def add(self, case: str, subject: Subject, figures: Figures, warnings: list[str]) -> None:
        self.runs.setdefault(case, {})[subject.label] = figures
        self.notes += dict.fromkeys(f"{case}, {subject.label}: {warning}" for warning in warnings)
        print(f"{case}, {subject.label}: {'; '.join(f'{name} {cell(value)}' for name, value in figures.items())}", file=sys.stderr)

    @contextmanager
    def attempt(self, case: str, subject: Subject) -> Iterator[None]:
        """A failure ends this cluster's runs only."""
        try:
            yield
        except (BenchError, OSError) as error:
            self.failed = True
            self.notes.append(f"! {case}, {subject.label} failed: {error}")
            print(self.notes[-1], file=sys.stderr)

    def as_json(self) -> str:
        return json.dumps(asdict(self), indent=1) + "\n"

    def markdown(self) -> str:
        columns = {f"{case}: {label}": figures for case, builds in self.runs.items() for label, figures in builds.items()}
        names = dict.fromkeys(name for figures in columns.values() for name in figures)
        lines = [["figure", *columns], *([name, *(cell(figures.get(name)) for figures in columns.values())] for name in names)]
        widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
        head, *body = ([line[0].ljust(widths[0]), *map(str.rjust, line[1:], widths[1:], strict=False)] for line in lines)
        rule = ["-" * widths[0], *(":".rjust(width, "-") for width in widths[1:])]
        rows = [f"| {' | '.join(line)} |" for line in (head, rule, *body)]
        return "\n".join([self.about, "", *rows, "", *(f"- {note}" for note in self.notes), ""])


def cell(value: float | None) -> str:
    return str(value) if isinstance(value, int) else report.number(value)


def sizes(text: str) -> list[float]:
    return sorted({positive(each) for each in comma_list(text)})


def new_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--binary", action="append", default=[], metavar="[LABEL=]PATH", help="a Klamm build, instead of building one; may be repeated")
    add("-c", "--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the brokers; may be repeated")
    add("--no-build", action="store_true", help="take the broker in the target folder, and the installed client, as they are")
    add("--json", type=Path, metavar="FILE", help="write the figures")
    add("--markdown", type=Path, metavar="FILE", help="write the table")
    add("--folder", type=Path, metavar="DIR", help="where the data goes; on a disk (default: $TMPDIR)")
    parser.set_defaults(perf=None)
    return parser


def builds(arguments: argparse.Namespace, minio: Path | None = None) -> list[Subject]:
    found = [subjects.klamm(label, path, arguments.set, minio) for label, path in klamm_builds(arguments)]
    if len({subject.label for subject in found}) < len(found):
        raise BenchError("two builds have the same label; name each: --binary LABEL=PATH")
    return found


def tabulate(arguments: argparse.Namespace, table: Table, fill: Callable[[Table], None]) -> int:
    """Prints the table, also after an interrupt, and returns the exit status."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for path in filter(None, (arguments.json, arguments.markdown)):
            path.touch()  # a wrong path fails now, and not after the run
        try:
            fill(table)
        finally:
            if table.runs or table.failed:
                print(table.markdown(), end="")
                if arguments.markdown:
                    arguments.markdown.write_text(table.markdown())
                if arguments.json:
                    arguments.json.write_text(table.as_json())
        return int(table.failed)
    except (BenchError, OSError) as error:
        print(f"{sys.argv[0]}: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return 130


def run(arguments: argparse.Namespace, experiment: Callable[[argparse.Namespace, Loads, Table], None], java: bool = False) -> int:
    """Like `tabulate`, with the clients of `compare-brokers`."""

    def fill(table: Table) -> None:
        with ExitStack() as stack:
            loads, versions = start_loads(arguments, java, stack)
            table.about = f"{usage.machine()}; {', '.join([versions, *arguments.set])}. One run for each column."
            experiment(arguments, loads, table)

    return tabulate(arguments, Table(""), fill)
