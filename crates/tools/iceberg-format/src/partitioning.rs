//! Partitions a table by the records' timestamps, or by a column.

use chrono::{Datelike as _, NaiveDate};
use serde::{Deserialize, Serialize};

use crate::{
    columns::{Cell, Columns},
    mapping::Mapping,
    schema::{Primitive, Type},
    system_columns::TIMESTAMP_FIELD_ID,
};

const HOUR_MICROS: i64 = 3_600_000_000;
/// The calendar repeats after 400 years.
const CYCLE_DAYS: i64 = 146_097;

/// The values of `klamm.iceberg.partitioning`. All but the first are Iceberg's transforms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are the units")]
pub enum Partitioning {
    None,
    Hour,
    Day,
    Month,
    Year,
}

impl Partitioning {
    /// Parses the configuration's value.
    pub fn parse(value: &str) -> Option<Self> {
        [Self::None, Self::Hour, Self::Day, Self::Month, Self::Year]
            .into_iter()
            .find(|unit| unit.name() == value)
    }

    fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Month => "month",
            Self::Year => "year",
        }
    }
}

/// The value of a partition's only field.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum PartitionValue {
    /// An integer, or the number of units since 1970.
    Number(i64),
    /// A boolean.
    Boolean(bool),
    /// A string.
    Text(String),
}

/// How the partition of a row is computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionRule {
    pub(crate) source_id: i32,
    /// None if each value is a partition.
    unit: Option<Partitioning>,
}

/// The reason why `klamm.iceberg.partition.column` has no effect.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPartitionColumn {
    /// No record has had this field yet.
    #[error("the table is not partitioned, because it has no column {0:.200}")]
    Missing(String),
    /// The column has the named type.
    #[error(
        "the table is not partitioned, because the column {0:.200} is {1}; use a date, timestamp, integer, boolean or string"
    )]
    Type(String, String),
}

impl Mapping {
    /// Returns the rule for a top-level column, by default `kafka_timestamp`. It is None for a table without partitions.
    pub fn partition_rule(
        &self,
        unit: Partitioning,
        column: Option<&str>,
    ) -> Result<Option<PartitionRule>, InvalidPartitionColumn> {
        if unit == Partitioning::None {
            return Ok(None);
        }
        let Some(name) = column else {
            return Ok(Some(PartitionRule { source_id: TIMESTAMP_FIELD_ID, unit: Some(unit) }));
        };
        let was_named = |id| {
            self.origins.by_id.get(id).is_some_and(|origin| origin.names.iter().any(|known| known == name))
        };
        let field = self
            .fields
            .iter()
            .find(|field| field.name == name)
            .or_else(|| self.fields.iter().find(|field| was_named(&field.id)));
        let field = field.ok_or_else(|| InvalidPartitionColumn::Missing(name.to_owned()))?;
        let unit = match field.kind {
            Type::Primitive(Primitive::Date) if unit == Partitioning::Hour => Some(Partitioning::Day),
            Type::Primitive(Primitive::Date | Primitive::Timestamp | Primitive::Timestamptz) => Some(unit),
            Type::Primitive(Primitive::Boolean | Primitive::Int | Primitive::Long | Primitive::String) => {
                None
            }
            _ => return Err(InvalidPartitionColumn::Type(name.to_owned(), field.kind.to_string())),
        };
        Ok(Some(PartitionRule { source_id: field.id, unit }))
    }
}

impl PartitionRule {
    pub(crate) fn transform(self) -> &'static str {
        self.unit.map_or("identity", Partitioning::name)
    }

    /// Returns the partition of the last row.
    pub fn apply(self, columns: &Columns) -> Option<PartitionValue> {
        let column = &columns.columns[columns.layout.fields[&self.source_id].leaves.start];
        Some(match (column.last_row().next()?.1?, self.unit, column.leaf.primitive) {
            (Cell::Bytes(text), ..) => PartitionValue::Text(String::from_utf8_lossy(text).into_owned()),
            (Cell::Word(word), None, Primitive::Boolean) => PartitionValue::Boolean(word != 0),
            (Cell::Word(word), None, _) => PartitionValue::Number(word),
            (Cell::Word(days), Some(unit), Primitive::Date) => {
                PartitionValue::Number(units(days * 24, unit).into())
            }
            (Cell::Word(micros), Some(unit), _) => {
                PartitionValue::Number(units(micros.div_euclid(HOUR_MICROS), unit).into())
            }
        })
    }
}

/// Converts hours since 1970 to another unit, in UTC. The result saturates, so that filters by range still find the row.
fn units(hours: i64, unit: Partitioning) -> i32 {
    let days = hours.div_euclid(24);
    let months = || {
        let date =
            NaiveDate::from_epoch_days(days.rem_euclid(CYCLE_DAYS) as i32).expect("it is in the first cycle");
        (days.div_euclid(CYCLE_DAYS) * 400 + i64::from(date.year() - 1970)) * 12 + i64::from(date.month0())
    };
    let count = match unit {
        Partitioning::None | Partitioning::Hour => hours,
        Partitioning::Day => days,
        Partitioning::Month => months(),
        Partitioning::Year => months().div_euclid(12),
    };
    count.clamp(i32::MIN.into(), i32::MAX.into()) as i32
}

#[test]
fn hours_keep_their_order_at_the_limits_of_a_timestamp() {
    let hours = [i64::MIN, 0, i64::MAX].map(|micros| units(micros / HOUR_MICROS, Partitioning::Hour));
    assert_eq!(hours, [i32::MIN, 0, i32::MAX]);
}
