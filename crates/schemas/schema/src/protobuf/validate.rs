//! Checks a record against its message by walking the wire. Nothing is allocated unless a message has required fields, or does not fit.

use super::{
    model::{Field, Label, Message, Model, Type},
    scalar::{self, Datum, Scalar},
    wire::{Fields, Raw, WireType},
};
use crate::{Mismatch, limits::DEPTH_MAX};

/// Refuses a message within `depth` others.
pub(super) fn depth(depth: usize) -> Result<(), Mismatch> {
    if depth < DEPTH_MAX {
        Ok(())
    } else {
        Err(Mismatch::new(format!("messages nest deeper than {DEPTH_MAX}")))
    }
}

/// Checks the bytes of a message within `level` others.
pub(super) fn message(model: &Model, message: &Message, bytes: &[u8], level: usize) -> Result<(), Mismatch> {
    depth(level)?;
    let (mut fields, mut present) = (Fields(bytes), vec![false; message.required.len()]);
    while !fields.0.is_empty() {
        let before = &bytes[..bytes.len() - fields.0.len()];
        let (number, wire) = fields.key()?;
        let position = message.position(number).ok_or_else(|| {
            Mismatch::new(format!(
                "it has a field with the number {number}, which {} does not have",
                message.name
            ))
        })?;
        let field = &message.fields[position];
        if let Ok(at) = message.required.binary_search(&position) {
            present[at] = true;
        }
        let mut done = 0;
        let checked = fields.value(number, wire).and_then(|raw| {
            each_value(field, raw, |raw| value(model, field, raw, level).map(|()| done += 1))
        });
        checked.map_err(|why| placed(why, field, before, done))?;
    }
    match present.iter().position(|is_present| !is_present) {
        Some(at) => {
            Err(Mismatch::new("it is required, but missing")
                .in_field(&message.fields[message.required[at]].name))
        }
        None => Ok(()),
    }
}

/// Calls `visit` with a field's value, or with each value that is packed into it.
pub(super) fn each_value<'a>(
    field: &Field,
    raw: Raw<'a>,
    mut visit: impl FnMut(Raw<'a>) -> Result<(), Mismatch>,
) -> Result<(), Mismatch> {
    let wire = field.kind.wire();
    if raw.wire == wire {
        return visit(raw);
    }
    if raw.wire != WireType::Delimited || field.label != Label::Repeated || !wire.is_number() {
        return Err(Mismatch::new(format!(
            "its type is written as {}, but the record has {}",
            wire.name(),
            raw.wire.name()
        )));
    }
    let mut packed = Fields(raw.bytes);
    while !packed.0.is_empty() {
        visit(packed.value(field.number, wire)?)?;
    }
    Ok(())
}

fn value(model: &Model, field: &Field, raw: Raw, level: usize) -> Result<(), Mismatch> {
    match field.kind {
        Type::Message(id) | Type::Group(id) => message(model, &model.messages[id], raw.bytes, level + 1),
        Type::Scalar(Scalar::String) => scalar::utf8(raw.bytes).map(drop),
        Type::Scalar(scalar) => scalar.read(raw).map(drop),
        Type::Enum(id) => match (Scalar::Int32.read(raw)?, &model.enums[id]) {
            (Datum::Integer(number), declared)
                if declared.is_closed && declared.name_of(number).is_none() =>
            {
                Err(Mismatch::new(format!("the enum {} has no value {number}", declared.name)))
            }
            _ => Ok(()),
        },
    }
}

/// Names the field. A list's index is the count of its items in the bytes `before` the field, and of those `done` within it.
#[cold]
fn placed(why: Mismatch, field: &Field, before: &[u8], mut done: usize) -> Mismatch {
    if field.label != Label::Repeated {
        return why.in_field(&field.name);
    }
    let mut before = Fields(before);
    while let Ok((number, raw)) = before.field() {
        if number == field.number {
            _ = each_value(field, raw, |_| {
                done += 1;
                Ok(())
            });
        }
    }
    why.in_item(done).in_field(&field.name)
}
