//! Creates the tables if they are missing.

use klamm_store_remote::{Failure, with_deadline};

use crate::server::ServerConnections;

/// Queries whether the tables exist, and whether the schema exists and may be used.
const TABLES_EXIST_SQL: &str = "SELECT to_regclass('journal') IS NOT NULL AND to_regclass('blobs') IS NOT NULL, \
    current_schema() IS NOT NULL";

/// Queries whether both tables have their keys, on which fencing rests. `pg_restore` adds them last.
const KEYS_EXIST_SQL: &str = "SELECT count(DISTINCT indrelid) = 2 FROM pg_index \
    WHERE indrelid IN (to_regclass('journal'), to_regclass('blobs')) AND indisunique AND indisvalid";

/// An advisory lock that serializes table creation among brokers that start at the same time. Only Klamm uses this lock key.
const ADVISORY_LOCK_SQL: &str = "SELECT pg_advisory_xact_lock(5430275893)";

/// Creates the tables. PostgreSQL's compression is off, because values are already compressed where that pays. Autovacuum runs without a
/// cost delay: deleted rows release their space only when vacuumed, and the journal is written and deleted constantly.
const CREATE_TABLES_SQL: &str = "
CREATE TABLE IF NOT EXISTS journal (
    shard bigint, key_epoch bigint, slot bigint, value bytea NOT NULL, PRIMARY KEY (shard, key_epoch, slot)
) WITH (autovacuum_vacuum_cost_delay = 0, toast.autovacuum_vacuum_cost_delay = 0);
ALTER TABLE journal ALTER value SET STORAGE EXTERNAL;
CREATE TABLE IF NOT EXISTS blobs (
    name text COLLATE \"C\", part bigint, bytes bigint NOT NULL, value bytea NOT NULL, PRIMARY KEY (name, part)
) WITH (autovacuum_vacuum_cost_delay = 0, toast.autovacuum_vacuum_cost_delay = 0,
    autovacuum_vacuum_scale_factor = 0.05, toast.autovacuum_vacuum_scale_factor = 0.05);
ALTER TABLE blobs ALTER value SET STORAGE EXTERNAL;
";

/// Creates the tables unless they exist. A user without permission to create them can use tables that another user created.
pub(crate) async fn create(server: &ServerConnections) -> Result<(), Failure> {
    let mut client = server.lease().await?;
    let created = with_deadline(0, async {
        let transaction = client.session.transaction().await?;
        let exist = transaction.query_typed_one(TABLES_EXIST_SQL, &[]).await?;
        if !exist.get::<_, bool>(0) {
            transaction.batch_execute(ADVISORY_LOCK_SQL).await?;
            // Even with IF NOT EXISTS, this needs a privilege on the database that the owner of a schema may lack.
            if !exist.get::<_, bool>(1) {
                transaction
                    .batch_execute(&format!("CREATE SCHEMA IF NOT EXISTS \"{}\"", server.schema))
                    .await?;
            }
            transaction.batch_execute(CREATE_TABLES_SQL).await?;
        }
        let has_keys: bool = transaction.query_typed_one(KEYS_EXIST_SQL, &[]).await?.get(0);
        transaction.commit().await.map(|()| has_keys)
    });
    let created = created.await;
    if server.finish_call(client, created)? {
        return Ok(());
    }
    let text = format!(
        "{}: the table journal or blobs has no primary key, so brokers would overwrite each other's data; complete the restore",
        server.display_url
    );
    Err(Failure { text, refused: true })
}
