//! Why one schema can't read what another wrote, with the verdicts of Confluent's registry.
//!
//! Messages match by their names without the package, and fields by their numbers. The order of messages, the names of fields and oneofs,
//! and the values of enums do not matter. Each pair of messages is compared once.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::{
    model::{Field, Label, Message, Model, Type},
    scalar::Scalar,
};
use crate::limits::REASONS_MAX;

pub(super) fn reasons(reader: &Model, writer: &Model) -> Vec<String> {
    let mut check =
        Check { reader, writer, seen: HashSet::new(), pending: VecDeque::new(), reasons: Vec::new() };
    if reader.package != writer.package {
        check.reasons.push(format!(
            "the reader has the package '{}', and the writer has '{}'",
            reader.package, writer.package
        ));
    }
    check.declarations(&reader.roots, &writer.roots);
    while let Some((read, written)) = check.pending.pop_front().filter(|_| check.reasons.len() < REASONS_MAX)
    {
        check.fields(read, written);
        check.removed_from_oneofs(read, written);
        check.joined_in_oneofs(read, written);
        check.declarations(&read.nested, &written.nested);
    }
    check.reasons
}

struct Check<'a> {
    reader: &'a Model,
    writer: &'a Model,
    seen: HashSet<(usize, usize)>,
    pending: VecDeque<(&'a Message, &'a Message)>,
    reasons: Vec<String>,
}

impl Check<'_> {
    fn pair(&mut self, read: usize, written: usize) {
        if self.seen.insert((read, written)) {
            self.pending.push_back((&self.reader.messages[read], &self.writer.messages[written]));
        }
    }

    fn refuse(&mut self, message: &Message, field: &Field, why: &str) {
        self.reasons
            .push(format!("message {}, field {} ({}): {why}", message.name, field.name, field.number));
    }

    /// A record may be of any message that the writer declares.
    fn declarations(&mut self, read: &[usize], written: &[usize]) {
        let (reader, writer) = (self.reader, self.writer);
        let read: HashMap<_, _> = read.iter().map(|id| (&reader.messages[*id].local_name, *id)).collect();
        for id in written.iter().filter(|id| !writer.messages[**id].is_map_entry) {
            let Message { name, local_name, .. } = &writer.messages[*id];
            match read.get(local_name) {
                Some(read) => self.pair(*read, *id),
                None => {
                    self.reasons.push(format!("message {name}: the writer has it, and the reader does not"))
                }
            }
        }
    }

    fn fields(&mut self, read: &Message, written: &Message) {
        for field in &read.fields {
            match written.field(field.number) {
                None if field.label == Label::Required => {
                    self.refuse(read, field, "the reader requires it, and the writer does not have it");
                }
                None => {}
                Some(old) if !self.reads(field, old) => {
                    let (new, old) = (self.reader.type_name(field), self.writer.type_name(old));
                    self.refuse(
                        read,
                        field,
                        &format!("the reader has the type {new}, and the writer has {old}"),
                    );
                }
                Some(old) => {
                    if let (Some(new), Some(old)) = (numeric_label(field), numeric_label(old))
                        && new != old
                    {
                        self.refuse(
                            read,
                            field,
                            &format!("the number is {new} for the reader, and {old} for the writer"),
                        );
                    }
                }
            }
        }
        for field in written
            .fields
            .iter()
            .filter(|field| field.label == Label::Required && read.field(field.number).is_none())
        {
            self.refuse(written, field, "the writer requires it, and the reader does not have it");
        }
    }

    /// Whether the types agree, if the messages in them do.
    fn reads(&mut self, read: &Field, written: &Field) -> bool {
        match (self.reader.entry_of(read), self.writer.entry_of(written)) {
            (Some(read), Some(written)) => {
                read.fields.iter().zip(&written.fields).all(|(new, old)| self.reads(new, old))
            }
            (Some(_), None) | (None, Some(_)) => false,
            (None, None) => match (read.kind, written.kind) {
                (Type::Message(read), Type::Message(written)) | (Type::Group(read), Type::Group(written)) => {
                    let is_same =
                        self.reader.messages[read].local_name == self.writer.messages[written].local_name;
                    if is_same {
                        self.pair(read, written);
                    }
                    is_same
                }
                (read, written) => {
                    read.scalar().is_some_and(|read| written.scalar().map(family) == Some(family(read)))
                }
            },
        }
    }

    /// The reader would take a oneof with a member that it lacks as unset. Only a whole oneof may go.
    fn removed_from_oneofs(&mut self, read: &Message, written: &Message) {
        let (kept, removed): (Vec<_>, Vec<_>) =
            written.fields.iter().partition(|field| read.field(field.number).is_some());
        let kept = kept.iter().filter_map(|field| field.oneof).map(|oneof| &written.oneofs[oneof]);
        let alive: HashSet<_> = kept.chain(&read.oneofs).collect();
        for field in removed {
            if let Some(oneof) =
                field.oneof.map(|oneof| &written.oneofs[oneof]).filter(|oneof| alive.contains(oneof))
            {
                self.refuse(
                    written,
                    field,
                    &format!("the writer has it in the oneof {oneof}, and the reader does not have it"),
                );
            }
        }
    }

    /// Fields that the writer may set together can't be in one oneof of the reader.
    fn joined_in_oneofs(&mut self, read: &Message, written: &Message) {
        let mut first_members = BTreeMap::new();
        for field in &read.fields {
            let (Some(oneof), Some(old)) = (field.oneof, written.field(field.number)) else { continue };
            let (first, first_old) = *first_members.entry(oneof).or_insert((field, old));
            if first.number != field.number && (old.oneof.is_none() || old.oneof != first_old.oneof) {
                let why = format!(
                    "the reader has it in the oneof {} with {}, and the writer may set both",
                    read.oneofs[oneof], first.name
                );
                self.refuse(read, field, &why);
            }
        }
    }
}

/// One type for all that are written alike.
fn family(scalar: Scalar) -> Scalar {
    match scalar {
        Scalar::Int32 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool => Scalar::Int64,
        Scalar::Sint32 => Scalar::Sint64,
        Scalar::Sfixed32 => Scalar::Fixed32,
        Scalar::Sfixed64 => Scalar::Fixed64,
        Scalar::String => Scalar::Bytes,
        other => other,
    }
}

/// The label that is written in front of a number. It matters since a list of numbers may be packed.
fn numeric_label(field: &Field) -> Option<&'static str> {
    match field.label {
        _ if !field.kind.wire().is_number() => None,
        Label::None => None,
        Label::Optional => Some("optional"),
        Label::Required => Some("required"),
        Label::Repeated => Some("repeated"),
    }
}
