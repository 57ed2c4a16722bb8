"""Random statements give PostgreSQL's result, or an error. `python -m differential` runs more seeds."""

import pytest
from differential.report import Report
from differential.results import Result, difference, parse_value
from differential.search import Options, search
from differential.verdicts import Outcome

SEEDS = range(6)
REFUSED_SHARE_MAX = 0.03
SKIPPED_SHARE_MAX = 0.10

BOOLEAN, BIGINT, INT, TEXT, DOUBLE, DATE, TIMESTAMP, INTERVAL, NUMERIC = 16, 20, 23, 25, 701, 1082, 1114, 1186, 1700


def test_random_statements_match_postgres():
    report = Report()
    search(SEEDS, Options(statements=200, shrink_seconds=0), report)
    report.print_summary()
    assert report.counts[Outcome.DIFFERENT] == 0
    assert report.counts[Outcome.INTERNAL] == 0
    assert report.refused_share <= REFUSED_SHARE_MAX
    assert report.skipped_share <= SKIPPED_SHARE_MAX


def result(name, *cells):
    return Result([name], [(parse_value(*cell),) for cell in cells], "")


@pytest.mark.parametrize(
    ("name", "expected", "actual", "is_same"),
    [
        ("c1", (INT, "2"), (NUMERIC, "2.00"), True),
        ("c1", (NUMERIC, "0.1"), (DOUBLE, "0.1"), True),
        ("approx1", (NUMERIC, "0.33333333333333333333"), (NUMERIC, "0.333333333333"), True),
        ("c1", (INTERVAL, "1 year -00:00:01.5"), (INTERVAL, "12 mons -00:00:01.500"), True),
        ("c1", (BIGINT, "9007199254740993"), (BIGINT, "9007199254740992"), False),
        ("c1", (NUMERIC, "1706745599.001"), (DOUBLE, "1706745599"), False),
        ("c1", (TIMESTAMP, "2024-02-29 00:00:00"), (DATE, "2024-02-29"), False),
        ("c1", (INTERVAL, "1 day"), (INTERVAL, "24:00:00"), False),
        ("c1", (INTERVAL, "1 mon"), (INTERVAL, "30 days"), False),
        ("c1", (BOOLEAN, "t"), (INT, "1"), False),
        ("c1", (INT, "1"), (TEXT, "1"), False),
    ],
)
def test_comparison_tolerates_only_intended_differences(name, expected, actual, is_same):
    assert (difference(result(name, expected), result(name, actual), is_ordered=False) is None) == is_same


def test_comparison_counts_duplicates_and_checks_a_total_order():
    one, two = (INT, "1"), (INT, "2")
    assert difference(result("c1", one, one, two), result("c1", one, two, two), is_ordered=False)
    assert difference(result("c1", one, two), result("c1", two, one), is_ordered=True)
    assert not difference(result("c1", one, two), result("c1", two, one), is_ordered=False)
