//! SQL for Rust programs: stored tables, topics as tables, and continuous queries over topics. It needs the feature `sql`.
//!
//! ```
//! use klamm::embedded::{BrokerConfig, MessageBroker};
//! use klamm::sql::{DatabaseEngine, DbConfig, TableSchema};
//! use serde_json::json;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let broker = MessageBroker::new(BrokerConfig::default());
//! broker.start().await?;
//! let db = DatabaseEngine::new(DbConfig { client: Some(broker.client().await?), ..DbConfig::default() })?;
//!
//! let users = TableSchema::new("users").add_column("id", "BIGINT", false).add_column("name", "TEXT", true);
//! db.create_table(users.primary_key(&["id"])).await?;
//! db.insert_data("users", vec![json!({"id": 1, "name": "Frieda"})]).await?;
//!
//! db.execute_sql("CREATE TABLE clicks (id BIGINT) WITH (format = 'json'); INSERT INTO clicks VALUES (1), (1)").await?;
//! let query = "SELECT name, count(*) AS clicks FROM clicks JOIN users USING (id) GROUP BY name";
//! assert_eq!(db.execute_sql(query).await?.to_json()?, [json!({"name": "Frieda", "clicks": 2})]);
//!
//! // From now on, the table and the topic `totals` follow the clicks.
//! db.process_stream("clicks", query, "totals").await?;
//! assert_eq!(db.list_tables().await?, ["clicks", "totals", "users"]);
//! # Ok(())
//! # }
//! ```
//!
//! Code map: this file has the public API. `served` is the database that a broker serves over HTTP and the PostgreSQL protocol.

pub(crate) mod served;

use std::sync::Arc;

use klamm_client::Client;
use klamm_registry_client::RegistryClient;
use klamm_sql::{
    Access, Caller, ClientHost, Database, FileAccess, Host, OpenStore, Settings, json_rows, quoted,
};
pub use klamm_sql::{
    Answer, ColumnSchema, Error, ErrorKind, Limits, Session, Statement, TableSchema, TransactionStatus, arrow,
};
use serde_json::Value;

use self::arrow::{
    array::RecordBatch,
    datatypes::{Schema, SchemaRef},
};
use crate::{Env, stores::environment};

/// The settings of a database. By default it is in memory, and is not connected to a broker.
#[derive(Clone)]
pub struct DbConfig {
    /// Where tables are stored: a directory, a URL such as `s3://bucket/prefix`, or `memory:`.
    pub store: String,
    /// A client of Klamm or of Apache Kafka. The topics that it may read are tables.
    pub client: Option<Client>,
    /// Whether the materialized views of the store run in this program. Only one program should run them.
    pub runs_views: bool,
    /// The resource limits of statements.
    pub limits: Limits,
}

impl Default for DbConfig {
    fn default() -> Self {
        Self { store: "memory:".to_owned(), client: None, runs_views: true, limits: Limits::default() }
    }
}

/// A database in this process. Clones share the same database. Each call fails with the [`Error`] of its statement.
#[derive(Clone)]
pub struct DatabaseEngine(pub(crate) Arc<Database>);

/// The complete result of a statement.
#[derive(Debug, Clone)]
pub struct Rows {
    /// The columns.
    pub schema: SchemaRef,
    /// The rows.
    pub batches: Vec<RecordBatch>,
}

/// The `Host` of a [`DatabaseEngine`] that a program opened.
struct EmbeddedHost {
    brokers: ClientHost,
    registry: Option<RegistryClient>,
}

impl Host for EmbeddedHost {
    fn client(&self, caller: &Caller) -> Option<Client> {
        self.brokers.client(caller)
    }

    fn registry(&self, _: &Caller) -> Option<RegistryClient> {
        self.registry.clone()
    }

    fn allows(&self, caller: &Caller, access: Access, name: &str) -> bool {
        self.brokers.allows(caller, access, name)
    }

    fn runs_views_of(&self, broker: i32) -> bool {
        self.brokers.runs_views_of(broker)
    }
}

impl DatabaseEngine {
    /// Opens a database. Its materialized views resume where they stopped.
    ///
    /// # Errors
    /// If the store's URL is invalid.
    pub fn new(config: DbConfig) -> Result<Self, Error> {
        Self::with_registry(config, None)
    }

    /// Like [`Self::new`], but the topics' schemas come from `registry`, if there is one, and not from the cluster's own.
    pub fn with_registry(
        DbConfig { store, client, runs_views, limits }: DbConfig,
        registry: Option<RegistryClient>,
    ) -> Result<Self, Error> {
        let settings =
            Settings { store: Some(store), open: store_opener(), files: FileAccess::All, runs_views, limits };
        Ok(Self(Arc::new(Database::open(
            Env::os(),
            EmbeddedHost { brokers: ClientHost(client), registry },
            settings,
        )?)))
    }

    /// Opens a session, for statements with parameters, for transactions that span calls, and for results that don't fit in memory.
    pub fn session(&self) -> Session {
        self.0.session(Caller::PROGRAM, None).with_transactions()
    }

    /// Runs statements in order, and stops at the first that fails. Returns the rows of the last one. Warnings go to the log. Each
    /// statement commits by itself, unless it stands between `BEGIN` and `COMMIT`.
    pub async fn execute_sql(&self, sql: &str) -> Result<Rows, Error> {
        let (rows, warnings) = self.execute_sql_with_warnings(sql).await?;
        for warning in warnings {
            tracing::warn!(warning, "a statement of SQL has a warning");
        }
        Ok(rows)
    }

    /// Like `execute_sql`, and also returns the statements' warnings about data that they could not decode or skipped.
    pub async fn execute_sql_with_warnings(&self, sql: &str) -> Result<(Rows, Vec<String>), Error> {
        let (session, mut warnings) = (self.session(), Vec::new());
        let mut rows = Rows { schema: Schema::empty().into(), batches: Vec::new() };
        for statement in Statement::split(sql)? {
            let mut result = session.run(statement, Vec::new()).await?;
            rows = Rows { schema: Arc::clone(result.schema()), batches: Vec::new() };
            while let Some(batch) = result.next().await? {
                rows.batches.push(batch);
            }
            warnings.extend_from_slice(result.warnings());
        }
        if session.transaction_status() != TransactionStatus::Idle {
            let message = "the transaction has no COMMIT, and was rolled back; a session() keeps one open between calls";
            return Err(Error { kind: ErrorKind::Invalid, message: message.to_owned() });
        }
        Ok((rows, warnings))
    }

    /// Creates an empty table.
    pub async fn create_table(&self, schema: TableSchema) -> Result<(), Error> {
        self.execute_sql(&schema.to_sql()?).await.map(drop)
    }

    /// Inserts JSON objects into a table or a topic, and returns their number. If one does not match the columns, none is inserted.
    pub async fn insert_data(&self, table: &str, rows: Vec<Value>) -> Result<u64, Error> {
        self.session().insert(table.to_owned(), rows).await
    }

    /// Returns the sorted names of all tables, views and topics.
    pub async fn list_tables(&self) -> Result<Vec<String>, Error> {
        let rows = self.execute_sql("SHOW TABLES").await?.to_json()?;
        Ok(rows.iter().filter_map(|row| row["name"].as_str()).map(str::to_owned).collect())
    }

    /// Maintains the results of a query over `topic` in the table and topic `output`. The query may refer to the topic as `stream`. This
    /// creates a materialized view unless `output` exists, so a program can call it at each start.
    pub async fn process_stream(&self, topic: &str, sql: &str, output: &str) -> Result<(), Error> {
        let query = Statement::one(sql)?.renaming("stream", topic)?;
        self.execute_sql(&format!("CREATE MATERIALIZED VIEW IF NOT EXISTS {} AS {query}", quoted(output)))
            .await
            .map(drop)
    }
}

impl Rows {
    /// Converts each row to a JSON object. NaN, the infinities, and decimals that a JSON number would round become strings. A second column
    /// named `id` becomes `id_1`.
    ///
    /// # Errors
    /// If a column can't be written as JSON.
    pub fn to_json(&self) -> Result<Vec<Value>, Error> {
        let batches = self.batches.iter().map(json_rows).collect::<Result<Vec<_>, _>>()?;
        Ok(batches.into_iter().flatten().collect())
    }
}

/// Returns a function that opens object stores as the broker does, with the same credentials.
fn store_opener() -> Arc<OpenStore> {
    Arc::new(|url| {
        let objects = klamm_store_object::objects(url, &environment())?;
        Ok((objects.store, objects.prefix))
    })
}
