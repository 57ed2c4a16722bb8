//! Rewrites literals and type names before DataFusion plans them.
//!
//! Contract: a number that neither a 64-bit integer nor a double preserves becomes a decimal, or an error. A timestamp outside the range of
//! nanoseconds gets microsecond precision. All other literals are unchanged.

use std::{ops::ControlFlow, sync::Arc};

use datafusion::{
    arrow::datatypes::{DataType, Field, FieldRef},
    common::{ScalarValue, plan_err},
    error::{DataFusionError, Result},
    logical_expr::planner::TypePlanner,
    sql::{
        parser::Statement,
        sqlparser::ast::{
            CastKind, DataType as SqlType, ExactNumberInfo, Expr, Query, SetExpr, TypedString, UnaryOperator,
            Value, VisitMut as _, VisitorMut,
        },
    },
};

use super::{
    digits::{DEFAULT_NUMERIC_DIGITS, Digits},
    times,
};
use crate::{excerpt, number::Number, quantified, visit};

/// Plans the `FLOAT` types. The `p` of `FLOAT(p)` counts bits, as in the SQL standard, and plain `FLOAT` is a double, as in PostgreSQL.
#[derive(Debug)]
pub(super) struct FloatTypePlanner;

impl TypePlanner for FloatTypePlanner {
    fn plan_type_field(&self, sql_type: &SqlType) -> Result<Option<FieldRef>> {
        let data_type = match sql_type {
            SqlType::Float(ExactNumberInfo::Precision(1..=24)) => DataType::Float32,
            SqlType::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..=53)) => DataType::Float64,
            SqlType::Float(ExactNumberInfo::Precision(_)) => {
                return plan_err!(
                    "there is no {sql_type}: a FLOAT has 1 to 53 bits; DECIMAL has up to 76 digits"
                );
            }
            _ => return Ok(None),
        };
        Ok(Some(Arc::new(Field::new("", data_type, true))))
    }
}

/// Gives the literals of a statement types that preserve their values, and rewrites `ANY` to follow SQL's rules for NULL.
///
/// # Errors
/// If no type can preserve a numeric literal.
pub fn rewrite_literals(statement: &mut Statement) -> Result<()> {
    let _ = visit(statement, &mut quantified::AnyRewriter);
    let mut literals = LiteralRewriter::default();
    let mut pass =
        |literals: &mut LiteralRewriter| visit(statement, literals).break_value().map_or(Ok(()), Err);
    pass(&mut literals)?;
    // Run a second pass, because timestamps before the first one outside the nanosecond range may need a common type with it, as in
    // `VALUES`.
    if literals.has_far_time { pass(&mut literals) } else { Ok(()) }
}

/// Replaces `FLOAT` with `REAL` in casts, and returns whether there was any. `FLOAT` has that meaning in the views that were stored before
/// it became a double.
pub fn floats_as_reals(statement: &mut Statement) -> bool {
    struct FloatToReal(bool);
    impl VisitorMut for FloatToReal {
        type Break = ();

        fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
            if let Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) = expr
                && matches!(data_type, SqlType::Float(_))
            {
                (*data_type, self.0) = (SqlType::Real, true);
            }
            ControlFlow::Continue(())
        }
    }
    let mut reals = FloatToReal(false);
    let _ = visit(statement, &mut reals);
    reals.0
}

/// Like [`rewrite_literals`], for an expression that stands alone.
pub(crate) fn rewrite_literals_of(expr: &mut Expr) -> Result<()> {
    let _ = expr.visit(&mut quantified::AnyRewriter);
    expr.visit(&mut LiteralRewriter::default()).break_value().map_or(Ok(()), Err)
}

#[derive(Default)]
struct LiteralRewriter {
    has_far_time: bool,
}

impl VisitorMut for LiteralRewriter {
    type Break = DataFusionError;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<DataFusionError> {
        let SetExpr::Values(values) = &mut *query.body else { return ControlFlow::Continue(()) };
        for column in 0..values.rows.first().map_or(0, |row| row.content.len()) {
            unify_values_column(
                values.rows.iter_mut().filter_map(|row| row.content.get_mut(column)).collect(),
            );
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<DataFusionError> {
        match expr {
            Expr::Cast { expr, data_type, .. } => {
                self.set_precision(number_text(expr).or_else(|| text(expr)), data_type)
            }
            Expr::TypedString(TypedString { data_type, value, .. }) => {
                self.set_precision(value.clone().into_string(), data_type)
            }
            _ => {}
        }
        // Cast from a string instead of a numeric literal, so that no digits are lost before the cast.
        if let Expr::Cast { expr, data_type, .. } = expr
            && is_fractional(data_type)
            && let Some(text) = number_text(expr).filter(|text| !default_type_preserves(text))
        {
            **expr = Expr::value(Value::SingleQuotedString(text));
        }
        let Some(text) = number_text(expr) else { return ControlFlow::Continue(()) };
        if !default_type_preserves(&text) {
            let Some(digits) = Digits::of_text(&text).filter(|digits| digits.fits_decimal()) else {
                return ControlFlow::Break(DataFusionError::Plan(format!(
                    "no type keeps the number {}: a DECIMAL has up to 76 digits, and a DOUBLE about 16, up to 1.8e308; CAST it to DOUBLE to round it",
                    excerpt(text.as_bytes())
                )));
            };
            *expr = as_decimal(text, digits);
        }
        ControlFlow::Continue(())
    }
}

impl LiteralRewriter {
    /// Sets the precision of the type that a literal is cast to, if the type has none and its default can't hold the literal.
    fn set_precision(&mut self, text: Option<String>, data_type: &mut SqlType) {
        let Some(text) = text else { return };
        match data_type {
            SqlType::Numeric(size @ ExactNumberInfo::None)
            | SqlType::Decimal(size @ ExactNumberInfo::None) => {
                if let Some(digits) = Digits::of_text(&text)
                    .filter(|digits| digits.fits_decimal() && !DEFAULT_NUMERIC_DIGITS.can_hold(*digits))
                {
                    *size = size_of_decimal(digits);
                }
            }
            SqlType::Timestamp(precision @ None, _) => {
                let time = ScalarValue::from(text);
                self.has_far_time |= times::exceeds_nanosecond_range(&time);
                if self.has_far_time && !times::has_nanoseconds(&time) {
                    *precision = Some(6);
                }
            }
            _ => {}
        }
    }
}

/// Casts the numbers in a column of `VALUES` to one decimal type, if DataFusion's common type would change some of them.
fn unify_values_column(column: Vec<&mut Expr>) {
    let is_null = |expr: &Expr| matches!(expr, Expr::Value(value) if value.value == Value::Null);
    let numbers =
        column.into_iter().filter(|expr| !is_null(expr)).map(|expr| Some((number_text(expr)?, expr)));
    let Some(numbers) = numbers.collect::<Option<Vec<_>>>() else { return };
    let texts = || numbers.iter().map(|(text, _)| text.as_str());
    let is_double = |text: &str| Number::parse(text).is_none_or(|number| number.to_exact_f64().is_some());
    if texts().all(is_integer) || texts().all(|text| default_type_preserves(text) && is_double(text)) {
        return;
    }
    if let Some(digits) =
        texts().filter_map(Digits::of_text).reduce(Digits::widened).filter(|digits| digits.fits_decimal())
    {
        numbers.into_iter().for_each(|(text, expr)| *expr = as_decimal(text, digits));
    }
}

/// Returns the text of a numeric literal, including a leading minus sign.
fn number_text(expr: &Expr) -> Option<String> {
    let unsigned = |expr: &Expr| match expr {
        Expr::Value(value) if let Value::Number(text, _) = &value.value => Some(text.replace('_', "")),
        _ => None,
    };
    match expr {
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => Some(format!("-{}", unsigned(expr)?)),
        _ => unsigned(expr),
    }
}

fn text(expr: &Expr) -> Option<String> {
    if let Expr::Value(value) = expr { value.clone().into_string() } else { None }
}

fn is_integer(text: &str) -> bool {
    text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok()
}

/// Returns whether the type that DataFusion gives this numeric literal preserves its value.
fn default_type_preserves(text: &str) -> bool {
    let is_double = |number: Number<'_>| {
        number.to_exact_f64().is_some()
            && !(number.is_integer_literal() && Digits::of(&number).fits_decimal())
    };
    is_integer(text) || Number::parse(text).is_some_and(is_double)
}

fn is_fractional(data_type: &SqlType) -> bool {
    use SqlType::{Decimal, Double, DoublePrecision, Float, Float4, Float8, Numeric, Real};
    matches!(
        data_type,
        Decimal(_) | Numeric(_) | Float(_) | Real | Float4 | Double(_) | DoublePrecision | Float8
    )
}

fn size_of_decimal(digits: Digits) -> ExactNumberInfo {
    ExactNumberInfo::PrecisionAndScale(digits.precision().into(), digits.scale.into())
}

fn as_decimal(text: String, digits: Digits) -> Expr {
    Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(Expr::value(Value::SingleQuotedString(text))),
        data_type: SqlType::Decimal(size_of_decimal(digits)),
        array: false,
        format: None,
    }
}
