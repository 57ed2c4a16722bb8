"""docs/reference/metrics.md, from the text of `/metrics`. Pure."""

import re

from markdown import code, page, prose, table

INTRODUCTION = """This page lists the metrics at `/metrics`. [Health and metrics](../operate/monitoring.md) shows how to use them.
A histogram has the series `_bucket`, `_sum` and `_count`.
A binary with the feature `sql` also has metrics of [materialized views](../use/sql/views.md#watching-a-view)."""
# The labels of the metrics that have no series in the brokers of references.py: they need a journal store, a fault or another client.
UNOBSERVED = {
    "klamm_journal_backlog_ratio": [],
    "klamm_health_problems": ["kind"],
    "klamm_topic_unwritable": ["topic"],
    "klamm_client_metric": ["metric", "client", "client_instance", "of_…"],
}


def types(exposition: str) -> dict[str, str]:
    return dict(re.findall(r"^# TYPE (\S+) (\S+)$", exposition, re.MULTILINE))


def labels(exposition: str) -> dict[str, list[str]]:
    """The label names of each family that has series, in their order."""
    found = dict(UNOBSERVED)
    for family, kind in types(exposition).items():
        suffix = {"counter": "_total", "histogram": "_count"}.get(kind, "")
        if series := re.findall(rf"^{family}{suffix}(?:\{{(.*)\}})? ", exposition, re.MULTILINE):
            found[family] = list(dict.fromkeys(re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', ",".join(series))))
    return found


def without_series(exposition: str) -> set[str]:
    return types(exposition).keys() - labels(exposition).keys()


def render(exposition: str) -> str:
    descriptions, names = dict(re.findall(r"^# HELP (\S+) (.*)$", exposition, re.MULTILINE)), labels(exposition)
    rows = (
        [code(family + "_total" * (kind == "counter")), kind, ", ".join(map(code, names[family])), prose(descriptions[family])]
        for family, kind in sorted(types(exposition).items())
    )
    return page("Metrics", [INTRODUCTION, table(["metric", "type", "labels", "meaning"], rows)])
