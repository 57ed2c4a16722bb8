//! Checks that a statement sees each transaction of other sessions entirely or not at all.
//!
//! A statement opens its tables one after another, and a transaction that changes several of them may commit in between.

use std::collections::BTreeMap;

use datafusion::error::Result;

use crate::{
    delta::{TransactionMark, commit_path},
    scope::Scope,
    table::StoredTable,
};

impl Scope {
    /// Returns false if the statement must resolve its names again.
    pub(crate) async fn has_consistent_snapshot(&self) -> Result<bool> {
        let (entries, versions) = {
            let resolved = self.resolved.lock();
            if resolved.entries.len() < 2 || resolved.has_all_tables {
                return Ok(true);
            }
            let tables = resolved.tables.values().filter_map(|table| table.downcast_ref::<StoredTable>());
            let versions: BTreeMap<_, _> =
                tables.map(|table| (table.change.id.clone(), table.change.version())).collect();
            (resolved.entries.clone(), versions)
        };
        let store = self.shared.store()?;
        let pending = store.apply_records().await?;
        self.resolved.lock().pending = Some(pending.into());
        for (name, entry) in entries {
            if self.entry(&name).await? != Some(entry) {
                return Ok(false);
            }
        }
        if !self.transaction.lock().pinned.is_empty() {
            return Ok(true);
        }
        for (id, seen) in &versions {
            let mut version = seen + 1;
            while let Some(missed) = store.read(&commit_path(id, version)).await? {
                if let Some(TransactionMark::Applies { versions: written, changes_catalog }) =
                    TransactionMark::of(&missed)
                    && (changes_catalog
                        || written
                            .iter()
                            .any(|(id, written)| versions.get(id).is_some_and(|seen| seen >= written)))
                {
                    return Ok(false);
                }
                version += 1;
            }
        }
        Ok(true)
    }
}
