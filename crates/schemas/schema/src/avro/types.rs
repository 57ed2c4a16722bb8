//! A schema as a table of types that refer to each other by index. Equal types have one entry, so it is no larger than the schema's text.

use std::{fmt, ops::Index};

use super::{names::split, tree::Json};
use crate::TimeUnit;

pub(super) type TypeId = usize;

pub(super) struct Table {
    pub(super) types: Vec<Type>,
    pub(super) root: TypeId,
}

impl Index<TypeId> for Table {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.types[id]
    }
}

impl Table {
    /// Confluent's serializers write a record of the type `bytes` without its length.
    pub(super) fn is_raw(&self) -> bool {
        matches!(self[self.root].kind, Kind::Bytes)
    }

    /// Whether JSON names a union's branch, which it does if there are several besides null.
    pub(super) fn is_tagged(&self, branches: &[TypeId]) -> bool {
        match branches {
            [] | [_] => false,
            [a, b] => !self[*a].is_null() && !self[*b].is_null(),
            _ => true,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Type {
    pub(super) kind: Kind,
    pub(super) logical: Option<Logical>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Box<[TypeId]>),
    Fixed(Box<Name>, usize),
    Enum(Box<Enum>),
    Record(Box<Record>),
}

/// A logical type that is valid on its base type.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Logical {
    Decimal { precision: u32, scale: u32 },
    BigDecimal,
    Uuid,
    Date,
    Time(TimeUnit),
    Timestamp(TimeUnit),
    LocalTimestamp(TimeUnit),
    Duration,
}

impl Type {
    pub(super) fn is_null(&self) -> bool {
        matches!(self.kind, Kind::Null)
    }

    pub(super) fn name(&self) -> Option<&Name> {
        match &self.kind {
            Kind::Fixed(name, _) => Some(name),
            Kind::Enum(symbols) => Some(&symbols.name),
            Kind::Record(record) => Some(&record.name),
            _ => None,
        }
    }

    fn keyword(&self) -> &'static str {
        match self.kind {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Float => "float",
            Kind::Double => "double",
            Kind::Bytes => "bytes",
            Kind::String => "string",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Fixed(..) => "fixed",
            Kind::Enum(_) => "enum",
            Kind::Record(_) => "record",
        }
    }

    /// What Avro's JSON calls it as a branch of a union.
    pub(super) fn label(&self) -> &str {
        self.name().map_or(self.keyword(), |name| &name.full)
    }

    /// If its values take no bytes, what one of them consists of.
    pub(super) fn hollow(&self) -> Option<Hollow> {
        match &self.kind {
            Kind::Null | Kind::Fixed(_, 0) => Some(Hollow { values: 1, depth: 0 }),
            Kind::Record(record) if record.sized.is_empty() => record.hollow,
            _ => None,
        }
    }

    /// Whether it is the writer's kind of type, under a name that fits. What they contain is not compared.
    pub(super) fn matches(&self, writer: &Self) -> bool {
        std::mem::discriminant(&self.kind) == std::mem::discriminant(&writer.kind)
            && self.name().zip(writer.name()).is_none_or(|(reader, writer)| reader.reads(writer))
    }

    /// Whether the specification promotes the writer's type to this one.
    pub(super) fn promotes(&self, writer: &Self) -> bool {
        matches!(
            (&writer.kind, &self.kind),
            (Kind::Int, Kind::Long)
                | (Kind::Int | Kind::Long, Kind::Float)
                | (Kind::Int | Kind::Long | Kind::Float, Kind::Double)
                | (Kind::String, Kind::Bytes)
                | (Kind::Bytes, Kind::String)
        )
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.keyword())?;
        self.name().map_or(Ok(()), |name| write!(f, " {}", name.full))
    }
}

/// Values that take no bytes: nulls, and records of such values.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Hollow {
    pub(super) values: u64,
    /// How deep the records among them nest.
    pub(super) depth: usize,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Name {
    pub(super) full: Box<str>,
    /// Sorted, and spelled as in a tidy schema.
    pub(super) aliases: Box<[Box<str>]>,
}

impl Name {
    /// Namespaces count only in aliases.
    fn reads(&self, writer: &Self) -> bool {
        let ((space, simple), (writer_space, writer_simple)) = (split(&self.full), split(&writer.full));
        let has = |name: &str| self.aliases.binary_search_by(|alias| (**alias).cmp(name)).is_ok();
        simple == writer_simple
            || !self.aliases.is_empty()
                && if space == writer_space {
                    has(writer_simple)
                } else {
                    has(&format!("{writer_space}.{writer_simple}"))
                }
    }
}

/// Names that are found by their position, and positions that are found by name.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Names {
    pub(super) list: Box<[Box<str>]>,
    sorted: Box<[usize]>,
}

impl Names {
    pub(super) fn new<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        let list: Box<[Box<str>]> = names.map(|name| name.as_str().into()).collect();
        let mut sorted: Box<[usize]> = (0..list.len()).collect();
        sorted.sort_by_key(|position| &list[*position]);
        Self { list, sorted }
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let found = self.sorted.binary_search_by(|position| (*self.list[*position]).cmp(name));
        found.ok().map(|found| self.sorted[found])
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Enum {
    pub(super) name: Name,
    pub(super) symbols: Names,
    /// What it reads in place of a symbol that it lacks.
    pub(super) default: Option<Box<str>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Record {
    pub(super) name: Name,
    pub(super) field_names: Names,
    pub(super) fields: Box<[Field]>,
    /// The positions of the fields that take bytes.
    pub(super) sized: Box<[usize]>,
    /// The record itself with its other fields. `None` while the record is being compiled.
    pub(super) hollow: Option<Hollow>,
}

impl Record {
    pub(super) fn named_fields(&self) -> impl Iterator<Item = (&str, &Field)> {
        self.field_names.list.iter().map(|name| &**name).zip(&self.fields)
    }

    /// For each field, the member of its name.
    pub(super) fn arrange<'a>(&self, members: &'a [(String, Json)]) -> Vec<Option<&'a Json>> {
        let mut values = vec![None; self.fields.len()];
        for (name, value) in members {
            if let Some(position) = self.field_names.position(name) {
                values[position] = Some(value);
            }
        }
        values
    }

    /// The position of the field that a reader's field reads.
    pub(super) fn source(&self, name: &str, reader: &Field) -> Result<Option<usize>, AmbiguousField<'_>> {
        let names = std::iter::once(name).chain(reader.aliases.iter().map(|alias| &**alias));
        let mut found = names.filter_map(|name| self.field_names.position(name));
        let first = found.next();
        match first.zip(found.find(|other| Some(*other) != first)) {
            None => Ok(first),
            Some((a, b)) => {
                Err(AmbiguousField { first: &self.field_names.list[a], second: &self.field_names.list[b] })
            }
        }
    }
}

/// A reader's field matches more than one field of the writer.
#[derive(Debug, thiserror::Error)]
#[error("the reader's name and aliases match two fields of the writer, {first:.200} and {second:.200}")]
pub(super) struct AmbiguousField<'a> {
    first: &'a str,
    second: &'a str,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Field {
    pub(super) of: TypeId,
    pub(super) default: Option<Json>,
    pub(super) aliases: Box<[Box<str>]>,
}
