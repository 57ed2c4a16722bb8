//! Relocates values when their files are retired from the shared log, or when kept files are emptied. A snapshot does this before it is
//! saved.
//!
//! Bytes in a file that is kept are not moved. Otherwise, journal entries are appended to the log again, and blobs are copied to value
//! files. Without piece tables, a value made of small pieces is always rewritten, because each piece would take memory for as long as the
//! value exists.

use std::io;

use klamm_model::FormatLevel;
use klamm_store::{Value, flatten, value_bytes};

use crate::{
    Replicas,
    command::ValueName,
    machine::{Leaving, Machine},
    piece_table::{put_table, wants_table},
    pieces::{Piece, Place, Stored},
    state::State,
};

/// The approximate number of bytes that are moved at a time.
const MOVED_BYTES: usize = 4 << 20;
/// Without piece tables, a value whose pieces are smaller than this on average is rewritten completely.
const KEPT_PIECE_BYTES_MIN: u64 = 16 << 10;
/// A blob is small if this many of its size fit into one log file. A small blob is moved completely, or it would end up in many tiny files.
const SMALL_BLOBS_A_FILE: u64 = 8;

impl Replicas {
    /// Allows the replicas to write the formats of this level. Call it once the data directory has that level.
    pub fn set_format_level(&self, level: FormatLevel) {
        self.node.storage.leaving.lock().format_level = level;
    }
}

impl Leaving {
    fn has_tables(&self) -> bool {
        self.format_level >= FormatLevel::PIECE_TABLES
    }

    fn concerns(&self, stored: &Stored) -> bool {
        // A segment may need a table right away, if it was composed from journal entries that are already in kept files.
        (self.has_tables() && wants_table(stored))
            || stored.references().any(|piece| match piece.place {
                Place::Log { slot, .. } => slot < self.horizon,
                Place::Kept { file, .. } => self.files.contains(&file),
                Place::File { .. } | Place::Table { .. } => false,
            })
    }

    /// Returns, for each piece, where its bytes remain after the old files are retired, or None if they have to be copied.
    fn kept(&self, pieces: &[Piece]) -> Vec<Option<Piece>> {
        let kept = |piece: &Piece| {
            let place = match piece.place {
                Place::Log { slot, at } if slot < self.horizon => {
                    let (file, position) = self.positions.get(&slot)?;
                    Place::Kept { file: *file, at: position + at }
                }
                Place::Kept { file, .. } if self.files.contains(&file) => return None,
                place => place,
            };
            Some(Piece { place, ..*piece })
        };
        pieces.iter().map(kept).collect()
    }
}

impl Machine {
    /// Moves a snapshot's values out of the files that are being retired, and creates piece tables for the values that should have one.
    pub(crate) async fn move_values(&self, state: &mut State) -> io::Result<()> {
        let (old, has_tables): (Vec<(ValueName, Stored)>, bool) = {
            let leaving = self.disk.leaving.lock();
            let old = state.values.iter().filter(|(_, stored)| leaving.concerns(stored));
            (old.map(|(name, stored)| (name.clone(), stored.clone())).collect(), leaving.has_tables())
        };
        let (mut gathered, mut bytes, mut unreadable) = (Vec::new(), 0, None::<io::Error>);
        for (name, stored) in old {
            let pieces = match self.disk.tables.resolve(&self.disk.files, stored.pieces()).await {
                Ok(pieces) => pieces,
                // The value stays until a read repairs it. The other values must still move, or the log would never be trimmed.
                Err(error) => {
                    unreadable = Some(io::Error::other(format!("the piece table of {name:?}: {error}")));
                    continue;
                }
            };
            let mut kept = self.disk.leaving.lock().kept(&pieces);
            let is_blob = matches!(name, ValueName::Blob(_));
            let moves_whole = if has_tables {
                // Moving all of a large blob would make its other files sparse, which would move their blobs too, and so on.
                let is_small = stored.bytes() <= self.disk.log.file_bytes() / SMALL_BLOBS_A_FILE;
                kept.contains(&None) && (is_small || !is_blob)
            } else {
                kept.contains(&None) || stored.bytes() < KEPT_PIECE_BYTES_MIN * pieces.len() as u64
            };
            if moves_whole && !is_blob {
                let value = self.disk.read(&stored).await?;
                if bytes + value_bytes(&value) > MOVED_BYTES {
                    self.append_again(state, std::mem::take(&mut gathered)).await?;
                    bytes = 0;
                }
                bytes += value_bytes(&value);
                gathered.push((name, stored, value));
                continue;
            }
            if moves_whole {
                kept.fill(None);
            }
            let mut now = self.copy_rest(&pieces, &kept).await?;
            if has_tables && wants_table(&now) {
                now = put_table(&self.disk.files, &now).await?;
            }
            self.moved(state, name, &stored, now);
        }
        self.append_again(state, gathered).await?;
        unreadable.map_or(Ok(()), Err)
    }

    /// Copies the pieces that are not kept into one value file, and returns the value's new layout.
    async fn copy_rest(&self, pieces: &[Piece], kept: &[Option<Piece>]) -> io::Result<Stored> {
        let rest =
            Stored::new(pieces.iter().zip(kept).filter(|(_, kept)| kept.is_none()).map(|(piece, _)| *piece));
        if rest.bytes() == 0 {
            return Ok(Stored::new(kept.iter().flatten().copied()));
        }
        let mut writer = self.disk.files.create().await?;
        for start in (0..rest.bytes()).step_by(MOVED_BYTES) {
            let slice = rest.slice(start..start + MOVED_BYTES as u64);
            writer.write(&flatten(self.disk.read(&slice).await?)).await?;
        }
        let number = writer.finish().await?;
        let (mut now, mut at) = (Vec::with_capacity(pieces.len()), 0);
        for (piece, kept) in pieces.iter().zip(kept) {
            now.push(kept.unwrap_or(Piece { place: Place::File { number, at }, bytes: piece.bytes }));
            if kept.is_none() {
                at += piece.bytes;
            }
        }
        Ok(Stored::new(now))
    }

    async fn append_again(
        &self,
        state: &mut State,
        values: Vec<(ValueName, Stored, Value)>,
    ) -> io::Result<()> {
        if values.is_empty() {
            return Ok(());
        }
        let places = self.log.put_values(values.iter().map(|(.., value)| value.clone()).collect()).await?;
        for ((name, stored, _), place) in values.into_iter().zip(places) {
            let piece = Piece { place, bytes: stored.bytes() };
            self.moved(state, name, &stored, Stored::new([piece]));
        }
        Ok(())
    }

    /// Records a value's new layout in the snapshot's `state`, and also in the current state unless the value has changed there.
    fn moved(&self, state: &mut State, name: ValueName, before: &Stored, now: Stored) {
        let mut applied = self.applied.lock();
        if applied.state.values.get(&name) == Some(before) {
            applied.state.values.insert(name.clone(), now.clone());
        }
        state.values.insert(name, now);
    }
}
