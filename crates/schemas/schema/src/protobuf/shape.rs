//! The shape of a message. A message within itself is [`Shape::Json`], and so is one that would make the shape too deep or too large.

use super::{
    logical::{Logical, Temporal},
    model::{Field, Label, Message, Model, Type},
    scalar::Scalar,
};
use crate::{Shape, TimeUnit};

/// The fields of all records in a shape. The outermost record has all of its fields anyway.
const FIELDS_MAX: usize = 10_000;
/// How deep records nest in a shape.
const RECORDS_DEPTH_MAX: usize = 32;

pub(super) fn from_message(model: &Model, message: &Message) -> Shape {
    Shaper { model, within: Vec::new(), fields: 0 }.message(message, None)
}

struct Shaper<'a> {
    model: &'a Model,
    within: Vec<&'a str>,
    fields: usize,
}

impl<'a> Shaper<'a> {
    fn message(&mut self, message: &'a Message, digits: Option<(u32, u32)>) -> Shape {
        match message.logical {
            Some(Logical::Temporal(Temporal::Timestamp)) => Shape::Timestamp(TimeUnit::Nanos),
            Some(Logical::Temporal(Temporal::TimeOfDay)) => Shape::Time(TimeUnit::Nanos),
            Some(Logical::Temporal(Temporal::Date)) => Shape::Date,
            Some(Logical::Temporal(Temporal::Duration)) => Shape::Text,
            Some(Logical::Decimal) => {
                digits.map_or(Shape::Json, |(precision, scale)| Shape::Decimal { precision, scale })
            }
            Some(Logical::Wrapper) => self.value(&message.fields[0]),
            Some(Logical::Collection | Logical::Value | Logical::Any) => Shape::Json,
            Some(Logical::FieldMask) | None => self.record(message),
        }
    }

    fn record(&mut self, message: &'a Message) -> Shape {
        let is_too_much =
            self.fields + message.fields.len() > FIELDS_MAX || self.within.len() == RECORDS_DEPTH_MAX;
        if !self.within.is_empty()
            && (is_too_much || message.fields.is_empty() || self.within.contains(&message.name.as_str()))
        {
            return Shape::Json;
        }
        self.fields += message.fields.len();
        self.within.push(&message.name);
        let fields = message
            .fields
            .iter()
            .map(|field| crate::Field { name: field.name.clone(), shape: self.field(field) });
        let fields = fields.collect();
        self.within.pop();
        Shape::Record(fields)
    }

    fn field(&mut self, field: &Field) -> Shape {
        match self.model.entry_of(field) {
            Some(entry) => Shape::Map(Box::new(self.value(&entry.fields[1]))),
            None if field.label == Label::Repeated => Shape::List(Box::new(self.value(field))),
            None => self.value(field),
        }
    }

    fn value(&mut self, field: &Field) -> Shape {
        match field.kind {
            Type::Message(id) | Type::Group(id) => self.message(&self.model.messages[id], field.digits),
            Type::Enum(_) | Type::Scalar(Scalar::String) => Shape::Text,
            Type::Scalar(Scalar::Double) => Shape::Float64,
            Type::Scalar(Scalar::Float) => Shape::Float32,
            Type::Scalar(Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32) => Shape::Int32,
            Type::Scalar(Scalar::Int64 | Scalar::Sint64 | Scalar::Sfixed64) => Shape::Int64,
            Type::Scalar(Scalar::Uint32 | Scalar::Fixed32) => Shape::UInt32,
            Type::Scalar(Scalar::Uint64 | Scalar::Fixed64) => Shape::UInt64,
            Type::Scalar(Scalar::Bool) => Shape::Boolean,
            Type::Scalar(Scalar::Bytes) => Shape::Bytes,
        }
    }
}
