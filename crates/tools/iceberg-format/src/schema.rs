//! Iceberg's types and their JSON form.

use std::{fmt, slice};

use serde_json::{Value, json};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Primitive {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal { precision: u32, scale: u32 },
    Date,
    Timestamp,
    Timestamptz,
    String,
    Binary,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Type {
    Primitive(Primitive),
    Struct(Vec<Field>),
    List(Box<Field>),
    /// The key and the value.
    Map(Box<[Field; 2]>),
}

/// A field of a struct, the element of a list, or the key or value of a map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) is_required: bool,
    pub(crate) kind: Type,
}

impl Primitive {
    /// Returns the type that a column of this type needs in order to hold values of `other` too, if Iceberg allows that change.
    pub(crate) fn widened_for(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Int, Self::Long) | (Self::Float, Self::Double) => Some(other),
            (Self::Long, Self::Int) | (Self::Double, Self::Float) | (Self::Binary, Self::String) => {
                Some(self)
            }
            (Self::Float | Self::Double, Self::Int | Self::Long) => Some(Self::Double),
            (Self::Decimal { precision, scale }, Self::Decimal { precision: digits, scale: other_scale }) => {
                (scale == other_scale).then_some(Self::Decimal { precision: precision.max(digits), scale })
            }
            _ => (self == other).then_some(self),
        }
    }

    fn parse(name: &str) -> Option<Self> {
        use Primitive::*;
        if let Some(digits) = name.strip_prefix("decimal(") {
            let (precision, scale) = digits.strip_suffix(')')?.split_once(", ")?;
            return Some(Decimal { precision: precision.parse().ok()?, scale: scale.parse().ok()? });
        }
        let all = [Boolean, Int, Long, Float, Double, Date, Timestamp, Timestamptz, String, Binary];
        all.into_iter().find(|primitive| primitive.to_string() == name)
    }
}

impl fmt::Display for Primitive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Decimal { precision, scale } => return write!(f, "decimal({precision}, {scale})"),
            Self::Date => "date",
            Self::Timestamp => "timestamp",
            Self::Timestamptz => "timestamptz",
            Self::String => "string",
            Self::Binary => "binary",
        })
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Primitive(primitive) => primitive.fmt(f),
            Self::Struct(_) => f.write_str("struct"),
            Self::List(element) => write!(f, "list of {}", element.kind),
            Self::Map(entry) => write!(f, "map of {}", entry[1].kind),
        }
    }
}

impl From<Primitive> for Type {
    fn from(primitive: Primitive) -> Self {
        Self::Primitive(primitive)
    }
}

impl Field {
    pub(crate) fn optional(id: i32, name: &str, kind: impl Into<Type>) -> Self {
        Self { id, name: name.to_owned(), is_required: false, kind: kind.into() }
    }

    pub(crate) fn required(id: i32, name: &str, kind: impl Into<Type>) -> Self {
        Self { is_required: true, ..Self::optional(id, name, kind) }
    }

    fn from_json(id: &Value, name: &str, is_required: &Value, kind: &Value) -> Option<Self> {
        let field = Self::optional(id.as_i64()?.try_into().ok()?, name, Type::from_json(kind)?);
        Some(Self { is_required: is_required.as_bool()?, ..field })
    }
}

impl Type {
    pub(crate) fn children(&self) -> &[Field] {
        match self {
            Self::Primitive(_) => &[],
            Self::Struct(fields) => fields,
            Self::List(element) => slice::from_ref(element),
            Self::Map(entry) => &entry[..],
        }
    }

    fn to_json(&self) -> Value {
        match self {
            Self::Primitive(primitive) => primitive.to_string().into(),
            Self::Struct(fields) => struct_to_json(fields),
            Self::List(element) => json!({
                "type": "list", "element-id": element.id, "element-required": element.is_required,
                "element": element.kind.to_json(),
            }),
            Self::Map(entry) => json!({
                "type": "map", "key-id": entry[0].id, "key": entry[0].kind.to_json(),
                "value-id": entry[1].id, "value-required": entry[1].is_required, "value": entry[1].kind.to_json(),
            }),
        }
    }

    fn from_json(json: &Value) -> Option<Self> {
        let child = |name: &str, is_required| {
            Field::from_json(&json[format!("{name}-id")], name, is_required, &json[name])
        };
        Some(match json["type"].as_str() {
            None => Self::Primitive(Primitive::parse(json.as_str()?)?),
            Some("list") => Self::List(Box::new(child("element", &json["element-required"])?)),
            Some("map") => Self::Map(Box::new([
                child("key", &Value::Bool(true))?,
                child("value", &json["value-required"])?,
            ])),
            Some(_) => Self::Struct(struct_from_json(json)?),
        })
    }
}

pub(crate) fn struct_to_json(fields: &[Field]) -> Value {
    let to_json = |field: &Field| json!({"id": field.id, "name": field.name, "required": field.is_required, "type": field.kind.to_json()});
    json!({"type": "struct", "fields": fields.iter().map(to_json).collect::<Value>()})
}

pub(crate) fn struct_from_json(json: &Value) -> Option<Vec<Field>> {
    let parse = |json: &Value| {
        Field::from_json(&json["id"], json["name"].as_str()?, &json["required"], &json["type"])
    };
    json["fields"].as_array()?.iter().map(parse).collect()
}
