//! Runs statements on one connection. Invariant: every transaction runs with Klamm's settings, so it is durable when its commit returns. A
//! server that does not sync, or no longer does after a restart, gets no entries.
//!
//! A direct connection stores the settings and prepared statements in its session. Behind a pooler, each transaction may get a different
//! session, which other programs share. So each transaction applies the settings locally, and leaves no state behind.

use deadpool_postgres::{ClientWrapper, Transaction};
use futures_util::future::join3;
use klamm_store_remote::Failure;
use tokio::sync::Mutex;
use tokio_postgres::{
    Error, IsolationLevel, Row, SimpleQueryMessage,
    types::{ToSql, Type},
};

use crate::{address::Address, failure::failure};

const SERVER_VERSION_MIN: u32 = 15;

const SESSION_SETTINGS: [&str; 6] = [
    "synchronous_commit = on",
    // Only a warning reports that the wait for the standby was cancelled.
    "client_min_messages = warning",
    // Klamm reads its tables only by key, and they may have grown since they were last analyzed.
    "enable_seqscan = off",
    "jit = off",
    "default_transaction_isolation = 'read committed'",
    // A transaction's locks must not outlive a client that has disappeared.
    "idle_in_transaction_session_timeout = '60s'",
];

/// Whether the server syncs its commits. Neon runs without `fsync`, and each commit waits until its storage service has synced it.
const SYNCS_SQL: &str = "(current_setting('fsync') = 'on' OR current_setting('synchronous_standby_names') = 'walproposer' \
    AND coalesce(current_setting('neon.timeline_id', true), '') <> '')";

/// Queries the server's version, its durability settings and the application name. `reset_val` is the value with which the session started.
/// A pooler starts sessions without its clients' application names, and is detected by that.
fn server_settings_query() -> String {
    format!(
        "SELECT current_setting('server_version_num')::int / 10000, CASE WHEN {SYNCS_SQL} THEN 'on' ELSE 'off' END, \
         (SELECT reset_val FROM pg_settings WHERE name = 'synchronous_commit'), \
         (SELECT reset_val FROM pg_settings WHERE name = 'application_name')"
    )
}

/// Fails the transaction if the server does not sync. A connection to a pooler outlives the server's restarts and failovers, so each of its
/// transactions repeats this check.
fn require_syncs_sql() -> String {
    format!(
        "DO $$BEGIN IF NOT {SYNCS_SQL} THEN RAISE EXCEPTION 'fsync is off, so the server may lose acknowledged records; \
         run ALTER SYSTEM SET fsync = on and SELECT pg_reload_conf()'; END IF; END$$"
    )
}

/// The parameters of a statement, with their types.
pub(crate) type Arguments<'a> = [(&'a (dyn ToSql + Sync), Type)];

/// A connection to a server whose version and durability settings have been checked.
pub(crate) struct Session {
    client: ClientWrapper,
    pooled: Option<TransactionPoolerState>,
}

struct TransactionPoolerState {
    /// The `SET LOCAL` statements that start each transaction.
    settings: String,
    /// Prevents the statements of concurrent transactions from interleaving.
    lock: Mutex<()>,
}

impl Session {
    /// Checks the server behind a new connection, and applies the settings.
    pub(crate) async fn start(client: ClientWrapper, address: &Address) -> Result<Self, Failure> {
        let failed = |error: Error| failure(&address.display_url, &error);
        let messages = client.simple_query(&server_settings_query()).await.map_err(failed)?;
        let row = messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row),
            _ => None,
        });
        let value = |column: usize| row.and_then(|row| row.get(column)).unwrap_or_default();
        if let Some(reason) = refusal_reason(value(0), value(1), value(2)) {
            return Err(Failure { text: format!("{}: {reason}", address.display_url), refused: true });
        }
        let is_direct = address.hosts[0].get_application_name() == Some(value(3));
        if address.is_pooled.unwrap_or(!is_direct) {
            let settings = format!("{}; {}", settings("LOCAL", &address.schema), require_syncs_sql());
            let pooled = TransactionPoolerState { settings, lock: Mutex::new(()) };
            return Ok(Self { client, pooled: Some(pooled) });
        }
        client.batch_execute(&settings("SESSION", &address.schema)).await.map_err(failed)?;
        Ok(Self { client, pooled: None })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Runs a statement as a transaction of its own, and returns its rows after the commit.
    pub(crate) async fn query(&self, sql: &str, arguments: &Arguments<'_>) -> Result<Vec<Row>, Error> {
        let Some(pooled) = &self.pooled else {
            let (values, types): (Vec<&(dyn ToSql + Sync)>, Vec<Type>) = arguments.iter().cloned().unzip();
            let statement = self.client.prepare_typed_cached(sql, &types).await?;
            return self.client.query(&statement, &values).await;
        };
        let _exclusive = pooled.lock.lock().await;
        let begin = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}", pooled.settings);
        // The first poll queues all three in this order: they take one round trip, and a dropped call leaves no transaction open.
        let (begun, rows, committed) = join3(
            self.client.batch_execute(&begin),
            self.client.query_typed(sql, arguments),
            self.client.batch_execute("COMMIT"),
        )
        .await;
        let rows = begun.and(rows)?;
        committed.map(|()| rows)
    }

    /// Starts a transaction of several statements. They must not use named prepared statements.
    pub(crate) async fn transaction(&mut self) -> Result<Transaction<'_>, Error> {
        let transaction =
            self.client.build_transaction().isolation_level(IsolationLevel::ReadCommitted).start().await?;
        if let Some(pooled) = &self.pooled {
            transaction.batch_execute(&pooled.settings).await?;
        }
        Ok(transaction)
    }
}

fn settings(scope: &str, schema: &str) -> String {
    let statements = SESSION_SETTINGS.map(|setting| format!("SET {scope} {setting}")).join("; ");
    format!("SET {scope} search_path = \"{schema}\"; {statements}")
}

/// Returns the reason why the server can't be used, or None if its version and settings are acceptable.
fn refusal_reason(version: &str, fsync: &str, synchronous_commit: &str) -> Option<String> {
    if version.parse().is_ok_and(|version: u32| version < SERVER_VERSION_MIN) {
        return Some(format!("it is PostgreSQL {version}; Klamm needs {SERVER_VERSION_MIN} or later"));
    }
    let (name, value) = match (fsync, synchronous_commit) {
        ("on", "off") => ("synchronous_commit", synchronous_commit),
        ("on", _) => return None,
        _ => ("fsync", fsync),
    };
    Some(format!(
        "{name} is {value}, so the server may lose acknowledged records; run ALTER SYSTEM SET {name} = on and \
         SELECT pg_reload_conf(), and look for it in ALTER ROLE and ALTER DATABASE"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_old_and_non_durable_servers() {
        assert_eq!(refusal_reason("15", "on", "on"), None);
        assert_eq!(refusal_reason("18", "on", "remote_apply"), None);
        assert!(refusal_reason("14", "on", "on").unwrap().contains("needs 15"));
        assert!(refusal_reason("15", "off", "on").unwrap().contains("SET fsync = on"));
        assert!(refusal_reason("15", "on", "off").unwrap().contains("SET synchronous_commit = on"));
    }
}
