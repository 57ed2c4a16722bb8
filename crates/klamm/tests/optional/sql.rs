//! Tests of SQL queries on an in-process broker. `testing/conformance/sql` tests the binary with real clients.

use std::time::Duration;

use klamm::{
    client::{Client, Compression, Options, Record, TopicPartition},
    embedded::{BrokerConfig, MessageBroker},
    sql::{DatabaseEngine, DbConfig, Error, ErrorKind, TableSchema},
};
use klamm_sql::{Renderer, ResultFormat};
use klamm_testing::TempDir;
use serde_json::json;

struct SqlFixture {
    _broker: MessageBroker,
    client: Client,
    engine: DatabaseEngine,
}

impl SqlFixture {
    async fn start() -> Self {
        let broker = MessageBroker::new(BrokerConfig::default());
        broker.start().await.unwrap();
        let client = broker.client().await.unwrap();
        let engine =
            DatabaseEngine::new(DbConfig { client: Some(client.clone()), ..DbConfig::default() }).unwrap();
        Self { _broker: broker, client, engine }
    }

    async fn write(&self, topic: &str, records: &[Record]) {
        self.client.topic(topic, true).await.unwrap();
        self.client.append(&TopicPartition::new(topic, 0), records, Compression::default()).await.unwrap();
    }

    async fn query_csv(&self, sql: &str) -> Result<String, Error> {
        let rows = self.engine.execute_sql(sql).await?;
        let mut renderer = Renderer::new(ResultFormat::Csv, &rows.schema)?;
        Ok(String::from_utf8(rows.batches.iter().flat_map(|batch| renderer.push(batch).unwrap()).collect())
            .unwrap())
    }

    /// Runs a query, and asserts that its rows, as CSV lines without the header, equal `expected`.
    async fn check(&self, sql: &str, expected: &[&str]) {
        let text = self.query_csv(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
        assert_eq!(text.lines().skip(1).collect::<Vec<_>>(), expected, "{sql}");
    }
}

fn order(item: &str, price: f64) -> Record {
    Record::new(format!(r#"{{"item":"{item}","price":{price}}}"#)).key(item.to_owned()).header("region", "eu")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_are_tables() {
    let sql = SqlFixture::start().await;
    let old = Record { timestamp_ms: 86_400_000, ..order("desk", 80.0) };
    sql.write("orders", &[old, order("pen", 2.0), Record::new("?"), order("pen", 3.5)]).await;
    sql.check("SELECT * FROM orders", &["desk,80.0", "pen,2.0", ",", "pen,3.5"]).await;
    sql.check("SELECT item, sum(price) FROM orders WHERE item = 'pen' GROUP BY item", &["pen,5.5"]).await;
    sql.check("SELECT count(*) FROM orders", &["4"]).await;
    sql.check("SELECT _offset, _key FROM orders WHERE _key = 'pen' AND _offset < 3", &["1,pen"]).await;
    sql.check("SELECT _topic, _partition, _value FROM orders WHERE _offset = 2", &["orders,0,?"]).await;
    sql.check("SELECT _offset FROM orders WHERE _decode_error LIKE 'not a JSON%'", &["2"]).await;
    sql.check("SELECT item FROM orders WHERE _headers['region'] = 'eu' LIMIT 1", &["desk"]).await;
    sql.check("SELECT count(*) FROM orders WHERE _timestamp > now() - interval '1 hour'", &["3"]).await;
    sql.check("SELECT _timestamp FROM orders WHERE _timestamp < '2000-01-01'", &["1970-01-02T00:00:00Z"])
        .await;
    let joined =
        "SELECT a.item FROM orders a JOIN orders b ON a._offset = b._offset + 1 WHERE b.item = 'desk'";
    sql.check(joined, &["pen"]).await;
    sql.check("SHOW TOPICS", &["orders,1"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_returns_warnings_and_exact_decimals() {
    let sql = SqlFixture::start().await;
    sql.write("orders", &[order("pen", 2.0), Record::new("?"), order("ink", 4.0)]).await;
    let statements = "SELECT item FROM orders; SELECT '12345678901234567.89'::DECIMAL(20, 2) AS amount";
    let (rows, warnings) = sql.engine.execute_sql_with_warnings(statements).await.unwrap();
    assert_eq!(rows.to_json().unwrap(), [json!({"amount": "12345678901234567.89"})]);
    assert!(warnings.iter().any(|warning| warning.contains("orders[0] offset 1")), "{warnings:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inserted_rows_become_records() {
    let sql = SqlFixture::start().await;
    sql.write("orders", &[order("pen", 2.0), order("lamp", 30.0)]).await;
    let insert = "INSERT INTO orders (item, price, _key) SELECT upper(item), price * 2, 'again' FROM orders";
    sql.check(insert, &["2"]).await;
    let rows = [r#"again,"{""item"":""PEN"",""price"":4}""#, r#"again,"{""item"":""LAMP"",""price"":60}""#];
    sql.check("SELECT _key, _value FROM orders WHERE _offset > 1 ORDER BY price", &rows).await;
    sql.check("INSERT INTO orders VALUES ('ink', 4), (NULL, NULL)", &["2"]).await;
    sql.check(
        "SELECT _offset, _value IS NULL, item FROM orders WHERE _offset > 3",
        &["4,false,ink", "5,true,"],
    )
    .await;
    sql.write("totals", &[Record::new("begin")]).await;
    sql.check("INSERT INTO totals (key, value) SELECT 'sum', sum(price)::varchar FROM orders", &["1"]).await;
    sql.check("SELECT * FROM totals WHERE key IS NOT NULL", &["sum,100"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_join_with_topics_and_invalid_statements_fail() {
    let sql = SqlFixture::start().await;
    sql.write("orders", &[order("pen", 2.0)]).await;
    sql.check("CREATE TABLE shelves AS SELECT 'pen' AS item, 7 AS shelf", &[]).await;
    sql.check("SELECT * FROM orders JOIN shelves USING (item)", &["pen,2,7"]).await;
    sql.check("SELECT shelf, price FROM orders JOIN shelves USING (item)", &["7,2"]).await;
    let check = async |text: &str, expected_error: &str| {
        let message = sql.query_csv(text).await.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(message.contains(expected_error), "{text}: {message}");
    };
    check("SELECT nothing FROM orders", "No field named nothing").await;
    check("SELECT * FROM nowhere", "no table or topic nowhere").await;
    check("CREATE TABLE orders AS SELECT 1", "orders").await;
    check("DROP TABLE orders", "klamm topic delete orders").await;
    check("SELEC 1", "Expected").await;
}

/// Parallel readers split the offset range of a large partition, and together miss no record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_partitions_are_read_completely() {
    let sql = SqlFixture::start().await;
    let batch: Vec<_> = (0..10_000).map(|number| Record::new(format!(r#"{{"n":{number}}}"#))).collect();
    for _ in 0..13 {
        sql.write("numbers", &batch).await;
    }
    let all = "SELECT count(*), sum(n), count(DISTINCT _offset) FROM numbers";
    sql.check(all, &["130000,649935000,130000"]).await;
}

#[tokio::test]
async fn a_database_needs_no_broker() {
    let folder = TempDir::new();
    let open = || {
        DatabaseEngine::new(DbConfig { store: folder.path().display().to_string(), ..DbConfig::default() })
            .unwrap()
    };
    let (db, frieda) = (open(), json!({"Id": 1, "name": "Frieda"}));
    let users = TableSchema::new("Users").add_column("Id", "INT", false).add_column("name", "TEXT", true);
    db.create_table(users.primary_key(&["Id"])).await.unwrap();
    assert_eq!(db.insert_data("Users", vec![frieda.clone()]).await.unwrap(), 1);
    let refused = async |row| db.insert_data("Users", vec![json!({"Id": 2}), row]).await.unwrap_err();
    assert_eq!(refused(frieda.clone()).await.kind, ErrorKind::DuplicateKey);
    assert_eq!(refused(json!({"Id": 3, "nmae": ""})).await.message, "row 1: the table has no column nmae");
    assert_eq!(refused(json!({"Id": 3.5})).await.message, "row 1: field Id is not a valid Int32");
    assert_eq!(open().list_tables().await.unwrap(), ["Users"]);
    assert_eq!(open().execute_sql("SELECT * FROM \"Users\"").await.unwrap().to_json().unwrap(), [frieda]);
}

#[tokio::test]
async fn stream_resumes_in_a_new_engine() {
    let sql = SqlFixture::start().await;
    check_stream_resumes(sql.client.clone()).await;
}

#[tokio::test]
#[ignore = "run it by testing/conformance/oracle/kafka with"]
async fn stream_resumes_over_apache_kafka() {
    let bootstrap = vec![std::env::var("KLAMM_CONFORMANCE_BOOTSTRAP").unwrap()];
    check_stream_resumes(Client::new(klamm::Env::os(), Options { bootstrap, ..Options::default() })).await;
}

async fn check_stream_resumes(client: Client) {
    let folder = TempDir::new();
    let config =
        DbConfig { store: folder.path().display().to_string(), client: Some(client), ..DbConfig::default() };
    for total in [5, 10, 15] {
        let db = DatabaseEngine::new(config.clone()).unwrap();
        db.execute_sql("CREATE TABLE IF NOT EXISTS sales (price INT) WITH (format = 'json', partitions = 2)")
            .await
            .unwrap();
        db.process_stream("sales", "SELECT sum(price) AS total FROM stream", "totals").await.unwrap();
        db.insert_data("sales", vec![json!({"price": 2}), json!({"price": 3})]).await.unwrap();
        let reached = async {
            while db.execute_sql("SELECT * FROM totals").await.unwrap().to_json().unwrap()
                != [json!({"total": total})]
            {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        let reached = tokio::time::timeout(Duration::from_secs(90), reached).await;
        assert!(reached.is_ok(), "{:?}", db.execute_sql("SHOW QUERIES").await.unwrap().to_json());
    }
}
