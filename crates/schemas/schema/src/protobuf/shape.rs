//! Computes the shape of a Protobuf message. A recursive message becomes [`Shape::Json`], as does one that would make the shape too deep or
//! too large.

use super::{
    logical::{LogicalType, TemporalType},
    model::{Field, Label, Message, Model, Type},
    scalar::Scalar,
};
use crate::{FieldIdentity, Shape, TimeUnit};

/// The maximum total number of fields in a shape. The outermost record always has all of its fields.
const FIELDS_MAX: usize = 10_000;
/// The maximum nesting depth of records in a shape.
const RECORDS_DEPTH_MAX: usize = 32;

pub(super) fn from_message(model: &Model, message: &Message) -> (Shape, Vec<FieldIdentity>) {
    let mut builder = ShapeBuilder { model, enclosing: Vec::new(), fields: 0, identities: Vec::new() };
    (builder.message_shape(message, None), builder.identities)
}

struct ShapeBuilder<'a> {
    model: &'a Model,
    enclosing: Vec<&'a str>,
    fields: usize,
    identities: Vec<FieldIdentity>,
}

impl<'a> ShapeBuilder<'a> {
    fn message_shape(&mut self, message: &'a Message, digits: Option<(u32, u32)>) -> Shape {
        match message.logical {
            Some(LogicalType::Temporal(TemporalType::Timestamp)) => Shape::Timestamp(TimeUnit::Nanos),
            Some(LogicalType::Temporal(TemporalType::TimeOfDay)) => Shape::Time(TimeUnit::Nanos),
            Some(LogicalType::Temporal(TemporalType::Date)) => Shape::Date,
            Some(LogicalType::Temporal(TemporalType::Duration)) => Shape::Text,
            Some(LogicalType::Decimal) => {
                digits.map_or(Shape::Json, |(precision, scale)| Shape::Decimal { precision, scale })
            }
            Some(LogicalType::Wrapper) => self.value_shape(&message.fields[0]),
            Some(LogicalType::Collection | LogicalType::Value | LogicalType::Any) => Shape::Json,
            Some(LogicalType::FieldMask) | None => self.record_shape(message),
        }
    }

    fn record_shape(&mut self, message: &'a Message) -> Shape {
        let exceeds_limit =
            self.fields + message.fields.len() > FIELDS_MAX || self.enclosing.len() == RECORDS_DEPTH_MAX;
        if !self.enclosing.is_empty()
            && (exceeds_limit || message.fields.is_empty() || self.enclosing.contains(&message.name.as_str()))
        {
            return Shape::Json;
        }
        self.fields += message.fields.len();
        self.enclosing.push(&message.name);
        let fields = message.fields.iter().map(|field| {
            self.identities.push(FieldIdentity { aliases: Vec::new(), number: Some(field.number) });
            crate::Field { name: field.name.clone(), shape: self.field_shape(field) }
        });
        let fields = fields.collect();
        self.enclosing.pop();
        Shape::Record(fields)
    }

    fn field_shape(&mut self, field: &Field) -> Shape {
        match self.model.map_entry_of(field) {
            Some(entry) => Shape::Map(Box::new(self.value_shape(&entry.fields[1]))),
            None if field.label == Label::Repeated => Shape::List(Box::new(self.value_shape(field))),
            None => self.value_shape(field),
        }
    }

    fn value_shape(&mut self, field: &Field) -> Shape {
        match field.kind {
            Type::Message(id) | Type::Group(id) => {
                self.message_shape(&self.model.messages[id], field.decimal_params)
            }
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
