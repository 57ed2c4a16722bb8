//! The snippets with which readers query a table through the catalog.

use serde::Serialize;
use utoipa::ToSchema;

use super::TableStatus;

/// The text that makes one reader query a table.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ReaderSnippet {
    /// `DuckDB`, `pyiceberg`, `Spark` or `Trino`.
    pub reader: &'static str,
    /// The text to copy. It has no login.
    pub text: String,
}

/// A table's status, and how to read the table.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct TableDetails {
    /// The status.
    #[serde(flatten)]
    pub status: TableStatus,
    /// The URL of the REST catalog.
    pub catalog_url: String,
    /// A snippet for each reader.
    pub snippets: Vec<ReaderSnippet>,
}

impl TableDetails {
    /// Adds the snippets for this catalog to a status.
    pub fn new(status: TableStatus, catalog_url: String) -> Self {
        Self { snippets: snippets(&catalog_url, &status.namespace, &status.table), status, catalog_url }
    }
}

/// Returns a snippet for each reader. The names have only the characters of a topic's name, so no quotes.
fn snippets(catalog_url: &str, namespace: &str, table: &str) -> Vec<ReaderSnippet> {
    let url = catalog_url.replace('\'', "%27").replace('"', "%22").replace('\\', "%5C");
    let duckdb = format!(
        r#"ATTACH '' AS klamm (TYPE iceberg, ENDPOINT '{url}', AUTHORIZATION_TYPE 'none');
SELECT * FROM klamm.{namespace}."{table}" LIMIT 10;"#
    );
    let pyiceberg = format!(
        r#"from pyiceberg.catalog import load_catalog
catalog = load_catalog("klamm", type="rest", uri="{url}")
print(catalog.load_table(("{namespace}", "{table}")).scan(limit=10).to_arrow())"#
    );
    let spark = format!(
        r"# Spark needs the iceberg-spark-runtime jar for its version.
spark-sql --conf spark.sql.catalog.klamm=org.apache.iceberg.spark.SparkCatalog \
  --conf spark.sql.catalog.klamm.type=rest \
  --conf 'spark.sql.catalog.klamm.uri={url}' \
  -e 'SELECT * FROM klamm.{namespace}.`{table}` LIMIT 10'"
    );
    let trino = format!(
        r#"# etc/catalog/klamm.properties; also enable the file system of the table's location.
connector.name=iceberg
iceberg.catalog.type=rest
iceberg.rest-catalog.uri={url}
# SELECT * FROM klamm.{namespace}."{table}" LIMIT 10;"#
    );
    let texts = [("DuckDB", duckdb), ("pyiceberg", pyiceberg), ("Spark", spark), ("Trino", trino)];
    texts.into_iter().map(|(reader, text)| ReaderSnippet { reader, text }).collect()
}
