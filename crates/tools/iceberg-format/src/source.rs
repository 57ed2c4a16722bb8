//! The type of a registered schema in Iceberg's terms, before its fields have ids.

use klamm_schema::{FieldIdentity, Shape, TimeUnit};

use crate::schema::Primitive;

const DEPTH_MAX: usize = 16;

#[derive(Clone)]
pub(crate) enum SourceType {
    Primitive {
        primitive: Primitive,
        has_nanos: bool,
    },
    /// A field whose only value is null is `None`, and gets no column.
    Struct(Vec<Option<SourceField>>),
    List(Box<Self>),
    Map(Box<Self>),
}

#[derive(Clone)]
pub(crate) struct SourceField {
    pub(crate) name: String,
    pub(crate) identity: FieldIdentity,
    pub(crate) kind: SourceType,
}

impl SourceType {
    /// Translates a shape. The parts that Iceberg can't represent become strings, and [`Shape::Json`] in `shape`.
    pub(crate) fn of(
        shape: &mut Shape,
        identities: &mut dyn Iterator<Item = FieldIdentity>,
        depth: usize,
    ) -> Self {
        let has_nanos =
            matches!(shape, Shape::Timestamp(TimeUnit::Nanos) | Shape::LocalTimestamp(TimeUnit::Nanos));
        let simple = |primitive| Self::Primitive { primitive, has_nanos };
        let translated = match shape {
            Shape::Boolean => return simple(Primitive::Boolean),
            Shape::Int32 => return simple(Primitive::Int),
            Shape::Int64 | Shape::UInt32 => return simple(Primitive::Long),
            Shape::UInt64 => return simple(Primitive::Decimal { precision: 20, scale: 0 }),
            Shape::Float32 => return simple(Primitive::Float),
            Shape::Float64 => return simple(Primitive::Double),
            Shape::Null | Shape::Text | Shape::Time(_) | Shape::Json => return simple(Primitive::String),
            Shape::Bytes => return simple(Primitive::Binary),
            Shape::Date => return simple(Primitive::Date),
            Shape::Timestamp(_) => return simple(Primitive::Timestamptz),
            Shape::LocalTimestamp(_) => return simple(Primitive::Timestamp),
            &mut Shape::Decimal { precision: precision @ 1..=38, scale } if scale <= precision => {
                return simple(Primitive::Decimal { precision, scale });
            }
            Shape::Decimal { .. } => None,
            Shape::List(item) => Some(Self::List(Box::new(Self::of(item, identities, depth + 1)))),
            Shape::Map(value) => Some(Self::Map(Box::new(Self::of(value, identities, depth + 1)))),
            Shape::Record(fields) => {
                let translate = |field: &mut klamm_schema::Field| {
                    let identity = identities.next().unwrap_or_default();
                    let kind = Self::of(&mut field.shape, identities, depth + 1);
                    (field.shape != Shape::Null).then(|| SourceField {
                        name: field.name.clone(),
                        identity,
                        kind,
                    })
                };
                let fields: Vec<_> = fields.iter_mut().map(translate).collect();
                // Parquet can't store a struct without columns.
                fields.iter().any(Option::is_some).then_some(Self::Struct(fields))
            }
        };
        translated.filter(|_| depth < DEPTH_MAX).unwrap_or_else(|| {
            *shape = Shape::Json;
            simple(Primitive::String)
        })
    }
}
