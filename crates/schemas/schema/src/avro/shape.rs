//! A schema's [`Shape`]. A shape is a tree, so a shared type is repeated in it: past a budget, what remains is [`Shape::Json`].

use super::{
    logical::DURATION_PARTS,
    types::{Kind, Logical, Table, TypeId},
};
use crate::{Field, Shape, limits::DEPTH_MAX};

/// About the memory that a shape may take.
const SHAPE_BYTES_MAX: usize = 4 << 20;

pub(super) fn shape(table: &Table) -> Shape {
    Shaper { table, open: Vec::new(), bytes: 0 }.shape(table.root)
}

struct Shaper<'a> {
    table: &'a Table,
    /// The types that enclose the one at hand.
    open: Vec<TypeId>,
    bytes: usize,
}

impl<'a> Shaper<'a> {
    fn shape(&mut self, id: TypeId) -> Shape {
        let table = self.table;
        self.bytes += size_of::<Field>();
        if let Some(logical) = table[id].logical {
            return of_logical(logical);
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
            Kind::Union(branches) if !table.is_tagged(branches) => branches
                .iter()
                .find(|branch| !table[**branch].is_null())
                .map_or(Shape::Null, |branch| self.shape(*branch)),
            Kind::Record(_) if self.open.contains(&id) => Shape::Json,
            _ if self.open.len() >= DEPTH_MAX || self.bytes > SHAPE_BYTES_MAX => Shape::Json,
            Kind::Array(items) => Shape::List(Box::new(self.inside(id, *items))),
            Kind::Map(values) => Shape::Map(Box::new(self.inside(id, *values))),
            Kind::Record(record) => {
                self.record(id, record.named_fields().map(|(name, field)| (name, field.of)))
            }
            Kind::Union(branches) => self.record(
                id,
                branches
                    .iter()
                    .filter(|each| !table[**each].is_null())
                    .map(|each| (table[*each].label(), *each)),
            ),
        }
    }

    fn inside(&mut self, outer: TypeId, id: TypeId) -> Shape {
        self.open.push(outer);
        let shape = self.shape(id);
        self.open.pop();
        shape
    }

    fn record(&mut self, outer: TypeId, members: impl Iterator<Item = (&'a str, TypeId)>) -> Shape {
        let mut fields = Vec::new();
        for (name, id) in members {
            self.bytes += name.len();
            fields.push(Field { name: name.to_owned(), shape: self.inside(outer, id) });
        }
        Shape::Record(fields)
    }
}

fn of_logical(logical: Logical) -> Shape {
    match logical {
        Logical::Decimal { precision, scale } => Shape::Decimal { precision, scale },
        // Each value has a scale of its own.
        Logical::BigDecimal => Shape::Json,
        Logical::Uuid => Shape::Text,
        Logical::Date => Shape::Date,
        Logical::Time(unit) => Shape::Time(unit),
        Logical::Timestamp(unit) => Shape::Timestamp(unit),
        Logical::LocalTimestamp(unit) => Shape::LocalTimestamp(unit),
        Logical::Duration => Shape::Record(
            DURATION_PARTS.map(|name| Field { name: name.to_owned(), shape: Shape::UInt32 }).into(),
        ),
    }
}
