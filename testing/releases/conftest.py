"""Registers the marker and the modules whose assertions pytest explains, and splits the tests among the processes of `run`."""

import pytest

pytest.register_assert_rewrite("consumer_groups", "mirrors", "replication", "schemas", "share_groups", "sql_objects")
pytest.register_assert_rewrite("audit", "bundles", "iceberg_tables", "roles")
pytest.register_assert_rewrite("caps", "journal_store", "owners", "parts", "replica_directories", "retry_backoff")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", default="0/1", metavar="INDEX/COUNT", help="run every COUNT-th selected test, from INDEX on")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "optional: needs a klamm with the features sql and slatedb")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    index, count = map(int, config.getoption("--part").split("/"))
    items[:] = items[index::count]
