//! The Parquet form of a schema: its leaf columns, and the definition and repetition levels of its fields.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use parquet::{
    basic::{LogicalType, Repetition, TimeUnit, Type as Physical},
    schema::types::{PrimitiveTypeBuilder, Type as ParquetType, TypePtr},
};

use crate::schema::{Field, Primitive, Type};

/// The Parquet form of a schema.
pub struct Layout {
    pub(crate) leaves: Vec<Leaf>,
    /// The position of each field, by its id.
    pub(crate) fields: BTreeMap<i32, FieldLayout>,
    pub(crate) parquet: TypePtr,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Levels {
    /// The number of optional and repeated fields on the path that are present.
    pub(crate) definition: i16,
    /// The depth of the list in which a new item starts, or 0 for a new row.
    pub(crate) repetition: i16,
}

#[derive(Clone, Copy)]
pub(crate) struct Leaf {
    pub(crate) id: i32,
    pub(crate) primitive: Primitive,
    pub(crate) max: Levels,
}

#[derive(Clone, Default)]
pub(crate) struct FieldLayout {
    pub(crate) leaves: Range<usize>,
    /// The levels of the field itself, without those of the fields in it.
    pub(crate) max: Levels,
}

impl Layout {
    pub(crate) fn new(fields: &[Field]) -> Arc<Self> {
        let mut builder = Builder::default();
        let root =
            ParquetType::group_type_builder("table").with_fields(builder.fields(fields, Levels::default()));
        let parquet = Arc::new(root.build().expect("a group is always valid"));
        Arc::new(Self { leaves: builder.leaves, fields: builder.fields, parquet })
    }

    /// Returns the number of leaf columns.
    pub fn width(&self) -> usize {
        self.leaves.len()
    }
}

#[derive(Default)]
struct Builder {
    leaves: Vec<Leaf>,
    fields: BTreeMap<i32, FieldLayout>,
}

impl Builder {
    fn fields(&mut self, fields: &[Field], parent: Levels) -> Vec<TypePtr> {
        let build = |field| Arc::new(self.field(field, parent).expect("Parquet has each type of Iceberg"));
        fields.iter().map(build).collect()
    }

    fn field(&mut self, field: &Field, parent: Levels) -> parquet::errors::Result<ParquetType> {
        let max = Levels { definition: parent.definition + i16::from(!field.is_required), ..parent };
        let repetition = if field.is_required { Repetition::REQUIRED } else { Repetition::OPTIONAL };
        let group =
            ParquetType::group_type_builder(&field.name).with_repetition(repetition).with_id(Some(field.id));
        let first_leaf = self.leaves.len();
        let built = match &field.kind {
            &Type::Primitive(primitive) => {
                self.leaves.push(Leaf { id: field.id, primitive, max });
                primitive_type(&field.name, primitive)
                    .with_repetition(repetition)
                    .with_id(Some(field.id))
                    .build()
            }
            Type::Struct(fields) => group.with_fields(self.fields(fields, max)).build(),
            collection => {
                let (name, logical) = match collection {
                    Type::List(_) => ("list", LogicalType::List),
                    _ => ("key_value", LogicalType::Map),
                };
                let entry = Levels { definition: max.definition + 1, repetition: max.repetition + 1 };
                let entries = ParquetType::group_type_builder(name).with_repetition(Repetition::REPEATED);
                let entries = entries.with_fields(self.fields(collection.children(), entry)).build()?;
                group.with_logical_type(Some(logical)).with_fields(vec![Arc::new(entries)]).build()
            }
        };
        self.fields.insert(field.id, FieldLayout { leaves: first_leaf..self.leaves.len(), max });
        built
    }
}

fn primitive_type(name: &str, primitive: Primitive) -> PrimitiveTypeBuilder<'_> {
    let new =
        |physical, logical| ParquetType::primitive_type_builder(name, physical).with_logical_type(logical);
    match primitive {
        Primitive::Boolean => new(Physical::BOOLEAN, None),
        Primitive::Int => new(Physical::INT32, None),
        Primitive::Long => new(Physical::INT64, None),
        Primitive::Float => new(Physical::FLOAT, None),
        Primitive::Double => new(Physical::DOUBLE, None),
        Primitive::Date => new(Physical::INT32, Some(LogicalType::Date)),
        Primitive::Timestamp => new(Physical::INT64, Some(LogicalType::timestamp(false, TimeUnit::MICROS))),
        Primitive::Timestamptz => new(Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS))),
        Primitive::String => new(Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Primitive::Binary => new(Physical::BYTE_ARRAY, None),
        Primitive::Decimal { precision, scale } => {
            let logical = Some(LogicalType::decimal(scale as i32, precision as i32));
            let builder = match primitive.fixed_bytes() {
                Some(bytes) => new(Physical::FIXED_LEN_BYTE_ARRAY, logical).with_length(bytes as i32),
                None if precision <= 9 => new(Physical::INT32, logical),
                None => new(Physical::INT64, logical),
            };
            builder.with_precision(precision as i32).with_scale(scale as i32)
        }
    }
}

impl Primitive {
    /// Returns true if Parquet stores the values as byte arrays.
    pub(crate) fn has_bytes(self) -> bool {
        matches!(self, Self::String | Self::Binary | Self::Decimal { precision: 19.., .. })
    }

    /// Returns the size of a decimal that is too large for 64 bits. Iceberg requires the smallest size that holds its digits and sign.
    pub(crate) fn fixed_bytes(self) -> Option<usize> {
        let Self::Decimal { precision: precision @ 19.., .. } = self else { return None };
        Some((10u128.pow(precision).ilog2() + 2).div_ceil(8) as usize)
    }
}
