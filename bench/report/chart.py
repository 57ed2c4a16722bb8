"""A bar chart of Klamm beside Apache Kafka, as SVG. Pure."""

from collections.abc import Iterator, Sequence
from html import escape

from comparison.report import number

SERIES = (("Klamm", "#0b7285"), ("Apache Kafka", "#adb5bd"))
WIDTH, MARGIN, LABEL_WIDTH, BAR_WIDTH_MAX = 720, 16, 250, 400
HEADER_HEIGHT, BAR_HEIGHT, GROUP_HEIGHT = 64, 15, 42


def text(x: float, y: float, words: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}"{attributes}>{escape(words)}</text>'


def bar(x: float, y: float, width: float, colour: str) -> str:
    return f'<rect x="{x:.0f}" y="{y:.0f}" width="{max(width, 1):.0f}" height="{BAR_HEIGHT - 1}" fill="{colour}"/>'


def bars(title: str, groups: Sequence[tuple[str, Sequence[float]]]) -> str:
    """Each group is a label, and a value for each of `SERIES`. The axis is linear, and starts at zero."""
    height = HEADER_HEIGHT + len(groups) * GROUP_HEIGHT
    scale = BAR_WIDTH_MAX / max(value for _, values in groups for value in values)

    def elements() -> Iterator[str]:
        yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" font-family="sans-serif" font-size="13">'
        yield '<rect width="100%" height="100%" fill="white"/>'
        yield text(MARGIN, 24, title, ' font-size="15" font-weight="bold"')
        for index, (name, colour) in enumerate(SERIES):
            yield bar(LABEL_WIDTH + 90 * index, 36, BAR_HEIGHT, colour) + text(LABEL_WIDTH + 90 * index + 20, 48, name)
        for row, (label, values) in enumerate(groups):
            top = HEADER_HEIGHT + row * GROUP_HEIGHT
            yield text(LABEL_WIDTH - 10, top + BAR_HEIGHT + 4, label, ' text-anchor="end"')
            for index, (value, (_, colour)) in enumerate(zip(values, SERIES, strict=True)):
                y = top + index * BAR_HEIGHT
                yield bar(LABEL_WIDTH, y, value * scale, colour) + text(LABEL_WIDTH + value * scale + 6, y + 12, number(value))
        yield "</svg>\n"

    return "\n".join(elements())
