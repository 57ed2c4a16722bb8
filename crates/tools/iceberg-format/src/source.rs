//! The type of a record's schema in Iceberg's terms, before its fields have ids.

use klamm_debezium::{Type as ConnectType, Unit};
use klamm_schema::{FieldIdentity, Shape, TimeUnit};

use crate::{
    conversion::{Conversion, DecimalForm},
    schema::Primitive,
};

const DEPTH_MAX: usize = 16;
/// The meaning of a string that holds a JSON value.
const JSON: &str = "JSON";

#[derive(Clone)]
pub(crate) enum SourceType {
    Primitive(Scalar),
    /// A field whose only value is null is `None`, and gets no column.
    Struct(Vec<Option<SourceField>>),
    List(Box<Self>),
    Map(Box<Self>),
}

#[derive(Clone, Copy)]
pub(crate) struct Scalar {
    pub(crate) primitive: Primitive,
    pub(crate) has_nanos: bool,
    /// What the values stand for, if their type does not say it. Tables store this text, and a column holds only one meaning.
    meaning: &'static str,
    pub(crate) conversion: Option<Conversion>,
}

#[derive(Clone)]
pub(crate) struct SourceField {
    pub(crate) name: String,
    pub(crate) identity: FieldIdentity,
    /// The type of a new column.
    pub(crate) kind: SourceType,
    /// The type for an existing column that holds the same values in another form.
    pub(crate) fallback: Option<SourceType>,
    /// True if the source database gives earlier rows a value for this field.
    pub(crate) has_default: bool,
}

impl Scalar {
    fn plain(primitive: Primitive) -> Self {
        Self { primitive, has_nanos: false, meaning: "", conversion: None }
    }
}

impl SourceType {
    /// Returns the meaning of the values, or of the items in a collection.
    pub(crate) fn meaning(&self) -> &'static str {
        match self {
            Self::Primitive(scalar) => scalar.meaning,
            Self::Struct(_) => "",
            Self::List(item) | Self::Map(item) => item.meaning(),
        }
    }

    fn with_meaning(self, meaning: &'static str) -> Self {
        if let Self::Primitive(scalar) = self { Self::Primitive(Scalar { meaning, ..scalar }) } else { self }
    }
}

/// Translates the shape of one schema.
pub(crate) struct Translator<'a> {
    pub(crate) identities: &'a mut dyn Iterator<Item = FieldIdentity>,
    /// True if the source database has zoned timestamps below a microsecond.
    pub(crate) has_zoned_nanos: bool,
}

impl Translator<'_> {
    /// Returns a shape's type and its fallback. The parts that Iceberg can't represent become strings, and [`Shape::Json`] in `shape`.
    pub(crate) fn translate(
        &mut self,
        shape: &mut Shape,
        connect: Option<&ConnectType>,
        depth: usize,
    ) -> (SourceType, Option<SourceType>) {
        let (physical, fallback) = self.physical(shape, connect, depth);
        match connect.and_then(|connect| self.logical(shape, connect)) {
            Some((converted, meaning)) => {
                (SourceType::Primitive(converted), Some(physical.with_meaning(meaning)))
            }
            None => (physical, fallback),
        }
    }

    /// Returns the column type of a logical type of Kafka Connect, and the meaning of its unconverted values.
    fn logical(&self, shape: &Shape, connect: &ConnectType) -> Option<(Scalar, &'static str)> {
        let converted =
            |primitive, conversion| Scalar { conversion: Some(conversion), ..Scalar::plain(primitive) };
        let since = |unit: Unit| {
            ["milliseconds since 1970", "microseconds since 1970", "nanoseconds since 1970"][unit as usize]
        };
        Some(match (shape, connect) {
            (Shape::Int32 | Shape::Int64, ConnectType::Date) => {
                (converted(Primitive::Date, Conversion::Date), "days since 1970")
            }
            (Shape::Int32 | Shape::Int64, &ConnectType::Time(unit)) => (
                converted(Primitive::String, Conversion::Time(unit)),
                ["milliseconds of a day", "microseconds of a day", "nanoseconds of a day"][unit as usize],
            ),
            (Shape::Int64, &ConnectType::Timestamp(unit)) => {
                let scalar = converted(Primitive::Timestamp, Conversion::Timestamp(unit));
                (Scalar { has_nanos: unit == Unit::Nanos, ..scalar }, since(unit))
            }
            (Shape::Int64, ConnectType::ConnectTimestamp) => {
                (converted(Primitive::Timestamptz, Conversion::Timestamp(Unit::Millis)), since(Unit::Millis))
            }
            (Shape::Text, ConnectType::ZonedTimestamp) => {
                let scalar = converted(Primitive::Timestamptz, Conversion::ZonedTimestamp);
                (Scalar { has_nanos: self.has_zoned_nanos, ..scalar }, "")
            }
            (Shape::Int64, &ConnectType::Duration(unit)) => {
                let meaning = ["milliseconds", "microseconds", "nanoseconds"][unit as usize];
                (Scalar { meaning, ..Scalar::plain(Primitive::Long) }, meaning)
            }
            (Shape::Record(fields), ConnectType::VariableDecimal)
                if let [scale, value] = &fields[..]
                    && matches!((&scale.shape, &value.shape), (Shape::Int32, Shape::Bytes)) =>
            {
                (converted(Primitive::String, Conversion::VariableDecimal), "")
            }
            (_, &ConnectType::Decimal { scale: Some(scale), precision }) => {
                let form = match shape {
                    Shape::Bytes => DecimalForm::Bytes,
                    Shape::Json => DecimalForm::Json,
                    _ => return None,
                };
                let primitive = match (precision.unwrap_or(38), u32::try_from(scale)) {
                    (precision @ 1..=38, Ok(scale)) if scale <= precision => {
                        Primitive::Decimal { precision, scale }
                    }
                    _ => Primitive::String,
                };
                (converted(primitive, Conversion::Decimal { scale, form }), "unscaled decimals")
            }
            _ => return None,
        })
    }

    fn physical(
        &mut self,
        shape: &mut Shape,
        connect: Option<&ConnectType>,
        depth: usize,
    ) -> (SourceType, Option<SourceType>) {
        let has_nanos =
            matches!(shape, Shape::Timestamp(TimeUnit::Nanos) | Shape::LocalTimestamp(TimeUnit::Nanos));
        let simple =
            |primitive| (SourceType::Primitive(Scalar { has_nanos, ..Scalar::plain(primitive) }), None);
        let json = |conversion| {
            SourceType::Primitive(Scalar { meaning: JSON, conversion, ..Scalar::plain(Primitive::String) })
        };
        let mut items = |item: &mut Shape, wrap: fn(Box<SourceType>) -> SourceType| {
            let connect = if let Some(ConnectType::List(item) | ConnectType::Map(item)) = connect {
                Some(&**item)
            } else {
                None
            };
            let (kind, fallback) = self.translate(item, connect, depth + 1);
            Some((wrap(kind.into()), fallback.map(|fallback| wrap(fallback.into()))))
        };
        let translated = match shape {
            Shape::Boolean => return simple(Primitive::Boolean),
            Shape::Int32 => return simple(Primitive::Int),
            Shape::Int64 | Shape::UInt32 => return simple(Primitive::Long),
            Shape::UInt64 => return simple(Primitive::Decimal { precision: 20, scale: 0 }),
            Shape::Float32 => return simple(Primitive::Float),
            Shape::Float64 => return simple(Primitive::Double),
            Shape::Null | Shape::Text | Shape::Time(_) => {
                return (simple(Primitive::String).0, Some(json(Some(Conversion::Quote))));
            }
            Shape::Json => return (json(None), None),
            Shape::Bytes => return simple(Primitive::Binary),
            Shape::Date => return simple(Primitive::Date),
            Shape::Timestamp(_) => return simple(Primitive::Timestamptz),
            Shape::LocalTimestamp(_) => return simple(Primitive::Timestamp),
            &mut Shape::Decimal { precision: precision @ 1..=38, scale } if scale <= precision => {
                return simple(Primitive::Decimal { precision, scale });
            }
            Shape::Decimal { .. } => None,
            Shape::List(item) => items(item, SourceType::List),
            Shape::Map(value) => items(value, SourceType::Map),
            Shape::Record(fields) => {
                let fields: Vec<_> =
                    fields.iter_mut().map(|field| self.field(field, connect, depth)).collect();
                // Parquet can't store a struct without columns.
                fields.iter().any(Option::is_some).then_some((SourceType::Struct(fields), None))
            }
        };
        translated.filter(|_| depth < DEPTH_MAX).unwrap_or_else(|| {
            *shape = Shape::Json;
            (json(None), None)
        })
    }

    fn field(
        &mut self,
        field: &mut klamm_schema::Field,
        parent: Option<&ConnectType>,
        depth: usize,
    ) -> Option<SourceField> {
        let (identity, connect) =
            (self.identities.next().unwrap_or_default(), parent.and_then(|parent| parent.field(&field.name)));
        let (kind, fallback) = self.translate(&mut field.shape, connect.map(|field| &field.kind), depth + 1);
        let has_default = connect.is_some_and(|field| field.has_default);
        (field.shape != Shape::Null).then(|| SourceField {
            name: field.name.clone(),
            identity,
            kind,
            fallback,
            has_default,
        })
    }
}

/// Returns the shape of the JSON that Connect's `JsonConverter` writes for a type.
pub(crate) fn json_shape(connect: &ConnectType) -> Shape {
    let field = |name: &str, shape| klamm_schema::Field { name: name.to_owned(), shape };
    match connect {
        ConnectType::Boolean => Shape::Boolean,
        ConnectType::Int16 | ConnectType::Int32 | ConnectType::Date => Shape::Int32,
        ConnectType::Int64
        | ConnectType::Time(_)
        | ConnectType::Timestamp(_)
        | ConnectType::ConnectTimestamp
        | ConnectType::Duration(_) => Shape::Int64,
        ConnectType::Float32 => Shape::Float32,
        ConnectType::Float64 => Shape::Float64,
        ConnectType::String | ConnectType::ZonedTimestamp => Shape::Text,
        ConnectType::Bytes => Shape::Bytes,
        ConnectType::Decimal { .. } | ConnectType::Other => Shape::Json,
        ConnectType::VariableDecimal => {
            Shape::Record(vec![field("scale", Shape::Int32), field("value", Shape::Bytes)])
        }
        ConnectType::List(item) => Shape::List(json_shape(item).into()),
        ConnectType::Map(value) => Shape::Map(json_shape(value).into()),
        ConnectType::Struct(fields) => {
            Shape::Record(fields.iter().map(|each| field(&each.name, json_shape(&each.kind))).collect())
        }
    }
}
