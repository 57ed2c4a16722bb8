//! Checks that implicit casts lose no data: those to Delta's types, and those to a topic's inferred columns.
//!
//! Contract: the statement fails if such a cast would change a number. Timestamps that lose their nanoseconds are counted in a warning.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _},
        compute::{cast as cast_array, kernels::cmp::distinct},
        datatypes::{DataType, Field, Schema, TimeUnit},
        util::display::array_value_to_string,
    },
    common::{DFSchema, exec_err},
    error::Result,
    logical_expr::{ColumnarValue, ExprSchemable as _, LogicalPlan, Volatility, create_udf},
    prelude::{DataFrame, Expr, cast},
};
use klamm_sql_core::{Warnings, exact::is_quotient_type};

use crate::delta::stored_type;

/// Adds checks to `rows` that fail or warn wherever [`crate::delta::cast_to_delta_types`] would change a value.
pub(crate) fn add_new_table_checks(rows: DataFrame, warnings: &Arc<Warnings>) -> Result<DataFrame> {
    let column = |(table, field): (_, &Arc<Field>)| {
        let (name, to, warnings) = (field.name().clone(), stored_type(field)?, Arc::clone(warnings));
        let check = move |values: &ArrayRef, to: &DataType| {
            if to.is_numeric()
                && !is_quotient_type(to)
                && let Some((_, example)) = lossy_values(values, to)?
            {
                return exec_err!(
                    "the column {name} has the value {example}, which a table's {to} can't hold; cast it to DECIMAL(38, 0), DOUBLE or TEXT"
                );
            }
            count_truncated_times(values, to, &name, &warnings)
        };
        let value = with_check(Expr::from((table, field)), field.data_type(), &to, check);
        Ok(value.alias_qualified(table.cloned(), field.name()))
    };
    let columns = rows.schema().iter().map(column).collect::<Result<Vec<_>>>()?;
    rows.select(columns)
}

/// Adds checks to the input of an `INSERT` into a table, which warn if a column of the query loses nanoseconds.
pub(crate) fn add_table_insert_checks(rows: &mut Arc<LogicalPlan>, warnings: &Arc<Warnings>) -> Result<()> {
    let LogicalPlan::Projection(projection) = Arc::make_mut(rows) else { return Ok(()) };
    for expr in &mut projection.expr {
        if let Expr::Alias(alias) = expr
            && let to = alias.expr.get_type(projection.input.schema())?
            && let Expr::Cast(cast) = &mut *alias.expr
            && matches!(*cast.expr, Expr::Column(_))
            && let from = cast.expr.get_type(projection.input.schema())?
            && !from.is_numeric()
        {
            let (name, warnings) = (alias.name.clone(), Arc::clone(warnings));
            let check =
                move |values: &ArrayRef, to: &DataType| count_truncated_times(values, to, &name, &warnings);
            *cast.expr = with_check(Expr::clone(&cast.expr), &from, &to, check);
        }
    }
    Ok(())
}

fn count_truncated_times(values: &ArrayRef, to: &DataType, column: &str, warnings: &Warnings) -> Result<()> {
    if matches!((values.data_type(), to), (DataType::Timestamp(..), DataType::Timestamp(..)))
        && let Some((count, example)) = lossy_values(values, to)?
    {
        let what = format!("times in the column {column} that were cut to a table's microseconds");
        warnings.count(&what, count, || example);
    }
    Ok(())
}

/// Adds checks to the input of an `INSERT` into a topic with inferred `columns`. They fail if a cast that the planner added would change a
/// number.
pub(crate) fn add_topic_insert_checks(
    rows: &mut Arc<LogicalPlan>,
    topic: &str,
    columns: &Schema,
) -> Result<()> {
    let LogicalPlan::Projection(projection) = Arc::make_mut(rows) else { return Ok(()) };
    let names =
        |schema: &Schema| schema.fields().iter().map(|field| field.name().clone()).collect::<Vec<_>>();
    // A projection with other column names was written by the user, so its casts are explicit and need no check.
    if names(projection.schema.as_arrow()) != names(columns) {
        return Ok(());
    }
    for (expr, field) in projection.expr.iter_mut().zip(columns.fields()) {
        let Expr::Alias(alias) = expr else { continue };
        // For `VALUES`, the planner puts the casts on the individual cells.
        if let Expr::Column(column) = &*alias.expr
            && let LogicalPlan::Values(values) = Arc::make_mut(&mut projection.input)
        {
            let at = values.schema.index_of_column(column)?;
            for row in &mut values.values {
                add_cast_check(&mut row[at], &DFSchema::empty(), topic, field)?;
            }
        }
        add_cast_check(&mut alias.expr, projection.input.schema(), topic, field)?;
    }
    add_topic_insert_checks(&mut projection.input, topic, columns)
}

fn add_cast_check(value: &mut Expr, input: &DFSchema, topic: &str, column: &Field) -> Result<()> {
    let given = match &*value {
        // The planner rounds a column that it assigns to whole numbers. A `round` of the user's would be in the query below.
        Expr::Cast(cast)
            if let Expr::ScalarFunction(call) = &*cast.expr
                && let ("round", [unrounded @ Expr::Column(_)]) = (call.name(), &call.args[..]) =>
        {
            unrounded
        }
        Expr::Cast(cast) => &*cast.expr,
        // A bound parameter is a literal of its own type, with no cast around it.
        literal @ Expr::Literal(..) => literal,
        _ => return Ok(()),
    };
    let (from, to) = (given.get_type(input)?, column.data_type());
    if from == *to || !(from.is_numeric() || from.is_nested()) || is_quotient_type(&from) && to.is_floating()
    {
        return Ok(());
    }
    let (topic, name) = (topic.to_owned(), column.name().clone());
    let check = move |values: &ArrayRef, to: &DataType| match lossy_values(values, to)? {
        Some((_, example)) if values.data_type().is_numeric() => exec_err!(
            "the column {name} of {topic} was inferred as {to}, which can't hold {example}; declare a wider column with CREATE TABLE, or insert the JSON as _value"
        ),
        _ => Ok(()),
    };
    *value = cast(with_check(given.clone(), &from, to, check), to.clone());
    Ok(())
}

/// Wraps `value` in a function that returns it unchanged, and calls `check` with the target type for its numbers and nanosecond timestamps,
/// including nested ones, whose type the cast changes.
fn with_check(
    value: Expr,
    from: &DataType,
    to: &DataType,
    check: impl Fn(&ArrayRef, &DataType) -> Result<()> + Send + Sync + 'static,
) -> Expr {
    if from == to || !(from.is_nested() || cast_may_lose_precision(from)) {
        return value;
    }
    let to = to.clone();
    let pass = move |values: &[ColumnarValue]| {
        check_leaves(&ColumnarValue::values_to_arrays(values)?[0], &to, &check)?;
        Ok(values[0].clone())
    };
    create_udf("lossless", vec![from.clone()], from.clone(), Volatility::Immutable, Arc::new(pass))
        .call(vec![value])
}

fn cast_may_lose_precision(from: &DataType) -> bool {
    from.is_numeric() || matches!(from, DataType::Timestamp(TimeUnit::Nanosecond, _))
}

fn check_leaves(
    values: &ArrayRef,
    to: &DataType,
    check: &impl Fn(&ArrayRef, &DataType) -> Result<()>,
) -> Result<()> {
    match (values.data_type(), to) {
        (from, to) if from == to => Ok(()),
        (DataType::List(_), DataType::List(item)) => {
            let list = values.as_list::<i32>();
            let (first, last) =
                (list.offsets()[0] as usize, list.offsets()[list.offsets().len() - 1] as usize);
            check_leaves(&list.values().slice(first, last - first), item.data_type(), check)
        }
        (DataType::Map(..), DataType::Map(entries, _)) => {
            let map = values.as_map();
            let (first, last) = (map.offsets()[0] as usize, map.offsets()[map.offsets().len() - 1] as usize);
            check_leaves(
                &(Arc::new(map.entries().slice(first, last - first)) as ArrayRef),
                entries.data_type(),
                check,
            )
        }
        (DataType::Struct(_), DataType::Struct(fields)) => fields.iter().try_for_each(|field| {
            let inner = values.as_struct().column_by_name(field.name());
            inner.map_or(Ok(()), |inner| check_leaves(inner, field.data_type(), check))
        }),
        (from, to) if cast_may_lose_precision(from) && !to.is_nested() && !to.is_string() => {
            check(values, to)
        }
        _ => Ok(()),
    }
}

/// Returns the number of values that change when they are cast to `to` and back, and the first such value. Returns `None` if no value
/// changes.
fn lossy_values(values: &ArrayRef, to: &DataType) -> Result<Option<(usize, String)>> {
    let back = cast_array(&cast_array(values, to)?, values.data_type())?;
    let differs = distinct(values, &back)?;
    let Some(first) = differs.values().set_indices().next() else { return Ok(None) };
    Ok(Some((differs.true_count(), array_value_to_string(values, first)?)))
}
