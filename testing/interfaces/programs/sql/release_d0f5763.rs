//! A program of d0f5763 that joins a table with a topic.

use klamm::{
    embedded::{BrokerConfig, MessageBroker},
    sql::{DatabaseEngine, DbConfig, TableSchema},
};
use serde_json::json;

#[tokio::test]
async fn joins_a_table_with_a_topic() {
    let broker = MessageBroker::new(BrokerConfig::default());
    broker.start().await.unwrap();
    let client = Some(broker.client().await.unwrap());
    let db = DatabaseEngine::new(DbConfig { client, ..DbConfig::default() }).unwrap();

    let users = TableSchema::new("users").add_column("id", "BIGINT", false).add_column("name", "TEXT", true);
    db.create_table(users.primary_key(&["id"])).await.unwrap();
    assert_eq!(db.insert_data("users", vec![json!({"id": 1, "name": "Frieda"})]).await.unwrap(), 1);
    db.execute_sql("CREATE TABLE clicks (id BIGINT) WITH (format = 'json')").await.unwrap();
    db.execute_sql("INSERT INTO clicks VALUES (1), (1)").await.unwrap();

    let query = "SELECT name, count(*) AS clicks FROM clicks JOIN users USING (id) GROUP BY name";
    let rows = db.execute_sql(query).await.unwrap();
    assert_eq!(rows.to_json().unwrap(), [json!({"name": "Frieda", "clicks": 2})]);
    assert_eq!(db.list_tables().await.unwrap(), ["clicks", "users"]);
    broker.stop().await;
}
