//! A compiled Avro schema: a table of types that refer to each other by index. Equal types share one entry, so the table is no larger than
//! the schema's text.

use std::{fmt, ops::Index};

use super::{names::split, tree::Json};
use crate::TimeUnit;

pub(super) type TypeId = usize;

pub(super) struct TypeTable {
    pub(super) types: Vec<Type>,
    pub(super) root: TypeId,
}

impl Index<TypeId> for TypeTable {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.types[id]
    }
}

impl TypeTable {
    /// Returns whether the root type is `bytes`. Confluent's serializers write such a record without a length prefix.
    pub(super) fn is_root_bytes(&self) -> bool {
        matches!(self[self.root].kind, Kind::Bytes)
    }

    /// Returns whether a value of this union is wrapped in its branch's name in JSON. That is the case if it has several branches besides
    /// null.
    pub(super) fn is_tagged_union(&self, branches: &[TypeId]) -> bool {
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
    pub(super) logical: Option<LogicalType>,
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
    Fixed(Box<TypeName>, usize),
    Enum(Box<Enum>),
    Record(Box<Record>),
}

/// A logical type that is valid on its base type.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum LogicalType {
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

    pub(super) fn name(&self) -> Option<&TypeName> {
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

    /// Returns the name that identifies this type as a union branch in Avro's JSON encoding.
    pub(super) fn label(&self) -> &str {
        self.name().map_or(self.keyword(), |name| &name.full)
    }

    /// If values of this type encode to zero bytes, returns the number and depth of the values that one of them contains.
    pub(super) fn zero_size_values(&self) -> Option<ZeroSizeValues> {
        match &self.kind {
            Kind::Null | Kind::Fixed(_, 0) => Some(ZeroSizeValues { values: 1, depth: 0 }),
            Kind::Record(record) if record.sized_fields.is_empty() => record.zero_size_values,
            _ => None,
        }
    }

    /// Returns whether this reader type is of the same kind as the writer's, and has a matching name or alias. Nested types are not
    /// compared.
    pub(super) fn matches(&self, writer: &Self) -> bool {
        std::mem::discriminant(&self.kind) == std::mem::discriminant(&writer.kind)
            && self.name().zip(writer.name()).is_none_or(|(reader, writer)| reader.accepts(writer))
    }

    /// Whether the specification promotes the writer's type to this one.
    pub(super) fn is_promotion_of(&self, writer: &Self) -> bool {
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

/// A summary of values that encode to zero bytes: nulls, empty fixeds, and records of such values.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ZeroSizeValues {
    pub(super) values: u64,
    /// The nesting depth of the records among these values.
    pub(super) depth: usize,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct TypeName {
    pub(super) full: Box<str>,
    /// The aliases, sorted, and in the form that `tidy` produces.
    pub(super) aliases: Box<[Box<str>]>,
}

impl TypeName {
    /// Returns whether this reader name or one of its aliases matches the writer's name. Namespaces are compared only for aliases.
    fn accepts(&self, writer: &Self) -> bool {
        let ((namespace, simple), (writer_namespace, writer_simple)) =
            (split(&self.full), split(&writer.full));
        let has_alias = |name: &str| self.aliases.binary_search_by(|alias| (**alias).cmp(name)).is_ok();
        simple == writer_simple
            || !self.aliases.is_empty()
                && if namespace == writer_namespace {
                    has_alias(writer_simple)
                } else {
                    has_alias(&format!("{writer_namespace}.{writer_simple}"))
                }
    }
}

/// A list of names that supports lookup by position and by name.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct NameList {
    pub(super) list: Box<[Box<str>]>,
    sorted: Box<[usize]>,
}

impl NameList {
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
    pub(super) name: TypeName,
    pub(super) symbols: NameList,
    /// The symbol that a reader substitutes for a written symbol that it lacks.
    pub(super) default: Option<Box<str>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Record {
    pub(super) name: TypeName,
    pub(super) field_names: NameList,
    pub(super) fields: Box<[Field]>,
    /// The positions of the fields whose encoding is not always empty.
    pub(super) sized_fields: Box<[usize]>,
    /// The zero-size values in the fields that are not in `sized_fields`, or the record itself. `None` while the record is being compiled.
    pub(super) zero_size_values: Option<ZeroSizeValues>,
}

impl Record {
    pub(super) fn named_fields(&self) -> impl Iterator<Item = (&str, &Field)> {
        self.field_names.list.iter().map(|name| &**name).zip(&self.fields)
    }

    /// Returns, for each field in order, the value of the JSON member with the field's name.
    pub(super) fn values_by_field<'a>(&self, members: &'a [(String, Json)]) -> Vec<Option<&'a Json>> {
        let mut values = vec![None; self.fields.len()];
        for (name, value) in members {
            if let Some(position) = self.field_names.position(name) {
                values[position] = Some(value);
            }
        }
        values
    }

    /// Returns the position of the field in this writer record that matches a reader field's name or aliases.
    pub(super) fn resolve_field(
        &self,
        name: &str,
        reader: &Field,
    ) -> Result<Option<usize>, AmbiguousField<'_>> {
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
    pub(super) type_id: TypeId,
    pub(super) default: Option<Json>,
    pub(super) aliases: Box<[Box<str>]>,
}
