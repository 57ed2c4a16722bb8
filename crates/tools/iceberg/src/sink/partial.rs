//! Gives the rows of updates the large values that their events have left out.
//!
//! The key index says which row each of them has replaced. That one may be partial too, so the search follows a chain, which ends at a
//! stored row. Each row group with such rows is read once.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use klamm_env::busy;
use klamm_iceberg_format::{
    Columns, OnIncompatible, PartialRows, RowIndex, RowKey, Warning, system_columns::places,
};

use super::Sink;
use crate::{
    error::{Error, Result},
    file_name::{PARTIAL_FILE, RowId},
    key_index::Place,
};

/// Partial rows, and what completing them needs.
struct Completion<'a> {
    rows: &'a PartialRows,
    index: RowIndex<'a>,
    keys: Vec<(RowKey, Place)>,
}

impl Sink<'_> {
    /// Moves the partial rows that are still current to the data files.
    #[klamm_env::boxed]
    pub(super) async fn complete_partial_rows(&mut self) -> Result<()> {
        let Some(index) = self.index.as_mut().filter(|_| self.partial.columns().rows() > 0) else {
            return Ok(());
        };
        busy(|| index.flush(&mut self.replaced))?;
        let layout = Arc::clone(self.partial.columns().layout());
        let rows = mem::replace(&mut self.partial, PartialRows::new(&layout));
        let keys = self
            .partial_hasher
            .of_rows(rows.columns())
            .zip(places(rows.columns()).map(Place::from))
            .collect();
        let completion = Completion { rows: &rows, index: RowIndex::new(rows.columns()), keys };
        let mut chains = self.take_chains(rows.columns().rows());
        let source_files: BTreeSet<_> = chains.keys().flatten().map(|row| row.file).collect();
        if self.rows.open_files().any(|file| source_files.contains(&file)) {
            self.rows.close_all(&layout).await?;
        }
        for chain in chains.remove(&None).unwrap_or_default() {
            self.complete(&completion, &chain, None)?;
        }
        for file in source_files {
            let table = self.table;
            let live =
                table.files.get(&file).or_else(|| self.rows.files.iter().find(|live| live.name.id == file));
            let reader = table.open_file(live.expect("the index has only rows of live files")).await?;
            let within = |start, end| {
                chains.range(Some(RowId { file, position: start })..Some(RowId { file, position: end }))
            };
            for group in
                reader.row_groups().iter().filter(|(_, rows)| within(rows.start, rows.end).next().is_some())
            {
                let mut complete_from = |first: RowId, columns: &Columns| {
                    let (stored, places) = (RowIndex::new(columns), Vec::from_iter(places(columns)));
                    for (source, chains) in within(first.position, first.position + columns.rows() as u32) {
                        let row = source.map(|source| (source.position - first.position) as usize);
                        let row = row.map(|row| (&stored, row, places[row].into()));
                        chains.iter().try_for_each(|chain| self.complete(&completion, chain, row))?;
                    }
                    Ok(())
                };
                reader.read(group, &layout, &mut complete_from).await?;
                self.rows.free_memory().await?;
            }
        }
        busy(|| self.index.iter_mut().try_for_each(|index| index.flush_rows()))
    }

    /// Returns each current partial row with the partial rows before it, by the stored row at which that chain ends.
    fn take_chains(&mut self, count: usize) -> BTreeMap<Option<RowId>, Vec<Vec<usize>>> {
        let (predecessors, mut chains) =
            (mem::take(&mut self.replaced.predecessors), BTreeMap::<_, Vec<_>>::new());
        let outdated: BTreeSet<_> = self
            .replaced
            .rows
            .extract_if(.., |row| row.file == PARTIAL_FILE)
            .map(|row| row.position)
            .collect();
        for position in (0..count as u32).filter(|position| !outdated.contains(position)) {
            let (mut chain, mut next) = (Vec::new(), Some(RowId { file: PARTIAL_FILE, position }));
            while let Some(RowId { position, .. }) = next.filter(|row| row.file == PARTIAL_FILE) {
                chain.push(position as usize);
                next = predecessors.get(&position).copied();
            }
            chains.entry(next).or_default().push(chain);
        }
        chains
    }

    fn complete(
        &mut self,
        partial: &Completion<'_>,
        chain: &[usize],
        stored: Option<(&RowIndex<'_>, usize, Place)>,
    ) -> Result<()> {
        let (key, place) = partial.keys[chain[0]];
        let (_, oldest) = partial.keys[chain[chain.len() - 1]];
        let may_be_outdated =
            stored.is_some_and(|(.., earlier)| self.progress.may_have_missed(earlier, oldest));
        let stored = stored.map(|(index, row, _)| (index, row));
        let warning = partial.rows.complete(&partial.index, chain, stored, &mut self.rows.buffer);
        if let Some(warning) = warning.or(may_be_outdated.then_some(Warning::CompactedValue)) {
            if self.topic.on_incompatible == OnIncompatible::Pause {
                return Err(Error::Incomplete { warning, partition: place.partition, offset: place.offset });
            }
            self.warn(&warning, place.partition, place.offset);
        }
        let row = self.rows.place_last_row();
        self.index.iter_mut().try_for_each(|index| index.set_row(key, place, row))
    }
}
