//! Reports why a reader's Protobuf schema can't read a writer's records. The results match those of Confluent's registry.
//!
//! Messages are matched by their names without the package, and fields by their numbers. The order of messages, the names of fields and
//! oneofs, and the values of enums are ignored. Each pair of messages is compared once.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::{
    model::{Field, Label, Message, Model, Type},
    scalar::Scalar,
};
use crate::limits::INCOMPATIBILITIES_MAX;

pub(super) fn reasons(reader: &Model, writer: &Model) -> Vec<String> {
    let mut check = CompatibilityCheck {
        reader,
        writer,
        seen: HashSet::new(),
        pending: VecDeque::new(),
        reasons: Vec::new(),
    };
    if reader.package != writer.package {
        check.reasons.push(format!(
            "the reader has the package '{}', and the writer has '{}'",
            reader.package, writer.package
        ));
    }
    check.compare_declarations(&reader.roots, &writer.roots);
    while let Some((read, written)) =
        check.pending.pop_front().filter(|_| check.reasons.len() < INCOMPATIBILITIES_MAX)
    {
        check.compare_fields(read, written);
        check.check_removed_oneof_fields(read, written);
        check.check_merged_oneof_fields(read, written);
        check.compare_declarations(&read.nested, &written.nested);
    }
    check.reasons
}

struct CompatibilityCheck<'a> {
    reader: &'a Model,
    writer: &'a Model,
    seen: HashSet<(usize, usize)>,
    pending: VecDeque<(&'a Message, &'a Message)>,
    reasons: Vec<String>,
}

impl CompatibilityCheck<'_> {
    fn enqueue_pair(&mut self, read: usize, written: usize) {
        if self.seen.insert((read, written)) {
            self.pending.push_back((&self.reader.messages[read], &self.writer.messages[written]));
        }
    }

    fn report_field(&mut self, message: &Message, field: &Field, reason: &str) {
        self.reasons
            .push(format!("message {}, field {} ({}): {reason}", message.name, field.name, field.number));
    }

    /// Requires the reader to declare every message that the writer declares, because a record may be of any of them.
    fn compare_declarations(&mut self, read: &[usize], written: &[usize]) {
        let (reader, writer) = (self.reader, self.writer);
        let read: HashMap<_, _> = read.iter().map(|id| (&reader.messages[*id].local_name, *id)).collect();
        for id in written.iter().filter(|id| !writer.messages[**id].is_map_entry) {
            let Message { name, local_name, .. } = &writer.messages[*id];
            match read.get(local_name) {
                Some(read) => self.enqueue_pair(*read, *id),
                None => {
                    self.reasons.push(format!("message {name}: the writer has it, and the reader does not"))
                }
            }
        }
    }

    fn compare_fields(&mut self, read: &Message, written: &Message) {
        for field in &read.fields {
            match written.field(field.number) {
                None if field.label == Label::Required => {
                    self.report_field(read, field, "the reader requires it, and the writer does not have it");
                }
                None => {}
                Some(old) if !self.types_match(field, old) => {
                    let (new, old) = (self.reader.type_name(field), self.writer.type_name(old));
                    self.report_field(
                        read,
                        field,
                        &format!("the reader has the type {new}, and the writer has {old}"),
                    );
                }
                Some(old) => {
                    if let (Some(new), Some(old)) = (numeric_label(field), numeric_label(old))
                        && new != old
                    {
                        self.report_field(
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
            self.report_field(written, field, "the writer requires it, and the reader does not have it");
        }
    }

    /// Returns whether the types of two fields are compatible. Message types only need the same name here, and are queued for comparison.
    fn types_match(&mut self, read: &Field, written: &Field) -> bool {
        match (self.reader.map_entry_of(read), self.writer.map_entry_of(written)) {
            (Some(read), Some(written)) => {
                read.fields.iter().zip(&written.fields).all(|(new, old)| self.types_match(new, old))
            }
            (Some(_), None) | (None, Some(_)) => false,
            (None, None) => match (read.kind, written.kind) {
                (Type::Message(read), Type::Message(written)) | (Type::Group(read), Type::Group(written)) => {
                    let is_same =
                        self.reader.messages[read].local_name == self.writer.messages[written].local_name;
                    if is_same {
                        self.enqueue_pair(read, written);
                    }
                    is_same
                }
                (read, written) => read.scalar().is_some_and(|read| {
                    written.scalar().map(wire_compatible_representative)
                        == Some(wire_compatible_representative(read))
                }),
            },
        }
    }

    /// Reports fields that the reader removed from a oneof that it still has, because it would see that oneof as unset. Removing a whole
    /// oneof is allowed.
    fn check_removed_oneof_fields(&mut self, read: &Message, written: &Message) {
        let (kept, removed): (Vec<_>, Vec<_>) =
            written.fields.iter().partition(|field| read.field(field.number).is_some());
        let kept = kept.iter().filter_map(|field| field.oneof).map(|oneof| &written.oneofs[oneof]);
        let alive: HashSet<_> = kept.chain(&read.oneofs).collect();
        for field in removed {
            if let Some(oneof) =
                field.oneof.map(|oneof| &written.oneofs[oneof]).filter(|oneof| alive.contains(oneof))
            {
                self.report_field(
                    written,
                    field,
                    &format!("the writer has it in the oneof {oneof}, and the reader does not have it"),
                );
            }
        }
    }

    /// Reports fields that the reader has in one oneof although the writer may set them together.
    fn check_merged_oneof_fields(&mut self, read: &Message, written: &Message) {
        let mut first_members = BTreeMap::new();
        for field in &read.fields {
            let (Some(oneof), Some(old)) = (field.oneof, written.field(field.number)) else { continue };
            let (first, first_old) = *first_members.entry(oneof).or_insert((field, old));
            if first.number != field.number && (old.oneof.is_none() || old.oneof != first_old.oneof) {
                let reason = format!(
                    "the reader has it in the oneof {} with {}, and the writer may set both",
                    read.oneofs[oneof], first.name
                );
                self.report_field(read, field, &reason);
            }
        }
    }
}

/// Maps scalar types that share a wire encoding to one representative type.
fn wire_compatible_representative(scalar: Scalar) -> Scalar {
    match scalar {
        Scalar::Int32 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool => Scalar::Int64,
        Scalar::Sint32 => Scalar::Sint64,
        Scalar::Sfixed32 => Scalar::Fixed32,
        Scalar::Sfixed64 => Scalar::Fixed64,
        Scalar::String => Scalar::Bytes,
        other => other,
    }
}

/// Returns the explicit label of a field with a numeric wire type. The label matters because repeated numbers may be packed.
fn numeric_label(field: &Field) -> Option<&'static str> {
    match field.label {
        _ if !field.kind.wire().is_number() => None,
        Label::None => None,
        Label::Optional => Some("optional"),
        Label::Required => Some("required"),
        Label::Repeated => Some("repeated"),
    }
}
