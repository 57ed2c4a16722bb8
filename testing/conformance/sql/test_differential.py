"""Random statements give PostgreSQL's result, or an error. `python -m differential` runs more seeds."""

from differential.report import Report
from differential.search import Options, search
from differential.verdicts import Outcome

SEEDS = range(4)
REFUSED_SHARE_MAX = 0.05
SKIPPED_SHARE_MAX = 0.10


def test_random_statements_match_postgres():
    report = Report()
    search(SEEDS, Options(statements=200, shrink_seconds=0), report)
    report.print_summary()
    assert report.counts[Outcome.DIFFERENT] == 0
    assert report.counts[Outcome.INTERNAL] == 0
    assert report.refused_share <= REFUSED_SHARE_MAX
    assert report.skipped_share <= SKIPPED_SHARE_MAX
