//! The operators and functions of dates, times and intervals.

use chrono::{Datelike as _, NaiveDate, NaiveTime};
use datafusion::{common::exec_err, error::Result};

use super::overload::{
    Function,
    Kind::{Any, Date, Float, Instant, Integer, Interval, Number, Text, Time, Timestamp},
    Overload, Row, Value,
};
use crate::{
    postgres::interval::{self, SECOND_NANOS},
    time::DAY_NANOS,
};

const MINUTE_NANOS: i128 = 60 * SECOND_NANOS;
const HOUR_NANOS: i128 = 60 * MINUTE_NANOS;
/// 2000-01-01, from which PostgreSQL counts. It rounds halves away from this time.
const POSTGRES_EPOCH_NANOS: i128 = 946_684_800 * SECOND_NANOS;

pub(super) const FUNCTIONS: &[&Function] = &[
    &Function {
        name: "age",
        overloads: &[Overload(&[Instant, Instant], Interval, |row| {
            Ok(Value::interval(interval::age(row.nanos(0), row.nanos(1))))
        })],
    },
    &Function {
        name: "date_trunc",
        overloads: &[
            Overload(&[Text, Date], Instant, truncate_date),
            Overload(&[Text, Interval], Interval, truncate_interval),
        ],
    },
    &Function {
        name: "__truncate",
        overloads: &[
            Overload(&[Text, Date], Instant, truncate_date),
            Overload(&[Text, Timestamp], Any, truncate_date),
            Overload(&[Text, Interval], Interval, truncate_interval),
        ],
    },
    &Function {
        name: "extract",
        overloads: &[
            Overload(&[Text, Instant], Number, |row| field_of_timestamp(row.text(0), row.nanos(1))),
            Overload(&[Text, Time], Number, |row| field_of_clock(row.text(0), row.nanos(1))),
            Overload(&[Text, Interval], Number, field_of_interval),
        ],
    },
    &Function {
        name: "justify_days",
        overloads: &[Overload(&[Interval], Interval, |row| {
            Ok(Value::interval(interval::justify_days(row.interval(0))))
        })],
    },
    &Function {
        name: "justify_hours",
        overloads: &[Overload(&[Interval], Interval, |row| {
            Ok(Value::interval(interval::justify_hours(row.interval(0))))
        })],
    },
    &Function {
        name: "justify_interval",
        overloads: &[Overload(&[Interval], Interval, |row| {
            Ok(Value::interval(
                interval::of_length(interval::length_nanos(row.interval(0))).and_then(interval::justify_days),
            ))
        })],
    },
    &Function {
        name: "make_interval",
        overloads: &[Overload(
            &[Integer, Integer, Integer, Integer, Integer, Integer, Number],
            Interval,
            |row| {
                let [years, months, weeks, days] = [0, 1, 2, 3].map(|at| i128::from(row.integer(at)));
                Ok(Value::interval(
                    clock_nanos(row, 4)
                        .and_then(|nanos| interval::new(years * 12 + months, weeks * 7 + days, nanos)),
                ))
            },
        )],
    },
    &Function {
        name: "__round_time",
        overloads: &[Overload(&[Timestamp, Integer], Any, |row| {
            let unit = 10_i128.pow(9 - row.integer(1).clamp(0, 9) as u32);
            let offset = row.nanos(0) - POSTGRES_EPOCH_NANOS;
            Ok(Value::Nanos(POSTGRES_EPOCH_NANOS + (offset + offset.signum() * unit / 2) / unit * unit))
        })],
    },
    &Function {
        name: "make_time",
        overloads: &[Overload(&[Integer, Integer, Number], Time, |row| {
            Ok(Value::nanos(time_of_day(row, 0)))
        })],
    },
    &Function {
        name: "make_timestamp",
        overloads: &[Overload(
            &[Integer, Integer, Integer, Integer, Integer, Number],
            Timestamp,
            make_timestamp,
        )],
    },
    &Function {
        name: "to_timestamp",
        overloads: &[Overload(&[Float], Instant, |row| {
            let micros = Some((row.number(0) * 1e6).round_ties_even()).filter(|micros| micros.abs() < 1e19);
            Ok(Value::nanos(micros.map(|micros| micros as i128 * 1000)))
        })],
    },
    &Function {
        name: "make_timestamptz",
        overloads: &[Overload(
            &[Integer, Integer, Integer, Integer, Integer, Number],
            Instant,
            make_timestamp,
        )],
    },
];

pub(in crate::postgres) const ADD: Function = Function {
    name: "{} + {}",
    overloads: &[
        Overload(&[Date, Integer], Date, |row| {
            Ok(Value::Nanos(row.nanos(0) + i128::from(row.integer(1)) * DAY_NANOS))
        }),
        Overload(&[Integer, Date], Date, |row| {
            Ok(Value::Nanos(row.nanos(1) + i128::from(row.integer(0)) * DAY_NANOS))
        }),
        Overload(&[Date, Interval], Timestamp, |row| {
            Ok(Value::nanos(interval::add_to(row.nanos(0), row.interval(1))))
        }),
        Overload(&[Interval, Date], Timestamp, |row| {
            Ok(Value::nanos(interval::add_to(row.nanos(1), row.interval(0))))
        }),
        Overload(&[Timestamp, Interval], Any, |row| {
            Ok(Value::nanos(interval::add_to(row.nanos(0), row.interval(1))))
        }),
        Overload(&[Interval, Timestamp], Any, |row| {
            Ok(Value::nanos(interval::add_to(row.nanos(1), row.interval(0))))
        }),
        Overload(&[Time, Interval], Time, |row| {
            Ok(move_clock(row.nanos(0), row.interval(1).nanoseconds.into()))
        }),
        Overload(&[Interval, Time], Time, |row| {
            Ok(move_clock(row.nanos(1), row.interval(0).nanoseconds.into()))
        }),
        Overload(&[Date, Time], Timestamp, add_nanos),
        Overload(&[Time, Date], Timestamp, add_nanos),
        Overload(&[Timestamp, Time], Any, add_nanos),
        Overload(&[Time, Timestamp], Any, add_nanos),
        Overload(&[Interval, Interval], Interval, |row| {
            Ok(Value::interval(row.interval(0).checked_add(row.interval(1))))
        }),
    ],
};

pub(in crate::postgres) const SUBTRACT: Function = Function {
    name: "{} - {}",
    overloads: &[
        Overload(&[Date, Integer], Date, |row| {
            Ok(Value::Nanos(row.nanos(0) - i128::from(row.integer(1)) * DAY_NANOS))
        }),
        Overload(&[Date, Date], Integer, |row| {
            Ok(Value::Integer(((row.nanos(0) - row.nanos(1)) / DAY_NANOS) as i64))
        }),
        Overload(&[Date, Interval], Timestamp, subtract_interval),
        Overload(&[Timestamp, Interval], Any, subtract_interval),
        Overload(&[Instant, Instant], Interval, |row| {
            Ok(Value::interval(interval::of_length(row.nanos(0) - row.nanos(1))))
        }),
        Overload(&[Time, Interval], Time, |row| {
            Ok(move_clock(row.nanos(0), -i128::from(row.interval(1).nanoseconds)))
        }),
        Overload(&[Time, Time], Interval, |row| {
            Ok(Value::interval(interval::new(0, 0, row.nanos(0) - row.nanos(1))))
        }),
        Overload(&[Date, Time], Timestamp, |row| Ok(Value::Nanos(row.nanos(0) - row.nanos(1)))),
        Overload(&[Timestamp, Time], Any, |row| Ok(Value::Nanos(row.nanos(0) - row.nanos(1)))),
        Overload(&[Interval, Interval], Interval, |row| {
            Ok(Value::interval(row.interval(0).checked_sub(row.interval(1))))
        }),
    ],
};

pub(in crate::postgres) const MULTIPLY: Function = Function {
    name: "{} * {}",
    overloads: &[
        Overload(&[Interval, Number], Interval, |row| {
            Ok(Value::interval(interval::scale(row.interval(0), |part| part * row.number(1))))
        }),
        Overload(&[Number, Interval], Interval, |row| {
            Ok(Value::interval(interval::scale(row.interval(1), |part| part * row.number(0))))
        }),
    ],
};

pub(in crate::postgres) const DIVIDE: Function = Function {
    name: "{} / {}",
    overloads: &[Overload(&[Interval, Number], Interval, |row| match row.number(1) {
        0.0 => exec_err!("division by zero"),
        divisor => Ok(Value::interval(interval::scale(row.interval(0), |part| part / divisor))),
    })],
};

/// Returns the interval of the same length that has no months, and a time within one day. Arrow orders such intervals by their length.
pub(in crate::postgres) const INTERVAL_KEY: Function = Function {
    name: "length of {}",
    overloads: &[Overload(&[Interval], Interval, |row| {
        let length = interval::length_nanos(row.interval(0));
        Ok(Value::interval(interval::new(0, length.div_euclid(DAY_NANOS), length.rem_euclid(DAY_NANOS))))
    })],
};

fn add_nanos(row: &Row<'_>) -> Result<Value> {
    Ok(Value::Nanos(row.nanos(0) + row.nanos(1)))
}

fn subtract_interval(row: &Row<'_>) -> Result<Value> {
    Ok(Value::nanos(
        row.interval(1).checked_neg().and_then(|negated| interval::add_to(row.nanos(0), negated)),
    ))
}

fn move_clock(time: i128, by: i128) -> Value {
    Value::Nanos((time + by).rem_euclid(DAY_NANOS))
}

/// Adds up the hours, minutes and seconds in the three arguments from `first` on.
fn clock_nanos(row: &Row<'_>, first: usize) -> Option<i128> {
    let micros =
        Some((row.number(first + 2) * 1e6).round_ties_even()).filter(|micros| micros.abs() < 1e18)?;
    Some(
        i128::from(row.integer(first)) * HOUR_NANOS
            + i128::from(row.integer(first + 1)) * MINUTE_NANOS
            + micros as i128 * 1000,
    )
}

fn time_of_day(row: &Row<'_>, first: usize) -> Option<i128> {
    let is_valid = row.integer(first) >= 0
        && (0..60).contains(&row.integer(first + 1))
        && (0.0..=60.0).contains(&row.number(first + 2));
    clock_nanos(row, first).filter(|nanos| is_valid && *nanos <= DAY_NANOS)
}

fn midnight(year: i64, month: i64, day: i64) -> Option<i128> {
    let date = NaiveDate::from_ymd_opt(
        year.try_into().ok().filter(|year| *year > 0)?,
        month.try_into().ok()?,
        day.try_into().ok()?,
    )?;
    Some(interval::to_nanos(date.and_time(NaiveTime::MIN)))
}

fn make_timestamp(row: &Row<'_>) -> Result<Value> {
    Ok(Value::nanos(
        midnight(row.integer(0), row.integer(1), row.integer(2))
            .zip(time_of_day(row, 3))
            .map(|(day, time)| day + time),
    ))
}

/// Returns the name of a field in lower case and in the singular.
fn field_name(given: &str) -> String {
    match &*given.to_ascii_lowercase() {
        "centuries" => "century",
        "millennia" => "millennium",
        "ms" | "msec" => "millisecond",
        "us" | "usec" => "microsecond",
        "s" | "sec" | "secs" => "second",
        other => other.strip_suffix('s').unwrap_or(other),
    }
    .to_owned()
}

fn unknown_field(field: &str) -> Result<Value> {
    exec_err!("this value has no field {field}")
}

fn field_of_clock(field: &str, nanos: i128) -> Result<Value> {
    let of_minute = (nanos % MINUTE_NANOS) as f64;
    Ok(Value::Number(match &*field_name(field) {
        "epoch" => match nanos % 1000 {
            0 => (nanos / 1000) as f64 / 1e6,
            _ => nanos as f64 / 1e9,
        },
        "hour" => (nanos / HOUR_NANOS) as f64,
        "minute" => (nanos / MINUTE_NANOS % 60) as f64,
        "second" => of_minute / 1e9,
        "millisecond" => of_minute / 1e6,
        "microsecond" => of_minute / 1e3,
        "nanosecond" => of_minute,
        _ => return unknown_field(field),
    }))
}

fn field_of_timestamp(field: &str, nanos: i128) -> Result<Value> {
    let Some(time) = interval::to_date_time(nanos).filter(|time| time.year() > 0) else {
        return Ok(Value::OutOfRange);
    };
    Ok(Value::Number(match &*field_name(field) {
        "epoch" => return field_of_clock(field, nanos),
        "julian" => nanos as f64 / DAY_NANOS as f64 + 2_440_588.0,
        "millennium" => ((time.year() + 999) / 1000).into(),
        "century" => ((time.year() + 99) / 100).into(),
        "decade" => (time.year() / 10).into(),
        "year" => time.year().into(),
        "isoyear" => time.iso_week().year().into(),
        "quarter" => time.quarter().into(),
        "month" => time.month().into(),
        "week" => time.iso_week().week().into(),
        "day" => time.day().into(),
        "doy" => time.ordinal().into(),
        "dow" => time.weekday().num_days_from_sunday().into(),
        "isodow" => time.weekday().number_from_monday().into(),
        "timezone" | "timezone_hour" | "timezone_minute" => 0.0,
        _ => return field_of_clock(field, nanos.rem_euclid(DAY_NANOS)),
    }))
}

fn unit_months(field: &str) -> Option<i32> {
    let units = [
        ("millennium", 12_000),
        ("century", 1200),
        ("decade", 120),
        ("year", 12),
        ("quarter", 3),
        ("month", 1),
    ];
    units.into_iter().find(|(name, _)| *name == field).map(|(_, months)| months)
}

fn field_of_interval(row: &Row<'_>) -> Result<Value> {
    let (field, value) = (field_name(row.text(0)), row.interval(1));
    Ok(Value::Number(match &*field {
        // Each whole year has a quarter of a leap day.
        "epoch" => {
            return field_of_clock(
                &field,
                interval::length_nanos(value) + i128::from(value.months / 12) * DAY_NANOS * 21 / 4,
            );
        }
        "day" => value.days.into(),
        "month" => (value.months % 12).into(),
        "quarter" => (value.months % 12 / 3 + 1).into(),
        other if let Some(months) = unit_months(other) => (value.months / months).into(),
        _ => return field_of_clock(row.text(0), value.nanoseconds.into()),
    }))
}

fn unit_of_clock(field: &str) -> Option<i128> {
    let units = [
        ("day", DAY_NANOS),
        ("hour", HOUR_NANOS),
        ("minute", MINUTE_NANOS),
        ("second", SECOND_NANOS),
        ("millisecond", 1_000_000),
        ("microsecond", 1000),
    ];
    units.into_iter().find(|(name, _)| *name == field).map(|(_, nanos)| nanos)
}

fn truncate_date(row: &Row<'_>) -> Result<Value> {
    let (field, nanos) = (field_name(row.text(0)), row.nanos(1));
    let Some(date) = interval::to_date_time(nanos) else { return Ok(Value::OutOfRange) };
    Ok(match unit_months(&field).map(i64::from) {
        Some(unit) => {
            // Centuries and millennia begin with the year 1.
            let first = if unit > 120 { 12 } else { 0 };
            let months =
                (i64::from(date.year()) * 12 + i64::from(date.month0()) - first) / unit * unit + first;
            Value::nanos(midnight(months / 12, months % 12 + 1, 1))
        }
        None if field == "week" => {
            Value::Nanos(nanos - i128::from(date.weekday().num_days_from_monday()) * DAY_NANOS)
        }
        None if let Some(unit) = unit_of_clock(&field) => Value::Nanos(nanos.div_euclid(unit) * unit),
        None => return unknown_field(row.text(0)),
    })
}

fn truncate_interval(row: &Row<'_>) -> Result<Value> {
    let (field, value) = (field_name(row.text(0)), row.interval(1));
    Ok(Value::Interval(match (unit_months(&field), unit_of_clock(&field)) {
        (Some(unit), _) => interval::Interval::new(value.months / unit * unit, 0, 0),
        (_, Some(DAY_NANOS)) => interval::Interval { nanoseconds: 0, ..value },
        (_, Some(unit)) => {
            interval::Interval { nanoseconds: value.nanoseconds / unit as i64 * unit as i64, ..value }
        }
        (None, None) => return unknown_field(row.text(0)),
    }))
}
