//! Relocates values when their files are retired from the shared log, or when other files are emptied. A snapshot does this before it is
//! saved.
//!
//! Bytes in a file that is kept are not moved. Otherwise, journal entries are appended to the log again, and blobs are copied to value
//! files. Without piece tables, a value made of small pieces is always rewritten, because each piece would take memory for as long as the
//! value exists.

use std::io;

use klamm_store::{Value, flatten, value_bytes};

use crate::{
    command::ValueName,
    machine::{GroupStateMachine, RelocationPlan},
    piece_table::{needs_piece_table, write_piece_table},
    pieces::{Location, Piece, StoredValue},
    state::State,
};

/// The approximate number of bytes that are moved at a time.
const MOVE_BATCH_BYTES: usize = 4 << 20;
/// A blob is small if this many of its size fit into one log file. A small blob is moved completely, or it would end up in many tiny files.
const SMALL_BLOBS_PER_FILE: u64 = 8;

impl RelocationPlan {
    fn must_relocate(&self, stored: &StoredValue) -> bool {
        // A segment may need a table right away, if it was composed from journal entries that are already in kept files.
        needs_piece_table(stored)
            || stored.referenced_pieces().any(|piece| match piece.location {
                Location::Log { slot, .. } => slot < self.horizon,
                Location::Kept { file, .. } => self.files.contains(&file),
                Location::File { number, .. } | Location::Table { number, .. } => {
                    self.value_files.contains(&number)
                }
            })
    }

    /// Returns, for each piece, where its bytes remain after the old files are retired, or None if they have to be copied.
    fn retained_pieces(&self, pieces: &[Piece]) -> Vec<Option<Piece>> {
        let kept = |piece: &Piece| {
            let location = match piece.location {
                Location::Log { slot, offset } if slot < self.horizon => {
                    let (file, position) = self.positions.get(&slot)?;
                    Location::Kept { file: *file, offset: position + offset }
                }
                Location::Kept { file, .. } if self.files.contains(&file) => return None,
                Location::File { number, .. } if self.value_files.contains(&number) => return None,
                location => location,
            };
            Some(Piece { location, ..*piece })
        };
        pieces.iter().map(kept).collect()
    }
}

impl GroupStateMachine {
    /// Moves a snapshot's values out of the files that are being retired, and creates piece tables for the values that should have one.
    pub(crate) async fn move_values(&self, state: &mut State) -> io::Result<()> {
        let old: Vec<(ValueName, StoredValue)> = {
            let plan = self.storage.relocation.lock();
            let old = state.values.iter().filter(|(_, stored)| plan.must_relocate(stored));
            old.map(|(name, stored)| (name.clone(), stored.clone())).collect()
        };
        let (mut gathered, mut bytes, mut unreadable) = (Vec::new(), 0, None::<io::Error>);
        for (name, stored) in old {
            let pieces = match self.storage.tables.resolve(&self.storage.files, stored.pieces()).await {
                Ok(pieces) => pieces,
                // The value stays until a read repairs it. The other values must still move, or the log would never be trimmed.
                Err(error) => {
                    unreadable = Some(io::Error::other(format!("the piece table of {name:?}: {error}")));
                    continue;
                }
            };
            let mut kept = self.storage.relocation.lock().retained_pieces(&pieces);
            let is_blob = matches!(name, ValueName::Blob(_));
            // Moving all of a large blob would make its other files sparse, which would move their blobs too, and so on.
            let is_small = stored.bytes() <= self.storage.log.file_bytes() / SMALL_BLOBS_PER_FILE;
            let moves_whole = kept.contains(&None) && (is_small || !is_blob);
            if moves_whole && !is_blob {
                let value = self.storage.read(&stored).await?;
                if bytes + value_bytes(&value) > MOVE_BATCH_BYTES {
                    self.reappend_values_to_log(state, std::mem::take(&mut gathered)).await?;
                    bytes = 0;
                }
                bytes += value_bytes(&value);
                gathered.push((name, stored, value));
                continue;
            }
            if moves_whole {
                kept.fill(None);
            }
            let mut relocated = self.copy_unretained_pieces(&pieces, &kept).await?;
            if needs_piece_table(&relocated) {
                relocated = write_piece_table(&self.storage.files, &relocated).await?;
            }
            self.record_move(state, name, &stored, relocated);
        }
        self.reappend_values_to_log(state, gathered).await?;
        unreadable.map_or(Ok(()), Err)
    }

    /// Copies the pieces that are not kept into one value file, and returns the value's new layout.
    async fn copy_unretained_pieces(
        &self,
        pieces: &[Piece],
        kept: &[Option<Piece>],
    ) -> io::Result<StoredValue> {
        let rest = StoredValue::new(
            pieces.iter().zip(kept).filter(|(_, kept)| kept.is_none()).map(|(piece, _)| *piece),
        );
        if rest.bytes() == 0 {
            return Ok(StoredValue::new(kept.iter().flatten().copied()));
        }
        let mut writer = self.storage.files.create().await?;
        for start in (0..rest.bytes()).step_by(MOVE_BATCH_BYTES) {
            let slice = rest.slice(start..start + MOVE_BATCH_BYTES as u64);
            writer.write(&flatten(self.storage.read(&slice).await?)).await?;
        }
        let number = writer.finish().await?;
        let (mut relocated, mut offset) = (Vec::with_capacity(pieces.len()), 0);
        for (piece, kept) in pieces.iter().zip(kept) {
            relocated.push(
                kept.unwrap_or(Piece { location: Location::File { number, offset }, bytes: piece.bytes }),
            );
            if kept.is_none() {
                offset += piece.bytes;
            }
        }
        Ok(StoredValue::new(relocated))
    }

    async fn reappend_values_to_log(
        &self,
        state: &mut State,
        values: Vec<(ValueName, StoredValue, Value)>,
    ) -> io::Result<()> {
        if values.is_empty() {
            return Ok(());
        }
        let locations = self.log.put_values(values.iter().map(|(.., value)| value.clone()).collect()).await?;
        for ((name, stored, _), location) in values.into_iter().zip(locations) {
            let piece = Piece { location, bytes: stored.bytes() };
            self.record_move(state, name, &stored, StoredValue::new([piece]));
        }
        Ok(())
    }

    /// Records a value's new layout in the snapshot's `state`, and also in the current state unless the value has changed there.
    fn record_move(&self, state: &mut State, name: ValueName, before: &StoredValue, relocated: StoredValue) {
        let mut applied = self.applied.lock();
        if applied.state.values.get(&name) == Some(before) {
            applied.state.values.insert(name.clone(), relocated.clone());
        }
        state.values.insert(name, relocated);
    }
}
