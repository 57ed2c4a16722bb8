//! Checks a transaction's catalog entries against the store, and writes the markers that must precede their change.
//!
//! Invariant: no committed view reads a name whose object was dropped or renamed. A transaction that creates a view locks the names that
//! the view reads, and one that drops or renames an object looks for new views under that lock.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::error::Result;

use crate::{
    ErrorKind,
    dependents::{following_rename, names_read_by},
    entry::CatalogEntry,
    gc::CatalogEntryData,
    shared::Shared,
    store::PendingEntries,
    transaction::EntryChange,
};

/// Returns the entries to write, and the data that they drop. Returns `None` if a commit record for one of the names must be finished
/// first. The caller must hold the locks of the names.
pub(super) async fn prepare(
    shared: &Shared,
    changes: &BTreeMap<String, EntryChange>,
) -> Result<Option<(PendingEntries, Vec<CatalogEntryData>)>> {
    let (store, mut entries) = (shared.store()?, PendingEntries::new());
    if changes.is_empty() {
        return Ok(Some((entries, Vec::new())));
    }
    let pending = store.apply_records().await?;
    if changes.keys().any(|name| pending.contains_key(name)) {
        return Ok(None);
    }
    let unbound: BTreeSet<_> =
        changes.iter().filter(|(_, change)| change.is_unbound).map(|(name, _)| name.clone()).collect();
    for (name, change) in changes {
        let stored = store.entry(name).await?;
        let after = match &change.follows {
            _ if stored == change.before => change.after.clone(),
            Some(renames) => follow_again(name, stored.clone(), change, renames, &unbound)?,
            None => return Err(ErrorKind::conflict_error(name)),
        };
        if stored.is_none() && after.is_some() && store.is_taken_in_another_case(name).await? {
            return Err(
                ErrorKind::Exists.with_message(format!("there is a table {name} already, in another case"))
            );
        }
        if after != stored {
            entries.insert(name.clone(), after);
        }
    }
    if !unbound.is_empty() {
        for (name, entry) in store.committed_entries(&pending).await? {
            if !changes.contains_key(&name) && !names_read_by(&entry).is_disjoint(&unbound) {
                return Err(ErrorKind::conflict_error(&name));
            }
        }
    }
    let mut dropped = Vec::new();
    for name in entries.keys() {
        let Some(data) = changes[name].before.as_ref().and_then(CatalogEntryData::of) else { continue };
        if entries.values().flatten().any(|entry| entry.table_id() == Some(&data.id)) {
            data.unmark_dropped(shared).await?;
        } else {
            data.mark_dropped(shared, name).await?;
            dropped.push(data);
        }
    }
    Ok(Some((entries, dropped)))
}

/// Repeats a rename or a cascade on a view that another transaction has changed. dbt rebuilds the tables under one view concurrently.
fn follow_again(
    name: &str,
    stored: Option<CatalogEntry>,
    change: &EntryChange,
    renames: &[(String, String)],
    unbound: &BTreeSet<String>,
) -> Result<Option<CatalogEntry>> {
    match (stored, &change.before) {
        (None, Some(CatalogEntry::View { .. })) => Ok(None),
        (Some(view @ CatalogEntry::View { .. }), Some(CatalogEntry::View { .. })) => match change.after {
            Some(_) => renames
                .iter()
                .try_fold(view, |view, (old, new)| following_rename(name, &view, old, new))
                .map(Some),
            None if renames.is_empty() => {
                Ok(Some(view).filter(|view| names_read_by(view).is_disjoint(unbound)))
            }
            None => Err(ErrorKind::conflict_error(name)),
        },
        _ => Err(ErrorKind::conflict_error(name)),
    }
}
