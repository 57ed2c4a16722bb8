//! The commands that a group's Raft log replicates, and their encoding.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use klamm_machine::{Corrupt, Format as _, PayloadReader, PayloadWriter, codec};
use klamm_store::{Key, Name, Value, value_bytes};

use crate::codec::RaftFormat;

/// The name of a value in a group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ValueName {
    /// An entry of the shard's journal, or a head marker.
    Journal(Name),
    /// A segment, an index or a snapshot.
    Blob(Arc<str>),
}

/// A byte range of an existing value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) value_name: ValueName,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

/// A change to a group's values.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Command {
    /// Puts a value unless its name exists.
    Put { name: ValueName, value: Value },
    /// Puts a value that is concatenated from parts of existing values, unless its name exists. This avoids resending bytes that all
    /// replicas already have.
    Compose { name: ValueName, parts: Vec<Part> },
    /// Removes values.
    Delete { names: Vec<ValueName> },
    /// A put that was read back without its value, which only replication needs. It is never logged or sent.
    Logged { name: ValueName, bytes: usize },
}

/// The result of applying a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// A value with this name already exists.
    Exists,
    /// A value that the new one was to be composed from does not exist.
    Missing,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { name, .. } | Self::Logged { name, .. } => {
                write!(f, "put {name:?}, {} bytes", self.value_bytes())
            }
            Self::Compose { name, parts } => write!(f, "compose {name:?} of {} parts", parts.len()),
            Self::Delete { names } => write!(f, "delete {} values", names.len()),
        }
    }
}

codec! {
    in RaftFormat;
    #[bytes_min(5)]
    enum ValueName {
        2 => Blob(name),
        _ => Journal(name),
    };
    enum Name {
        0 => Entry(key),
        1 => Head(slot),
    } else Corrupt::Unknown("an unknown kind of name");
    struct Key { epoch, slot }
    #[bytes_min(25)]
    struct Part { value_name, offset, bytes }
    enum Outcome {
        0 => Done,
        1 => Exists,
        2 => Missing,
    } else Corrupt::Unknown("an unknown outcome");
}

impl Command {
    /// Encodes the command, except for the value of a put, whose bytes must follow.
    pub(crate) fn encode_header(&self) -> Bytes {
        let mut out = PayloadWriter::with_capacity(64);
        match self {
            Self::Put { name, .. } => {
                out.u8(0);
                RaftFormat::put(&mut out, name);
            }
            Self::Compose { name, parts } => {
                out.u8(1);
                RaftFormat::put(&mut out, name);
                RaftFormat::put(&mut out, parts);
            }
            Self::Delete { names } => {
                out.u8(2);
                RaftFormat::put(&mut out, names);
            }
            Self::Logged { .. } => unreachable!("replication reads entries with their values"),
        }
        out.finish().concat().into()
    }

    /// Returns the value of a put, or an empty slice for other commands.
    pub(crate) fn value(&self) -> &[Bytes] {
        match self {
            Self::Put { value, .. } => value,
            Self::Compose { .. } | Self::Delete { .. } | Self::Logged { .. } => &[],
        }
    }

    /// Returns the size of a put's value, or 0 for other commands.
    pub(crate) fn value_bytes(&self) -> usize {
        match self {
            Self::Put { value, .. } => value_bytes(value),
            Self::Logged { bytes, .. } => *bytes,
            Self::Compose { .. } | Self::Delete { .. } => 0,
        }
    }

    /// Turns a put into [`Self::Logged`].
    pub(crate) fn drop_value(&mut self) {
        if let Self::Put { name, value } = self {
            *self = Self::Logged { name: name.clone(), bytes: value_bytes(value) };
        }
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, Corrupt> {
        let input = &mut PayloadReader::new(bytes);
        let command = match input.u8()? {
            0 => Self::Put { name: RaftFormat::get(input)?, value: vec![input.take(input.remaining())?] },
            1 => Self::Compose { name: RaftFormat::get(input)?, parts: RaftFormat::get(input)? },
            2 => Self::Delete { names: RaftFormat::get(input)? },
            _ => return Err(Corrupt::Unknown("an unknown kind of command")),
        };
        input.finish().map(|()| command)
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::{Epoch, Slot};

    use super::*;

    #[test]
    fn commands_survive_a_round_trip() {
        let entry = ValueName::Journal(Name::Entry(Key { epoch: Epoch(3), slot: Slot(9) }));
        let (head, blob) = (ValueName::Journal(Name::Head(Slot(7))), ValueName::Blob("shard-0001/a".into()));
        let part = Part { value_name: entry.clone(), offset: 5, bytes: 1 << 40 };
        for command in [
            Command::Put { name: entry.clone(), value: vec!["value".into()] },
            Command::Compose { name: blob.clone(), parts: vec![part; 3] },
            Command::Compose { name: blob.clone(), parts: vec![] },
            Command::Delete { names: vec![entry, head, blob] },
        ] {
            let bytes = [&command.encode_header()[..], &command.value().concat()].concat();
            assert_eq!(Command::decode(bytes.clone().into()), Ok(command.clone()));
            if command.value().is_empty() {
                assert!(Command::decode(bytes[..bytes.len() - 1].to_vec().into()).is_err());
                assert!(Command::decode([&bytes[..], &[0]].concat().into()).is_err());
            }
        }
    }
}
