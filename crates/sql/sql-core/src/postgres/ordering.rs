//! Compares, sorts and groups intervals by their length, so that one day equals 24 hours. Arrow compares their months first, then their days.
//! Sorts -0.0 as a peer of 0.0, and a NULL inside a list after its other items.
//!
//! Invariant: no expression changes its type or its name, and a second pass changes nothing.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::DataType,
    common::{DFSchema, ScalarValue, not_impl_err, tree_node::Transformed},
    error::Result,
    functions::core::expr_fn::{greatest, least},
    functions_aggregate::expr_fn::first_value,
    logical_expr::{
        Aggregate, BinaryExpr, Case, Distinct, Expr, ExprSchemable as _, LogicalPlan, Operator, Projection,
        SortExpr, WindowFunctionDefinition, ident, lit, when,
    },
};

use super::{
    functions::{INTERVAL_KEY, Kind, LIST_KEY},
    interval_aggregates,
};
use crate::rewrite::{columns, is_comparison, rewrite_node};

pub(super) fn use_true_order(plan: LogicalPlan) -> Result<LogicalPlan> {
    let compared =
        plan.transform_up_with_subqueries(|node| rewrite_node(node, expression)?.transform_data(self::node));
    Ok(compared?.data)
}

fn needs_key(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::Alias(alias) => needs_key(&alias.expr, schema),
        _ => {
            expr.get_type(schema).is_ok_and(|found| found == Kind::Interval.data_type())
                && !INTERVAL_KEY.is_called_by(expr)
        }
    }
}

fn key(interval: Expr) -> Expr {
    INTERVAL_KEY.call(vec![interval])
}

/// Replaces each interval with its key, and returns whether there was any.
fn use_keys<'a>(exprs: impl IntoIterator<Item = &'a mut Expr>, schema: &DFSchema) -> bool {
    exprs
        .into_iter()
        .filter(|expr| needs_key(expr, schema))
        .map(|expr| *expr = key(std::mem::take(expr)))
        .count()
        > 0
}

/// Adds zero to each float, which turns -0.0 into 0.0. Returns whether there was any.
fn unify_zeros<'a>(exprs: impl Iterator<Item = &'a mut Expr>, schema: &DFSchema) -> bool {
    let add_zero = |expr: &mut Expr| {
        let zero =
            lit(ScalarValue::new_zero(&expr.get_type(schema).ok().filter(DataType::is_floating)?).ok()?);
        let has_zero =
            matches!(expr, Expr::BinaryExpr(sum) if sum.op == Operator::Plus && *sum.right == zero);
        (!has_zero).then(|| *expr = std::mem::take(expr) + zero)
    };
    exprs.filter_map(add_zero).count() > 0
}

/// Replaces each list with bytes in its order, and returns whether there was any.
fn encode_lists<'a>(exprs: impl Iterator<Item = &'a mut Expr>, schema: &DFSchema) -> bool {
    let lists = exprs.filter(|expr| matches!(expr.get_type(schema), Ok(DataType::List(_))));
    lists.map(|list| *list = LIST_KEY.call(vec![std::mem::take(list)])).count() > 0
}

fn sort_keys(keys: &mut [SortExpr]) -> impl Iterator<Item = &mut Expr> {
    keys.iter_mut().map(|key| &mut key.expr)
}

fn expression(mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let has_changed = match &mut expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_comparison(*op) => {
            let is_ordered = matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq);
            use_keys([&mut **left, &mut **right], schema)
                || is_ordered && encode_lists([&mut **left, &mut **right].into_iter(), schema)
        }
        Expr::Between(test) => use_keys([&mut *test.expr, &mut *test.low, &mut *test.high], schema),
        Expr::InList(test) => use_keys(std::iter::once(&mut *test.expr).chain(&mut test.list), schema),
        Expr::InSubquery(test) if needs_key(&test.expr, schema) => {
            let rows = Arc::clone(&test.subquery.subquery);
            test.subquery.subquery = Arc::new(LogicalPlan::Projection(Projection::try_new(
                columns(&rows).into_iter().map(key).collect(),
                rows,
            )?));
            use_keys([&mut *test.expr], schema)
        }
        Expr::Case(case) if case.expr.is_some() => use_keys(
            case.expr
                .as_deref_mut()
                .into_iter()
                .chain(case.when_then_expr.iter_mut().map(|(when, _)| &mut **when)),
            schema,
        ),
        Expr::ScalarFunction(call) if call.args.iter().any(|argument| needs_key(argument, schema)) => {
            return Ok(choose(call.name(), &call.args)?.map_or(Transformed::no(expr), Transformed::yes));
        }
        Expr::AggregateFunction(call) => {
            let is_counted = call.params.distinct && call.func.name() == "count";
            (is_counted && use_keys(&mut call.params.args, schema))
                | (!call.params.distinct
                    && !call.func.supports_within_group_clause()
                    && use_keys(sort_keys(&mut call.params.order_by), schema))
                | (!call.params.distinct
                    && !call.func.supports_within_group_clause()
                    && unify_zeros(sort_keys(&mut call.params.order_by), schema))
                | interval_aggregates::replace(&mut call.func, &call.params.args, schema)
        }
        Expr::WindowFunction(call) => {
            let params = &mut call.params;
            encode_lists(sort_keys(&mut params.order_by), schema)
                | unify_zeros(params.partition_by.iter_mut().chain(sort_keys(&mut params.order_by)), schema)
                | use_keys(params.partition_by.iter_mut().chain(sort_keys(&mut params.order_by)), schema)
                | match &mut call.fun {
                    WindowFunctionDefinition::AggregateUDF(function) => {
                        interval_aggregates::replace(function, &params.args, schema)
                    }
                    WindowFunctionDefinition::WindowUDF(_) => false,
                }
        }
        _ => false,
    };
    Ok(Transformed::new_transformed(expr, has_changed))
}

/// Writes out a function that returns one of its arguments by a comparison.
fn choose(function: &str, arguments: &[Expr]) -> Result<Option<Expr>> {
    let keys = || arguments.iter().cloned().map(key);
    Ok(Some(match (function, arguments) {
        ("nullif", [value, other]) => {
            when(key(value.clone()).eq(key(other.clone())).is_not_true(), value.clone()).end()?
        }
        ("greatest" | "least", _)
            if !arguments.iter().all(|argument| INTERVAL_KEY.is_called_by(argument)) =>
        {
            let extreme = match function {
                "greatest" => greatest(keys().collect()),
                _ => least(keys().collect()),
            };
            let branches = keys().zip(arguments).map(|(key, value)| (Box::new(key), Box::new(value.clone())));
            Expr::Case(Case::new(Some(Box::new(key(extreme))), branches.collect(), None))
        }
        ("array_has" | "equals_any" | "array_position", _) => {
            return not_impl_err!("intervals can't be looked up in a list; use IN");
        }
        _ => return Ok(None),
    }))
}

fn node(mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let has_changed = match &mut node {
        LogicalPlan::Sort(sort) => {
            // The order of the two zeros shows only if a further key follows.
            let before_last = sort.expr.len().saturating_sub(1);
            encode_lists(sort_keys(&mut sort.expr), sort.input.schema())
                | unify_zeros(sort_keys(&mut sort.expr[..before_last]), sort.input.schema())
                | use_keys(sort_keys(&mut sort.expr), sort.input.schema())
        }
        LogicalPlan::Join(join) => {
            let (left, right): (Vec<_>, Vec<_>) =
                join.on.iter_mut().map(|(left, right)| (left, right)).unzip();
            use_keys(left, join.left.schema()) | use_keys(right, join.right.schema())
        }
        LogicalPlan::Distinct(Distinct::All(input))
            if columns(input).iter().any(|column| needs_key(column, input.schema())) =>
        {
            return group(&Aggregate::try_new(Arc::clone(input), columns(input), Vec::new())?)
                .map(Transformed::yes);
        }
        LogicalPlan::Aggregate(aggregate) => {
            let has_interval =
                |keys: &[&Expr]| keys.iter().any(|key| needs_key(key, aggregate.input.schema()));
            match &aggregate.group_expr[..] {
                [Expr::GroupingSet(sets)] if has_interval(&sets.distinct_expr()) => {
                    return not_impl_err!("grouping sets take no intervals; group by extract(epoch FROM …)");
                }
                keys if has_interval(&Vec::from_iter(keys)) => return group(aggregate).map(Transformed::yes),
                _ => false,
            }
        }
        _ => false,
    };
    Ok(Transformed::new_transformed(node, has_changed))
}

/// Groups by the keys of intervals. Each group shows one of its intervals.
fn group(aggregate: &Aggregate) -> Result<LogicalPlan> {
    let (mut keys, mut calls) = (aggregate.group_expr.clone(), aggregate.aggr_expr.clone());
    let mut results = columns(&LogicalPlan::Aggregate(aggregate.clone()));
    for (at, grouped) in
        keys.iter_mut().enumerate().filter(|(_, key)| needs_key(key, aggregate.input.schema()))
    {
        let (interval, (table, name)) = (std::mem::take(grouped).unalias(), results[at].qualified_name());
        *grouped = key(interval.clone()).alias(format!("__length{at}"));
        calls.push(first_value(interval, Vec::new()).alias(format!("__interval{at}")));
        results[at] = ident(format!("__interval{at}")).alias_qualified(table, name);
    }
    let grouped = LogicalPlan::Aggregate(Aggregate::try_new(Arc::clone(&aggregate.input), keys, calls)?);
    Projection::try_new(results, Arc::new(grouped)).map(LogicalPlan::Projection)
}
