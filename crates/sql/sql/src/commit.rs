//! Commits a transaction (`docs/adr/0106`).
//!
//! Contract: one write to the store makes all changes take effect: a Delta commit, a catalog entry, or a commit record for several objects.
//! A transaction's records for a topic are sent instead, like those of one `INSERT`.
//!
//! Code map: `publish` makes one attempt, `catalog` checks and prepares its entries, and `recovery` deals with the commits of killed
//! processes. `upkeep` follows a commit with checkpoints and merges.

mod catalog;
mod publish;
mod recovery;
mod upkeep;

use std::sync::{Arc, atomic::Ordering::Relaxed};

use datafusion::error::Result;

use self::publish::Publication;
pub(crate) use self::recovery::finish_records_when_seen;
use crate::{
    gc,
    scope::Scope,
    topic::RecordSender,
    transaction::{Changes, HeldRecords, Transaction},
};

impl Scope {
    /// Commits the session's transaction, which ends even if that fails.
    pub(crate) async fn commit(&self) -> Result<()> {
        let ended = self.transaction.lock().end();
        ended.check_age(self.shared.env.clock.wall_ms())?;
        self.progress.is_committing.store(ended.has_written(), Relaxed);
        let outcome = Box::pin(self.publish(ended)).await;
        self.progress.is_committing.store(false, Relaxed);
        outcome
    }

    async fn publish(&self, ended: Transaction) -> Result<()> {
        let Transaction { changes, mut pinned, opened, table_lock, .. } = ended;
        pinned.extend(opened.into_iter().filter(|(id, _)| changes.drops_table(id)));
        let changes_store = changes.changes_store();
        let (temporary, lasting): (Vec<_>, Vec<_>) =
            changes.tables.values().cloned().partition(|table| changes.is_temporary(&table.id));
        let Changes { entries, staged, records, audit, temporary: temporary_tables, .. } = changes;
        let (new, mut tables): (Vec<_>, Vec<_>) =
            lasting.into_iter().partition(|table| staged.contains_key(&table.id));
        // No other session can see a new table yet, so its rows need not wait for the commit.
        for table in new {
            Box::pin(Publication::of_table(table).commit(&self.shared, &self.context, None)).await?;
        }
        let (mut dropped, mut committed) = (Vec::new(), Vec::new());
        if changes_store {
            // The entries that the transaction changes are checked under their locks.
            let named = tables.iter().filter(|table| !entries.contains_key(&table.name));
            let names = named.map(|table| (table.name.clone(), table.id.clone())).collect();
            let pinned_versions = pinned.iter().map(|(id, table)| (id.clone(), table.version())).collect();
            let only_read: Vec<_> =
                pinned.into_values().filter(|read| tables.iter().all(|table| table.id != read.id)).collect();
            tables.extend(only_read);
            let audit = Some((self.caller.clone(), audit));
            let publication = Publication { entries, tables, staged, pinned_versions, names, audit };
            (dropped, committed) =
                Box::pin(publication.commit(&self.shared, &self.context, table_lock)).await?;
        } else {
            drop(table_lock);
        }
        if let Some((topic, held)) = records {
            Box::pin(self.send_records(&topic, &held)).await?;
        }
        self.transaction.lock().set_temporary(temporary_tables);
        for table in temporary {
            let publication = Publication::of_table(table);
            committed.extend(Box::pin(publication.commit(&self.shared, &self.context, None)).await?.1);
        }
        for table in committed {
            Box::pin(upkeep::after_commit(&self.shared, &self.context, table)).await;
        }
        for data in &dropped {
            if let Err(error) = data.delete(&self.shared).await {
                tracing::warn!(table = data.id, %error, "can't delete the files of a dropped SQL table; trying again later");
            }
        }
        if !dropped.is_empty() {
            // A process may exit before its periodic sweep.
            Box::pin(gc::sweep(&self.shared)).await;
        }
        Ok(())
    }

    async fn send_records(&self, topic: &str, held: &[Arc<HeldRecords>]) -> Result<()> {
        let mut sender = RecordSender::start(self.client()?, topic).await?;
        let sent = async {
            for held in held {
                sender.send(&held.records).await?;
            }
            Ok(())
        };
        let sent = sent.await;
        sender.finish(sent).await.map(drop)
    }
}
