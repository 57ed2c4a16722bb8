//! The type of a schema's records, the same for all formats. Each variant says how [`crate::Schema::decode`] writes its values as JSON.

/// The precision of a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TimeUnit {
    /// Milliseconds.
    Millis,
    /// Microseconds.
    Micros,
    /// Nanoseconds.
    Nanos,
}

/// A type. Any value may be `null`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shape {
    /// Only `null`.
    Null,
    /// `true` or `false`.
    Boolean,
    /// A number.
    Int32,
    /// A number with all its digits.
    Int64,
    /// A number.
    UInt32,
    /// A number with all its digits.
    UInt64,
    /// A number, or one of the strings `NaN`, `Infinity` and `-Infinity`.
    Float32,
    /// As [`Self::Float32`].
    Float64,
    /// A number with all its digits, and no exponent.
    Decimal {
        /// Its digits in all.
        precision: u32,
        /// Its digits behind the point.
        scale: u32,
    },
    /// A string. Enums and UUIDs are texts, too.
    Text,
    /// A string in Base64.
    Bytes,
    /// A string such as `2026-01-31`.
    Date,
    /// A string such as `23:59:59.5`.
    Time(TimeUnit),
    /// A string of RFC 3339, in UTC. With JSON Schema, it has the offset that its writer chose.
    Timestamp(TimeUnit),
    /// The same without a time zone.
    LocalTimestamp(TimeUnit),
    /// An array.
    List(Box<Shape>),
    /// An object.
    Map(Box<Shape>),
    /// An object. A union of several types besides null is a record that has one of its fields, named like the branch.
    Record(Vec<Field>),
    /// Any JSON: the schema leaves the type open, or the type contains itself here.
    Json,
}

/// A field of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// Its name in the JSON.
    pub name: String,
    /// Its type.
    pub shape: Shape,
}
