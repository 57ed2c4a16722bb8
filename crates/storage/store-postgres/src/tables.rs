//! The tables, created when they are missing.

use klamm_store_remote::{Failure, within};

use crate::server::Server;

/// Whether the tables exist, and whether the schema does and may be used.
const EXIST: &str = "SELECT to_regclass('journal') IS NOT NULL AND to_regclass('blobs') IS NOT NULL, \
    current_schema() IS NOT NULL";

/// Brokers that start at once create them one after the other. The number is ours alone.
const LOCK: &str = "SELECT pg_advisory_xact_lock(5430275893)";

/// Values are compressed already where that pays. Deleted rows give their space back when they are vacuumed: that must keep up with
/// the journal, which is written and deleted all the time, so it takes no pauses.
const CREATE: &str = "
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

/// Makes sure that the tables are there. A user who may not create them can use those that somebody else created.
pub(crate) async fn create(server: &Server) -> Result<(), Failure> {
    let mut client = server.connect().await?;
    let created = within(0, async {
        let transaction = client.transaction().await?;
        let exist = transaction.query_typed_one(EXIST, &[]).await?;
        if !exist.get::<_, bool>(0) {
            transaction.batch_execute(LOCK).await?;
            // Even with IF NOT EXISTS, this needs a right on the database that the owner of a schema may lack.
            if !exist.get::<_, bool>(1) {
                transaction
                    .batch_execute(&format!("CREATE SCHEMA IF NOT EXISTS \"{}\"", server.schema))
                    .await?;
            }
            transaction.batch_execute(CREATE).await?;
        }
        transaction.commit().await
    });
    let created = created.await;
    server.done(client, created)
}
