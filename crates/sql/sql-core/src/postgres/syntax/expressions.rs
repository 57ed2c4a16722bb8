//! Rewrites literals, casts and operators.

use datafusion::{
    common::{not_impl_err, plan_err},
    error::Result,
    sql::sqlparser::ast::{
        AccessExpr, BinaryOperator, CastKind, CharacterLength, DataType, ExactNumberInfo, Expr, Interval,
        Subscript, TimezoneInfo, UnaryOperator, Value, ValueWithSpan,
    },
};

use super::{
    rows,
    template::{self, call_of, string, take, text_of},
};
use crate::{
    exact::UNCONSTRAINED,
    excerpt,
    number::Number,
    operators::call,
    postgres::{TO_TEXT, interval},
};

pub(super) fn rewrite(expr: &mut Expr) -> Result<()> {
    use BinaryOperator as Op;
    if let Expr::TypedString(literal) = expr {
        let (value, data_type) = (Box::new(Expr::Value(literal.value.clone())), literal.data_type.clone());
        *expr = Expr::Cast { kind: CastKind::Cast, expr: value, data_type, array: false, format: None };
    }
    *expr = match expr {
        Expr::Value(ValueWithSpan {
            value: Value::UnicodeStringLiteral(text) | Value::NationalStringLiteral(text),
            ..
        }) => string(&**text),
        Expr::Value(ValueWithSpan { value: Value::Number(text, _), .. }) if text.contains(['e', 'E']) => {
            write_out_exponent(text)
        }
        Expr::Interval(literal) => return write_out_interval(literal),
        Expr::Cast { .. } => return cast(expr),
        Expr::Collate { expr, collation } => match collation.0.last().and_then(|name| name.as_ident()) {
            Some(name) if ["C", "POSIX", "default", "ucs_basic"].contains(&&*name.value) => take(expr),
            _ => {
                return not_impl_err!(
                    "texts are ordered by their bytes, and there is no collation {collation}"
                );
            }
        },
        // DataFusion would put the sign before the first part of the interval only.
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } if matches!(**expr, Expr::Interval(_)) => {
            template::expr("-(_0)", &[take(expr)])
        }
        Expr::UnaryOp { op: UnaryOperator::BitwiseNot, expr } => template::expr("-1 - _0", &[take(expr)]),
        Expr::BinaryOp { left, op, right } => {
            let text = match op {
                Op::PGExp => "power(_0, _1)",
                Op::PGRegexMatch => "regexp_like(_0, _1)",
                Op::PGRegexIMatch => "regexp_like(_0, _1, 'i')",
                Op::PGRegexNotMatch => "NOT regexp_like(_0, _1)",
                Op::PGRegexNotIMatch => "NOT regexp_like(_0, _1, 'i')",
                Op::PGOverlap => "array_has_any(array_compact(_0), _1)",
                Op::AtArrow => {
                    "(array_has_all(_0, _1) AND cardinality(array_compact(_1)) = cardinality(_1) + 0 * cardinality(_0))"
                }
                Op::ArrowAt => {
                    "(array_has_all(_1, _0) AND cardinality(array_compact(_0)) = cardinality(_0) + 0 * cardinality(_1))"
                }
                Op::Lt | Op::LtEq | Op::Gt | Op::GtEq if is_json(left) || is_json(right) => {
                    return not_impl_err!("JSON is text here, and has no order; compare ->> cast to a type");
                }
                Op::Eq | Op::NotEq | Op::StringConcat
                    if combines_json(left, right) || combines_json(right, left) =>
                {
                    return not_impl_err!(
                        "JSON is text here, and {op} would not mean what it does for jsonb; cast it to TEXT"
                    );
                }
                Op::PGStartsWith => "starts_with(_0, _1)",
                _ => return Ok(()),
            };
            template::expr(text, &[take(left), take(right)])
        }
        Expr::AllOp { left, compare_op: Op::NotEq, right }
            if let Expr::Array(list) = &**right
                && !list.elem.is_empty() =>
        {
            Expr::InList { expr: left.clone(), list: list.elem.clone(), negated: true }
        }
        Expr::SimilarTo { negated, expr, pattern, escape_char } => {
            let escape = escape_char.take().map_or(string("\\"), Expr::Value);
            let text = if *negated {
                "NOT regexp_like(_0, __similar_pattern(_1, _2))"
            } else {
                "regexp_like(_0, __similar_pattern(_1, _2))"
            };
            template::expr(text, &[take(expr), take(pattern), escape])
        }
        Expr::Like { any: true, .. } | Expr::ILike { any: true, .. } => match like_any(expr) {
            Some(tests) => Expr::Nested(Box::new(tests)),
            None => return not_impl_err!("LIKE ANY takes a list that is written as ARRAY[…]"),
        },
        Expr::Like { pattern, escape_char, .. } | Expr::ILike { pattern, escape_char, .. } => {
            if let Some(escape) = escape_char.take() {
                **pattern = call("__like_pattern", vec![take(pattern), Expr::Value(escape)]);
            }
            return Ok(());
        }
        Expr::Substring { expr, substring_from: Some(from), substring_for: length, .. } => {
            call("substr", [expr, from].into_iter().chain(length).map(|argument| take(argument)).collect())
        }
        Expr::CompoundFieldAccess { access_chain, .. } => {
            for access in access_chain {
                if let AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, .. }) = access {
                    lower_bound.get_or_insert_with(|| template::expr("1", &[]));
                    upper_bound.get_or_insert_with(|| template::expr("2147483647", &[]));
                }
            }
            return Ok(());
        }
        _ => return Ok(()),
    };
    Ok(())
}

/// Returns whether an expression has the type JSON in PostgreSQL.
fn is_json(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_json(inner),
        _ => {
            call_of(expr).is_some_and(|(name, _)| ["as_json", "json_get", "json_get_path"].contains(&&*name))
        }
    }
}

/// Writes `x LIKE ANY (ARRAY[…])` out for each pattern.
fn like_any(test: &Expr) -> Option<Expr> {
    let (Expr::Like { pattern, .. } | Expr::ILike { pattern, .. }) = test else { return None };
    let Expr::Nested(list) = &**pattern else { return None };
    let Expr::Array(list) = &**list else { return None };
    let tests = list.elem.iter().map(|item| {
        let mut one = test.clone();
        if let Expr::Like { any, pattern, .. } | Expr::ILike { any, pattern, .. } = &mut one {
            (*any, **pattern) = (false, item.clone());
        }
        one
    });
    rows::join(&BinaryOperator::Or, tests.collect())
}

/// Returns true if PostgreSQL would take both operands for `jsonb`, and they may be objects or lists.
fn combines_json(one: &Expr, other: &Expr) -> bool {
    let is_parameter =
        matches!(other, Expr::Value(literal) if matches!(literal.value, Value::Placeholder(_)));
    let is_nested = text_of(other).is_some_and(|text| text.trim_start().starts_with(['{', '[']));
    is_json(one) && (is_json(other) || is_parameter || is_nested)
}

/// Writes a number with an exponent in plain digits, so that it is a decimal. One that needs more than 38 digits is a double.
fn write_out_exponent(text: &str) -> Expr {
    let decimal = || {
        let number = Number::parse(text).filter(|number| number.whole_digits() + number.scale() <= 38)?;
        let (digits, _) = number.scaled(number.scale() as i8)?;
        let digits = format!("{:0>width$}", digits.to_string(), width = number.scale() as usize + 1);
        let (whole, fraction) = digits.split_at(digits.len() - number.scale() as usize);
        Some(Expr::value(Value::Number(format!("{whole}.{fraction}"), false)))
    };
    decimal().unwrap_or_else(|| template::expr("CAST(_0 AS DOUBLE)", &[string(text)]))
}

/// Writes an interval in the units that Arrow's parser takes as they are.
fn write_out_interval(literal: &mut Interval) -> Result<()> {
    let text = match &*literal.value {
        Expr::Value(ValueWithSpan { value: Value::Number(number, _), .. }) => number.clone(),
        other if let Some(text) = text_of(other) => text,
        _ => return Ok(()),
    };
    let unit = literal.leading_field.as_ref().map(|unit| unit.to_string().to_lowercase());
    // With a unit after it, PostgreSQL drops the smaller parts of an interval.
    if literal.last_field.is_some()
        || unit.as_ref().is_some_and(|unit| !unit.starts_with("second"))
            && text.trim().parse::<i64>().is_err()
    {
        return not_impl_err!(
            "{literal} is not supported; write the units inside the quotes, as in INTERVAL '1.5 hours'"
        );
    }
    let Some(value) = interval::parse(&text, unit.as_deref().unwrap_or("second")) else {
        return plan_err!(
            "'{}' is no interval, or out of range; expected one such as '1 day 2 hours'",
            excerpt(text.as_bytes())
        );
    };
    *literal.value =
        string(format!("{} months {} days {} nanoseconds", value.months, value.days, value.nanoseconds));
    literal.leading_field = None;
    Ok(())
}

fn cast(cast: &mut Expr) -> Result<()> {
    let Expr::Cast { expr: value, data_type, .. } = cast else { return Ok(()) };
    let is_parameter =
        matches!(&**value, Expr::Value(literal) if matches!(literal.value, Value::Placeholder(_)));
    let literal = text_of(value);
    match data_type {
        DataType::Char(length) | DataType::Character(length) => {
            if !matches!(length, None | Some(CharacterLength::IntegerLength { length: 1, .. })) {
                return not_impl_err!(
                    "{data_type} is not supported, since texts are not padded; use VARCHAR or rpad"
                );
            }
            *cast = template::expr("left(CAST(to_text(_0) AS TEXT), 1)", &[take(value)]);
        }
        DataType::Varchar(length) | DataType::CharacterVarying(length) | DataType::CharVarying(length) => {
            let length = *length;
            *data_type = DataType::Text;
            self::cast(cast)?;
            if let Some(CharacterLength::IntegerLength { length, .. }) = length {
                *cast = template::expr(&format!("left(_0, {length})"), &[take(cast)]);
            }
        }
        DataType::Text | DataType::String(_) if literal.is_none() => {
            **value = call(TO_TEXT, vec![take(value)])
        }
        DataType::Bytea if !is_parameter => **value = template::expr("to_bytes(_0)", &[take(value)]),
        DataType::Numeric(ExactNumberInfo::None) | DataType::Decimal(ExactNumberInfo::None) => {
            **value = template::expr(&format!("{UNCONSTRAINED}(_0)"), &[take(value)]);
        }
        // Arrow's cast would cut off the rest.
        DataType::Timestamp(Some(digits @ 0..6), zone) => {
            let zone = if matches!(zone, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) {
                "TIMESTAMPTZ"
            } else {
                "TIMESTAMP"
            };
            *cast = template::expr(&format!("__round_time(CAST(_0 AS {zone}(6)), {digits})"), &[take(value)]);
        }
        DataType::Date | DataType::Timestamp(..) if let Some(literal) = literal => {
            **value = template::expr(
                match &*literal.trim().to_ascii_lowercase() {
                    "now" => "now()",
                    "today" => "current_date",
                    "tomorrow" => "current_date + 1",
                    "yesterday" => "current_date - 1",
                    _ => return Ok(()),
                },
                &[],
            );
        }
        _ => {}
    }
    Ok(())
}
