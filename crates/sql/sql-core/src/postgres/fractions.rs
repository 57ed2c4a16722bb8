//! Keeps the fractions of decimals where PostgreSQL's `NUMERIC` has no fixed scale, and Arrow's decimals have one.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::DataType,
    common::{DFSchema, plan_err},
    error::Result,
    logical_expr::{
        Cast, DdlStatement, Expr, ExprSchemable as _, LogicalPlan, Projection, RecursiveQuery, cast,
    },
};

use super::types::class::{self, Class};
use crate::{exact::unconstrained_operand, rewrite::columns};

pub(super) const WHOLE_DECIMAL: DataType = DataType::Decimal128(20, 0);
/// The places of a column that is declared as `NUMERIC`.
const DEFAULT_SCALE: i8 = 10;
/// Rounding to this many places loses no more than a double does.
const INEXACT_SCALE_MIN: i8 = 16;
const ROUNDED_FACTOR_SCALE: i8 = 24;

fn scale(data_type: &DataType) -> Option<i8> {
    match data_type {
        DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => Some(*scale),
        other => other.is_integer().then_some(0),
    }
}

pub(super) fn is_exact(data_type: &DataType) -> bool {
    scale(data_type).is_some()
}

/// Casts two decimal factors to `Decimal256` if their places add up to more than 38, and returns whether it did. If they add up to more
/// than 76, as those of several quotients do, the factors are rounded.
pub(super) fn widen_product(left: &mut Expr, right: &mut Expr, schema: &DFSchema) -> bool {
    let places = |factor: &Expr| scale(&factor.get_type(schema).ok().filter(DataType::is_decimal)?);
    let Some((first, second)) = places(left).zip(places(right)) else { return false };
    let places_max = match i16::from(first) + i16::from(second) {
        ..=38 => return false,
        39..=76 => 76,
        _ => ROUNDED_FACTOR_SCALE,
    };
    for (factor, places) in [(left, first), (right, second)] {
        let to = DataType::Decimal256(76, places.min(places_max));
        if factor.get_type(schema).is_ok_and(|from| from != to) {
            *factor = cast(std::mem::take(factor), to);
        }
    }
    true
}

/// Fails if each round would be rounded to the few places of the first term.
pub(super) fn check_recursion(query: &RecursiveQuery) -> Result<()> {
    let LogicalPlan::Projection(round) = &*query.recursive_term else { return Ok(()) };
    for value in &round.expr {
        if let Expr::Cast(Cast { expr, field }) = value.clone().unalias()
            && let Some(kept) = scale(field.data_type()).filter(|kept| *kept < INEXACT_SCALE_MIN)
            && let from = expr.get_type(round.input.schema())?
            && (from.is_floating() || scale(&from).is_some_and(|places| places > kept))
        {
            return plan_err!(
                "the first term of {} has too few places for {expr}; cast its value to NUMERIC or DOUBLE PRECISION",
                query.name
            );
        }
    }
    Ok(())
}

/// In `CREATE TABLE … AS`, makes a column of literals, or of casts to `NUMERIC`, as wide as one that is declared as `NUMERIC`. A `BIGINT`
/// gets PostgreSQL's type, which decides how it and its sum are divided.
pub(super) fn widen_new_columns(plan: LogicalPlan) -> Result<LogicalPlan> {
    let LogicalPlan::Ddl(DdlStatement::CreateMemoryTable(mut table)) = plan else { return Ok(plan) };
    let classes = class::of_plan(&table.input);
    let widen = |(at, column): (usize, Expr)| match table.input.schema().qualified_field(at) {
        (qualifier, field)
            if let DataType::Decimal128(precision, _) = field.data_type()
                && let Some(places) = open_scale(&table.input, at)
                && (*precision == 38 || i16::from(*precision) + i16::from(DEFAULT_SCALE) <= 38) =>
        {
            cast(column, DataType::Decimal128(38, places.max(DEFAULT_SCALE)))
                .alias_qualified(qualifier.cloned(), field.name())
        }
        (qualifier, field) if *field.data_type() == DataType::Int64 => match classes[at] {
            Class::Numeric => {
                cast(column, DataType::Decimal128(38, 0)).alias_qualified(qualifier.cloned(), field.name())
            }
            Class::Narrow => cast(column, DataType::Int32).alias_qualified(qualifier.cloned(), field.name()),
            _ => column,
        },
        _ => column,
    };
    let values: Vec<_> = columns(&table.input).into_iter().enumerate().map(widen).collect();
    if values.iter().any(|value| value.try_as_col().is_none()) {
        table.input = Arc::new(LogicalPlan::Projection(Projection::try_new(values, table.input)?));
    }
    Ok(LogicalPlan::Ddl(DdlStatement::CreateMemoryTable(table)))
}

/// Returns the places of a column that comes from literals or from a cast to `NUMERIC`.
fn open_scale(plan: &LogicalPlan, at: usize) -> Option<i8> {
    let own = scale(plan.schema().fields().get(at)?.data_type());
    match plan {
        LogicalPlan::Projection(projection) => match projection.expr[at].clone().unalias() {
            Expr::Column(column) => {
                open_scale(&projection.input, projection.input.schema().maybe_index_of_column(&column)?)
            }
            Expr::Literal(..) => own,
            other => match unconstrained_operand(&other)?.get_type(projection.input.schema()).ok()? {
                DataType::Null => Some(0),
                operand => scale(&operand).filter(|places| *places <= 18),
            },
        },
        LogicalPlan::Values(_) => own,
        LogicalPlan::Union(union) => union
            .inputs
            .iter()
            .filter_map(|input| open_scale(input, at))
            .max()
            .map(|places| places.max(own.unwrap_or(0))),
        LogicalPlan::SubqueryAlias(alias) => open_scale(&alias.input, at),
        other => {
            let column = other.schema().qualified_field(at).into();
            other
                .inputs()
                .into_iter()
                .find_map(|input| open_scale(input, input.schema().maybe_index_of_column(&column)?))
        }
    }
}
