//! A group's replicated state: the names of its values, and where this replica stores their bytes. Pure.
//!
//! Invariant: the names and the bytes are the same on all replicas that have applied the same commands. The locations differ between
//! replicas.

use klamm_machine::{Corrupt, Format as _, PayloadReader, PayloadWriter};
use klamm_model::Slot;
use klamm_store::{Name, Value};

use crate::{
    codec::RaftFormat,
    command::{Command, Outcome, Part, ValueName},
    pieces::{Location, Piece, StoredValue},
    values::Values,
};

/// A group's replicated state, which is its map of values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) values: Values,
}

impl State {
    /// Applies a command. `location` is where the value of a put is stored.
    pub(crate) fn apply(&mut self, command: &Command, location: Location) -> Outcome {
        let (name, stored) = match command {
            Command::Put { name, .. } | Command::Logged { name, .. } => {
                let bytes = command.value_bytes() as u64;
                (name, Some(StoredValue::new([Piece { location, bytes }])))
            }
            Command::Compose { name, parts } => (name, self.compose_value(parts)),
            Command::Delete { names } => {
                names.iter().for_each(|name| self.values.remove(name));
                return Outcome::Done;
            }
        };
        if self.values.contains_key(name) {
            return Outcome::Exists;
        }
        let Some(stored) = stored else { return Outcome::Missing };
        self.values.insert(name.clone(), stored);
        Outcome::Done
    }

    fn compose_value(&self, parts: &[Part]) -> Option<StoredValue> {
        let (mut pieces, mut indirect) = (Vec::new(), Vec::new());
        for part in parts {
            let found = self.values.get(&part.value_name)?.slice(part.offset..part.offset + part.bytes);
            if found.bytes() != part.bytes {
                return None;
            }
            pieces.extend_from_slice(found.pieces());
            indirect.extend_from_slice(found.indirect());
        }
        Some(StoredValue::with_indirect_pieces(pieces, indirect))
    }

    /// Returns the names of the journal's entries and head markers, in order.
    pub(crate) fn journal_names(&self) -> impl Iterator<Item = Name> {
        self.values.keys().map_while(|name| match name {
            ValueName::Journal(name) => Some(*name),
            ValueName::Blob(_) => None,
        })
    }

    /// Returns the first slot of the shared log that the values need.
    pub(crate) fn first_needed_slot(&self) -> Option<Slot> {
        self.values.usage().log.first()
    }

    /// Encodes the state in one or more parts of about `bytes_max` bytes each.
    pub(crate) fn encode_parts(&self, bytes_max: usize) -> Vec<Value> {
        let (mut parts, mut values, mut count) = (Vec::new(), PayloadWriter::default(), 0);
        let part = |count: u32, values: PayloadWriter| {
            let mut out = PayloadWriter::default();
            out.u32(count);
            values.finish().iter().for_each(|piece| out.shared(piece));
            out.finish()
        };
        for (name, stored) in self.values.iter() {
            if values.len() >= bytes_max {
                parts.push(part(std::mem::take(&mut count), std::mem::take(&mut values)));
            }
            count += 1;
            RaftFormat::put(&mut values, name);
            stored.encode(&mut values);
        }
        parts.push(part(count, values));
        parts
    }

    /// Decodes one part, and adds its values to the state.
    pub(crate) fn read_part(&mut self, input: &mut PayloadReader) -> Result<(), Corrupt> {
        for _ in 0..input.count(9)? {
            let name = RaftFormat::get(input)?;
            self.values.insert(name, StoredValue::decode(input)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use klamm_store::flatten;

    use super::*;
    use crate::command::ValueName;

    fn blob(name: &str) -> ValueName {
        ValueName::Blob(name.into())
    }

    fn log(slot: u64, offset: u64, bytes: u64) -> Piece {
        Piece { location: Location::Log { slot: Slot(slot), offset }, bytes }
    }

    #[test]
    fn composed_value_outlives_its_sources() {
        let mut state = State::default();
        let put = |name, text: &'static str| Command::Put { name: blob(name), value: vec![text.into()] };
        let location = |slot| Location::Log { slot: Slot(slot), offset: 100 };
        assert_eq!(state.apply(&put("a", "0123456789"), location(1)), Outcome::Done);
        assert_eq!(state.apply(&put("a", "other"), location(2)), Outcome::Exists);
        assert_eq!(state.apply(&put("b", "abcdef"), location(3)), Outcome::Done);
        let part = |source, offset, bytes| Part { value_name: blob(source), offset, bytes };
        let compose = |parts| Command::Compose { name: blob("c"), parts };
        assert_eq!(state.apply(&compose(vec![part("a", 8, 3)]), location(4)), Outcome::Missing);
        assert_eq!(state.apply(&compose(vec![part("x", 0, 1)]), location(4)), Outcome::Missing);
        let parts = vec![part("a", 2, 3), part("a", 5, 1), part("b", 0, 6)];
        assert_eq!(state.apply(&compose(parts), location(4)), Outcome::Done);
        assert_eq!(
            state.apply(&Command::Delete { names: vec![blob("a"), blob("x")] }, location(5)),
            Outcome::Done
        );
        let composed = &state.values[&blob("c")];
        assert_eq!(composed.pieces(), [log(1, 102, 4), log(3, 100, 6)], "what lies together is one piece");
        assert_eq!(composed.slice(3..6).pieces(), [log(1, 105, 1), log(3, 100, 2)]);
        assert_eq!(composed.slice(8..99).pieces(), [log(3, 104, 2)]);
        assert_eq!((composed.slice(10..99).bytes(), state.first_needed_slot()), (0, Some(Slot(1))));

        for (bytes_max, parts) in [(usize::MAX, 1), (1, 2)] {
            let (encoded, mut decoded) = (state.encode_parts(bytes_max), State::default());
            assert_eq!(encoded.len(), parts);
            for part in encoded {
                let mut input = PayloadReader::new(flatten(part));
                decoded.read_part(&mut input).expect("it is whole");
                assert_eq!(input.remaining(), 0);
            }
            assert_eq!(decoded, state);
        }
    }
}
