"""A project of dbt-postgres with its default settings: a seed, a view, a table and incremental models, their tests and their docs."""

import json
import subprocess

import pytest
from harness import CACHE, CLEAN

# dbt then contacts nothing but the broker.
OFFLINE = {"DO_NOT_TRACK": "1", "DBT_SEND_ANONYMOUS_USAGE_STATS": "false", "DBT_VERSION_CHECK": "false"}
PROFILE = """
shop:
  target: test
  outputs:
    test: {{type: postgres, host: {0}, port: {1}, user: analyst, password: "", dbname: klamm, schema: public}}
"""
PROPERTIES = """
sources:
  - {name: kafka, schema: public, tables: [{name: orders}]}
models:
  - name: priced
    columns:
      - name: item
        data_tests:
          - not_null
          - accepted_values: {arguments: {values: [pen, ink]}}
          - relationships: {arguments: {to: "ref('prices')", field: item}}
  - {name: latest, columns: [{name: item, data_tests: [unique]}]}
"""
FILES = {
    "dbt_project.yml": "{name: shop, profile: shop, flags: {send_anonymous_usage_stats: false}}",
    "seeds/prices.csv": "item,price,since,is_stocked\npen,2.5,2026-01-02,true\nink,4,2026-03-04,false\n",
    "models/properties.yml": PROPERTIES,
    "models/priced.sql": """select o.id, o.item, o.n * p.price as amount
        from {{ source('kafka', 'orders') }} o join {{ ref('prices') }} p on p.item = o.item""",
    "models/totals.sql": "{{ config(materialized='table') }} select item, sum(amount) as total from {{ ref('priced') }} group by item",
    "models/large.sql": "select item from {{ ref('totals') }} where total > 6",
    "models/history.sql": """{{ config(materialized='incremental') }} select id, item from {{ ref('priced') }}
        {% if is_incremental() %} where id > (select max(id) from {{ this }}) {% endif %}""",
    "models/latest.sql": """{{ config(materialized='incremental', unique_key='item') }}
        select item, max(id) as id from {{ ref('priced') }} group by item""",
}


@pytest.fixture
def project(broker, folder):
    for name, text in (FILES | {"profiles.yml": PROFILE.format(*broker.postgres.split(":"))}).items():
        (path := folder / "shop" / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return folder / "shop"


def dbt(project, *arguments):
    environment = CLEAN | OFFLINE | {"HOME": str(project)}
    done = subprocess.run([CACHE / "dbt/bin/dbt", *arguments], cwd=project, env=environment, text=True, capture_output=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_project(broker, project):
    def contents():
        queries = ["totals ORDER BY 1", "large ORDER BY 1", "history ORDER BY 1", "latest ORDER BY 1"]
        return [broker.sql(f"SELECT * FROM {query}") for query in queries]

    broker.produce("orders", [{"id": 1, "item": "pen", "n": 2}, {"id": 2, "item": "ink", "n": 2}])
    dbt(project, "build")
    assert contents() == [[("ink", 8), ("pen", 5)], [("ink",)], [(1, "pen"), (2, "ink")], [("ink", 2), ("pen", 1)]]

    broker.produce("orders", [{"id": 3, "item": "pen", "n": 1}])
    expected = [[("ink", 8), ("pen", 7.5)], [("ink",), ("pen",)], [(1, "pen"), (2, "ink"), (3, "pen")], [("ink", 2), ("pen", 3)]]
    for arguments in [["build"], ["build", "--full-refresh"]]:
        dbt(project, *arguments)
        assert contents() == expected
        assert [name for name, *_ in broker.sql("SHOW TABLES")] == ["history", "large", "latest", "orders", "priced", "prices", "totals"]

    dbt(project, "docs", "generate")
    catalog = json.loads((project / "target/catalog.json").read_text())
    described = {node["metadata"]["name"]: node for node in [*catalog["nodes"].values(), *catalog["sources"].values()]}
    assert [described[name]["metadata"]["type"] for name in ["priced", "totals", "orders"]] == ["VIEW", "BASE TABLE", "BASE TABLE"]
    assert [column["type"] for column in described["prices"]["columns"].values()] == ["text", "double precision", "date", "boolean"]
