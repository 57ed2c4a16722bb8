//! Time zones: `AT TIME ZONE`, and the local clock of windows (`docs/adr/0066`).
//!
//! Contract: no value carries a zone. A `TIMESTAMPTZ` is an instant, shown in UTC, and a `TIMESTAMP` is the reading of a local clock.
//! `AT TIME ZONE` converts each to the other, as in PostgreSQL and DuckDB.

use std::{mem::replace, ops::ControlFlow, sync::Arc};

use chrono::{DateTime, Datelike as _, NaiveDate, Offset as _, TimeZone as _};
use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _, Int64Array, timezone::Tz},
        compute::cast,
        datatypes::{DataType, Int64Type, TimeUnit},
    },
    common::{exec_datafusion_err, plan_datafusion_err, plan_err},
    error::Result,
    logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility},
    sql::{
        parser::Statement,
        sqlparser::ast::{CastKind, DataType as SqlType, Expr, TimezoneInfo, Value, VisitorMut},
    },
};

use crate::{
    excerpt,
    legacy::Rules,
    operators::call,
    time::{ParsedTime, to_event_times, unit_nanos},
    visit,
};

/// The function that implements `AT TIME ZONE`. Like the two below, it takes a zone and a time.
pub(crate) const TIMEZONE: &str = "timezone";
/// The function that returns the event time of `time AT TIME ZONE zone`, on the clock to which fixed windows are aligned.
pub const LOCAL_EVENT_TIME: &str = "local_event_time";
/// The function that returns the event time of `time AT TIME ZONE zone` as an instant.
pub(crate) const ZONED_EVENT_TIME: &str = "zoned_event_time";

const UTC: &str = "+00:00";
const DAY_S: i64 = 86_400;
/// The last year for which the zone database lists the changes of daylight saving time.
const LISTED_YEAR_MAX: i32 = 2099;

/// A time zone of the IANA database, or a fixed offset.
#[derive(Debug, Clone, Copy)]
pub struct Zone(Tz);

impl Zone {
    /// Parses a name such as `Europe/Berlin` or `utc`, or an offset east of Greenwich such as `+05:30`.
    ///
    /// # Errors
    /// If there is no such zone.
    pub fn parse(name: &str) -> Result<Self> {
        let capitalize = |word: &str| {
            let (first, rest) = word.split_at_checked(1).unwrap_or(("", word));
            first.to_uppercase() + &rest.to_lowercase()
        };
        let zone = name
            .parse()
            .or_else(|_| name.to_uppercase().parse())
            .or_else(|_| name.split_inclusive(['/', '_', '-']).map(capitalize).collect::<String>().parse());
        zone.map(Self).map_err(|_| {
            plan_datafusion_err!(
                "there is no time zone '{}'; expected one such as 'Europe/Berlin', 'UTC' or '+05:30'",
                excerpt(name.as_bytes())
            )
        })
    }

    /// Returns the reading of the zone's clock at an instant.
    pub fn local_ms(self, instant_ms: i64) -> i64 {
        instant_ms.saturating_add(self.offset_s(instant_ms.div_euclid(1000)) * 1000)
    }

    /// Returns the earliest reading that the zone's clock has at or after an instant. Unlike the clock itself, it never goes back, so a
    /// local window that it has passed gets no further rows from the repeated hour.
    pub fn local_watermark_ms(self, instant_ms: i64) -> i64 {
        let now_s = instant_ms.div_euclid(1000);
        let offset = self.offset_s(now_s);
        let setback = offset - self.offset_s(now_s + DAY_S);
        if setback <= 0 || self.offset_s(now_s + setback) == offset {
            return self.local_ms(instant_ms);
        }
        let (mut before_s, mut after_s) = (now_s, now_s + setback);
        while after_s - before_s > 1 {
            let middle_s = before_s.midpoint(after_s);
            *(if self.offset_s(middle_s) == offset { &mut before_s } else { &mut after_s }) = middle_s;
        }
        self.local_ms(instant_ms).min(self.local_ms(after_s * 1000))
    }

    /// Returns the zone's offset from UTC at an instant.
    fn offset_s(self, instant_s: i64) -> i64 {
        let Some(mut time) = DateTime::from_timestamp(instant_s, 0).map(|time| time.naive_utc()) else {
            return 0;
        };
        if time.year() > LISTED_YEAR_MAX {
            // The rules name weekdays of months, so a listed year with the same calendar has the same changes. Each occurs within 28 years.
            let has_same_calendar = |date: &NaiveDate| {
                date.weekday() == time.weekday() && date.leap_year() == time.date().leap_year()
            };
            let mut dates = (0..28).filter_map(|back| time.date().with_year(LISTED_YEAR_MAX - back));
            time = dates.find(has_same_calendar).map_or(time, |date| date.and_time(time.time()));
        }
        self.0.offset_from_utc_datetime(&time).fix().local_minus_utc().into()
    }

    /// Returns the offset of a reading of the zone's clock. A reading that occurs twice is the later instant, and one that the clock skips
    /// has the offset from before the change.
    pub(crate) fn offset_of_local_s(self, local_s: i64) -> i64 {
        let after = self.offset_s(local_s.saturating_add(DAY_S));
        match self.offset_s(local_s.saturating_sub(after)) == after {
            true => after,
            false => self.offset_s(local_s.saturating_sub(DAY_S)),
        }
    }
}

/// Rewrites each `time AT TIME ZONE zone` to `timezone(zone, time)`, and returns whether there was any. DataFusion would plan it as a cast
/// that only labels the instant with the zone.
pub fn rewrite_at_time_zone(statement: &mut Statement, rules: Rules) -> bool {
    let mut rewriter =
        AtTimeZoneRewriter { has_local_literals: rules != Rules::Postgres, has_changed: false };
    let _ = visit(statement, &mut rewriter);
    rewriter.has_changed
}

#[derive(Default)]
pub(crate) struct AtTimeZoneRewriter {
    /// Whether a text without an offset is a local time, and not an instant in UTC.
    has_local_literals: bool,
    has_changed: bool,
}

impl VisitorMut for AtTimeZoneRewriter {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let Expr::AtTimeZone { timestamp, time_zone } = expr else { return ControlFlow::Continue(()) };
        let [mut time, zone] =
            [timestamp, time_zone].map(|part| replace(&mut **part, Expr::value(Value::Null)));
        if let Expr::Value(literal) = &time
            && let Value::SingleQuotedString(text) = &literal.value
        {
            let time_of_day = text.trim().get("2026-01-31T".len()..).unwrap_or_default();
            let has_zone = time_of_day.contains(|next: char| !next.is_ascii_digit() && !":. ".contains(next));
            let zone_info = if has_zone || !self.has_local_literals {
                TimezoneInfo::WithTimeZone
            } else {
                TimezoneInfo::None
            };
            let data_type = SqlType::Timestamp(None, zone_info);
            time = Expr::Cast {
                kind: CastKind::Cast,
                expr: Box::new(time),
                data_type,
                array: false,
                format: None,
            };
        }
        (*expr, self.has_changed) = (call(TIMEZONE, vec![zone, time]), true);
        ControlFlow::Continue(())
    }
}

pub(crate) fn zone_functions() -> [ScalarUDF; 3] {
    [TIMEZONE, LOCAL_EVENT_TIME, ZONED_EVENT_TIME]
        .map(|name| ZoneFunction { name, signature: Signature::user_defined(Volatility::Immutable) }.into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ZoneFunction {
    name: &'static str,
    signature: Signature,
}

fn is_local(time: &DataType) -> bool {
    matches!(time, DataType::Timestamp(_, None))
}

impl ScalarUDFImpl for ZoneFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        let [_, time] = given else { return plan_err!("expected {}(zone, time)", self.name) };
        let time = match if let DataType::Dictionary(_, values) = time { values } else { time } {
            time @ DataType::Timestamp(..) => time.clone(),
            DataType::Date32 | DataType::Date64 => DataType::Timestamp(TimeUnit::Microsecond, None),
            text if text.is_string() || text.is_null() => DataType::Utf8,
            number if number.is_numeric() && self.name != TIMEZONE => number.clone(),
            other => {
                return plan_err!(
                    "AT TIME ZONE takes a timestamp or a date, and not {other}; event_time(x) reads a number since 1970"
                );
            }
        };
        Ok(vec![DataType::Utf8, time])
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        let unit = match &given[1] {
            _ if self.name != TIMEZONE => TimeUnit::Nanosecond,
            DataType::Timestamp(unit, _) => *unit,
            _ => TimeUnit::Microsecond,
        };
        let is_instant = is_local(&given[1]) || self.name == ZONED_EVENT_TIME;
        Ok(DataType::Timestamp(unit, is_instant.then(|| UTC.into())))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let (names, given) = (call.args[0].to_array(1)?, call.args[1].to_array(call.number_rows)?);
        let DataType::Timestamp(unit, _) = call.return_type() else { unreachable!("see return_type") };
        let per_second = (1_000_000_000 / unit_nanos(*unit)) as i64;
        let times: ArrayRef = match given.as_string_opt::<i32>() {
            _ if self.name != TIMEZONE => Arc::new(to_event_times(&given)?),
            Some(texts) => Arc::new(
                texts
                    .iter()
                    .map(|text| text.map(parse_instant_us).transpose())
                    .collect::<Result<Int64Array>>()?,
            ),
            None => Arc::clone(&given),
        };
        let shift = |count: i64, zone: Zone| {
            let offset_s = match is_local(given.data_type()) {
                true => -zone.offset_of_local_s(count.div_euclid(per_second)),
                false if self.name == ZONED_EVENT_TIME => 0,
                false => zone.offset_s(count.div_euclid(per_second)),
            };
            count.checked_add(offset_s * per_second).ok_or_else(|| {
                exec_datafusion_err!("a time is out of range after AT TIME ZONE; cast it to TIMESTAMP(6)")
            })
        };
        // A constant zone has only one row, which is repeated.
        let zones = names.as_string::<i32>().iter().map(|name| name.map(Zone::parse).transpose());
        let (zones, counts) = (zones.collect::<Result<Vec<_>>>()?, cast(&times, &DataType::Int64)?);
        let rows = counts.as_primitive::<Int64Type>().iter().zip(zones.iter().cycle());
        let shifted =
            rows.map(|(count, zone)| count.zip(*zone).map(|(count, zone)| shift(count, zone)).transpose());
        let shifted = shifted.collect::<Result<Int64Array>>()?;
        Ok(cast(&shifted, call.return_type())?.into())
    }
}

/// Parses the text of an instant. A text without an offset is rejected, because the direction of the conversion would be a guess.
fn parse_instant_us(text: &str) -> Result<i64> {
    let time = ParsedTime::parse_rfc3339(text.trim()).filter(|time| time.has_zone);
    time.and_then(|time| Some(time.in_units_of(1000)?.0)).ok_or_else(|| {
        exec_datafusion_err!(
            "AT TIME ZONE takes a text only in RFC 3339 with an offset, and not '{}'; cast it to TIMESTAMP or TIMESTAMPTZ",
            excerpt(text.as_bytes())
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(text: &str) -> i64 {
        ParsedTime::any(text).unwrap().in_units_of(1_000_000).unwrap().0
    }

    #[test]
    fn local_watermark_waits_for_the_repeated_hour() {
        let berlin = Zone::parse("europe/berlin").unwrap();
        for (instant, local) in [
            ("2026-10-24T23:59:00", "2026-10-25T01:59:00"),
            ("2026-10-25T00:30:00", "2026-10-25T02:00:00"),
            ("2026-10-25T01:30:00", "2026-10-25T02:30:00"),
            ("2026-03-29T01:00:00", "2026-03-29T03:00:00"),
            ("2126-07-01T00:00:00", "2126-07-01T02:00:00"),
        ] {
            assert_eq!(berlin.local_watermark_ms(ms(instant)), ms(local), "{instant}");
        }
        assert_eq!(berlin.local_watermark_ms(i64::MIN), i64::MIN);
    }
}
