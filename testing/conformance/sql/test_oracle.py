"""The statements in `oracle/`, one on each line, give the result of a real PostgreSQL. One that begins with `?` may be refused.

They are the forms that the random generator does not reach: rare functions, and plans that need large inputs or an exact shape.
"""

import asyncio
import re
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path

import asyncpg
import pytest
from differential.results import difference
from differential.servers import Failure, empty_servers, start_postgres

SCRIPTS = sorted(Path(__file__).with_name("oracle").glob("*.sql"))


@pytest.fixture(scope="module")
def postgres_url():
    with start_postgres() as url:
        yield url


def is_ordered(query):
    while (outer := re.sub(r"\([^()]*\)", "", query)) != query:
        query = outer
    return "ORDER BY" in query


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda path: path.stem)
def test_script_matches_postgres(script, postgres_url):
    faults = []
    with empty_servers(postgres_url) as servers:
        for line in script.read_text().splitlines():
            if not line or line.startswith("--"):
                continue
            statement = line.removeprefix("? ")
            expected, actual = servers.main.postgres.must(statement), servers.main.klamm.run(statement)
            if not isinstance(actual, Failure):
                fault = difference(expected, actual, is_ordered(statement))
            else:
                fault = actual.message if statement == line or actual.sqlstate.startswith(("XX", "08")) else None
            if fault:
                faults.append(f"{statement}\n    {fault}")
    assert not faults, "\n".join(faults)


def test_parameters_match_postgres(postgres_url):
    moment, span = datetime(2024, 1, 1), timedelta(days=3, hours=2)
    cases = [
        ("SELECT 'at ' || $1, $2::text", moment, 1e20),
        ("SELECT TIMESTAMP '2024-03-01' - $1 > $2, DATE '2024-03-01' - $3", moment, span, 3),
        ("SELECT TIMESTAMP '2024-03-01' - $1 > INTERVAL '1 day', $2 - $1 < INTERVAL '1 day'", moment, moment + span),
        ("SELECT round($1 / -3, 1), trunc($1 + 1, 2)", Decimal("2.675")),
        ("SELECT $1::int, $2::int", 2.5, Decimal("2.5")),
        ("SELECT (CASE WHEN false THEN abs($1) ELSE -0.5 END)::int", Decimal("1.5")),
        ("SELECT round($1), round($2), 7 / $3", 2.5, Decimal("2.5"), 2),
        ("SELECT $1::timestamp(0), $2::timestamp(3)", moment + timedelta(seconds=0.5), "2024-01-01 10:00:00.0006"),
    ]
    with empty_servers(postgres_url) as servers:
        for query, *values in cases:
            assert not difference(servers.main.postgres.run(query, values), servers.main.klamm.run(query, values), is_ordered=False)


def test_a_driver_does_not_cut_a_decimal_parameter(broker):
    async def fetch():
        connection = await asyncpg.connect(broker.url())
        query = "SELECT sum(n) * $1, $2::numeric FROM (VALUES (7::bigint)) AS t (n)"
        row = await connection.fetchrow(query, Decimal("0.5"), digits)
        await connection.close()
        return tuple(row)

    digits = Decimal("0.1234567890123456")
    assert asyncio.run(fetch()) == (Decimal("3.5"), digits)
