//! Computes the [`Shape`] of an Avro schema. A shape is a tree, so a shared type is repeated at each use. Once a memory budget is
//! exhausted, the remaining nested types become [`Shape::Json`].

use super::{
    logical::DURATION_MEMBER_NAMES,
    types::{Kind, LogicalType, TypeId, TypeTable},
};
use crate::{Field, FieldIdentity, Shape, limits::DEPTH_MAX};

/// The approximate memory budget of one shape.
const SHAPE_BYTES_MAX: usize = 4 << 20;

pub(super) fn shape(table: &TypeTable) -> (Shape, Vec<FieldIdentity>) {
    let mut builder = ShapeBuilder { table, enclosing: Vec::new(), bytes: 0, identities: Vec::new() };
    (builder.shape(table.root), builder.identities)
}

struct ShapeBuilder<'a> {
    table: &'a TypeTable,
    /// The types that enclose the current one, outermost first.
    enclosing: Vec<TypeId>,
    bytes: usize,
    identities: Vec<FieldIdentity>,
}

impl<'a> ShapeBuilder<'a> {
    fn shape(&mut self, id: TypeId) -> Shape {
        let table = self.table;
        self.bytes += size_of::<Field>();
        if let Some(logical) = table[id].logical {
            if logical == LogicalType::Duration {
                self.identities.extend(DURATION_MEMBER_NAMES.map(|_| FieldIdentity::default()));
            }
            return logical_shape(logical);
        }
        match &table[id].kind {
            Kind::Null => Shape::Null,
            Kind::Boolean => Shape::Boolean,
            Kind::Int => Shape::Int32,
            Kind::Long => Shape::Int64,
            Kind::Float => Shape::Float32,
            Kind::Double => Shape::Float64,
            Kind::Bytes | Kind::Fixed(..) => Shape::Bytes,
            Kind::String | Kind::Enum(_) => Shape::Text,
            Kind::Union(branches) if !table.is_tagged_union(branches) => branches
                .iter()
                .find(|branch| !table[**branch].is_null())
                .map_or(Shape::Null, |branch| self.shape(*branch)),
            Kind::Record(_) if self.enclosing.contains(&id) => Shape::Json,
            _ if self.enclosing.len() >= DEPTH_MAX || self.bytes > SHAPE_BYTES_MAX => Shape::Json,
            Kind::Array(items) => Shape::List(Box::new(self.nested_shape(id, *items))),
            Kind::Map(values) => Shape::Map(Box::new(self.nested_shape(id, *values))),
            Kind::Record(record) => {
                self.record_shape(id, record.named_fields().map(|(name, field)| (name, field.type_id)))
            }
            Kind::Union(branches) => self.record_shape(
                id,
                branches
                    .iter()
                    .filter(|each| !table[**each].is_null())
                    .map(|each| (table[*each].label(), *each)),
            ),
        }
    }

    fn nested_shape(&mut self, outer: TypeId, id: TypeId) -> Shape {
        self.enclosing.push(outer);
        let shape = self.shape(id);
        self.enclosing.pop();
        shape
    }

    fn record_shape(&mut self, outer: TypeId, members: impl Iterator<Item = (&'a str, TypeId)>) -> Shape {
        let mut fields = Vec::new();
        for (position, (name, id)) in members.enumerate() {
            let aliases: Vec<String> = match &self.table[outer].kind {
                Kind::Record(record) => {
                    record.fields[position].aliases.iter().map(|alias| alias.to_string()).collect()
                }
                _ => Vec::new(),
            };
            self.bytes +=
                name.len() + aliases.iter().map(|alias| size_of::<String>() + alias.len()).sum::<usize>();
            self.identities.push(FieldIdentity { aliases, number: None });
            fields.push(Field { name: name.to_owned(), shape: self.nested_shape(outer, id) });
        }
        Shape::Record(fields)
    }
}

fn logical_shape(logical: LogicalType) -> Shape {
    match logical {
        LogicalType::Decimal { precision, scale } => Shape::Decimal { precision, scale },
        // Each `big-decimal` value has its own scale, so no fixed decimal shape fits.
        LogicalType::BigDecimal => Shape::Json,
        LogicalType::Uuid => Shape::Text,
        LogicalType::Date => Shape::Date,
        LogicalType::Time(unit) => Shape::Time(unit),
        LogicalType::Timestamp(unit) => Shape::Timestamp(unit),
        LogicalType::LocalTimestamp(unit) => Shape::LocalTimestamp(unit),
        LogicalType::Duration => Shape::Record(
            DURATION_MEMBER_NAMES.map(|name| Field { name: name.to_owned(), shape: Shape::UInt32 }).into(),
        ),
    }
}
