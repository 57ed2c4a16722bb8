//! A format-independent description of the type of a schema's records. Each variant documents how [`crate::Schema::decode`] prints its
//! values as JSON.

/// The precision of a time or timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TimeUnit {
    /// Milliseconds.
    Millis,
    /// Microseconds.
    Micros,
    /// Nanoseconds.
    Nanos,
}

/// The type of a record or of a value in it. Every value may also be `null`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shape {
    /// A type whose only value is `null`.
    Null,
    /// A boolean, printed as `true` or `false`.
    Boolean,
    /// A signed 32-bit integer, printed as a JSON number.
    Int32,
    /// A signed 64-bit integer, printed as a JSON number with all of its digits.
    Int64,
    /// An unsigned 32-bit integer, printed as a JSON number.
    UInt32,
    /// An unsigned 64-bit integer, printed as a JSON number with all of its digits.
    UInt64,
    /// A 32-bit float, printed as a JSON number or as one of the strings `NaN`, `Infinity` and `-Infinity`.
    Float32,
    /// A 64-bit float, printed like [`Self::Float32`].
    Float64,
    /// An exact decimal, printed as a JSON number with all of its digits and no exponent.
    Decimal {
        /// The total number of digits.
        precision: u32,
        /// The number of digits after the decimal point.
        scale: u32,
    },
    /// A string. Enums and UUIDs also have this shape.
    Text,
    /// Binary data, printed as a Base64 string.
    Bytes,
    /// A date, printed as a string such as `2026-01-31`.
    Date,
    /// A time of day, printed as a string such as `23:59:59.5`.
    Time(TimeUnit),
    /// An instant, printed as an RFC 3339 string in UTC. With JSON Schema, the string keeps the writer's UTC offset.
    Timestamp(TimeUnit),
    /// A date and time without a time zone, printed like `Timestamp` but with no offset.
    LocalTimestamp(TimeUnit),
    /// A list of values of one shape, printed as a JSON array.
    List(Box<Shape>),
    /// A map from strings to values of one shape, printed as a JSON object.
    Map(Box<Shape>),
    /// A record with named fields, printed as a JSON object. A union of several non-null types is a record with one field for each branch,
    /// of which only one is present.
    Record(Vec<Field>),
    /// Any JSON value. Used where the schema does not constrain the type, or where the type is recursive.
    Json,
}

/// A field of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// The field's name in the JSON output.
    pub name: String,
    /// The field's type.
    pub shape: Shape,
}

/// What identifies a field in other versions of its schema, besides its name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldIdentity {
    /// The earlier names of an Avro field.
    pub aliases: Vec<String>,
    /// The number of a Protobuf field.
    pub number: Option<u32>,
}
