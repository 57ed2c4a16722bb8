//! Writes expressions and nodes in a form in which DataFusion computes them rightly.
//!
//! Invariant: no expression changes its type or its name, and a second pass changes no result.

use std::{mem::take, sync::Arc};

use datafusion::{
    arrow::{
        array::{ArrayRef, UInt32Array},
        compute,
        datatypes::DataType,
    },
    common::{
        DFSchema, ScalarValue, not_impl_err,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{
        Aggregate, BinaryExpr, Cast, Expr, ExprSchemable as _, Filter, LogicalPlan, LogicalPlanBuilder,
        Operator, TryCast, Window, WindowFunctionDefinition,
        expr::InList,
        ident, lit,
        utils::{conjunction, split_conjunction_owned},
        when,
    },
};

use super::{extremes, sliding};
use crate::{
    marker::{marker, same_type},
    rewrite::{columns, is_comparison, rewrite_node},
};

const OPAQUE: &str = "opaque";
const OPAQUE_TOO: &str = "opaque_too";
const COMPACT: &str = "compact";

pub(in crate::postgres) fn protect(plan: LogicalPlan) -> Result<LogicalPlan> {
    Ok(plan
        .transform_up_with_subqueries(|node| rewrite_node(node, expression)?.transform_data(self::node))?
        .data)
}

/// Hides what a value is computed from, and returns whether it was visible.
fn hide(value: &mut Expr) -> bool {
    hide_as(OPAQUE, value)
}

fn hide_as(name: &'static str, value: &mut Expr) -> bool {
    let is_visible =
        value.any_column_refs() && !matches!(value, Expr::ScalarFunction(call) if call.name() == name);
    if is_visible {
        *value = marker(name).call(vec![take(value)]);
    }
    is_visible
}

fn expression(mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let type_of = |expr: &Expr| expr.get_type(schema).unwrap_or(DataType::Null);
    let has_changed = match &mut expr {
        // Conditions are merged as if their constants were on the right.
        Expr::BinaryExpr(BinaryExpr { left, op, right })
            if is_comparison(*op)
                && !left.any_column_refs()
                && right.any_column_refs()
                && !left.contains_outer() =>
        {
            std::mem::swap(left, right);
            *op = op.swap().unwrap_or(*op);
            true
        }
        // `x % 1` is taken for 0.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Modulo, .. }) if type_of(left).is_decimal() => {
            hide(left)
        }
        // `x # x` is taken for 0, even if `x` is NULL. Under two names, the operands are never alike.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::BitwiseXor, right }) => {
            hide(left) | hide_as(OPAQUE_TOO, right)
        }
        // These casts are taken to keep the order of their values.
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            matches!(field.data_type(), DataType::Boolean | DataType::Time32(_) | DataType::Time64(_))
                && hide(value)
        }
        Expr::WindowFunction(call) if !call.params.window_frame.start_bound.is_unbounded() => {
            let has_floats = call.params.args.iter().any(|value| type_of(value).is_floating());
            match &mut call.fun {
                WindowFunctionDefinition::AggregateUDF(function) => sliding::replace(function, has_floats),
                WindowFunctionDefinition::WindowUDF(_) => false,
            }
        }
        // These compare floats by their bits, so that -0.0 is not 0.0.
        Expr::AggregateFunction(call)
            if call.params.distinct
                && call.params.order_by.is_empty()
                && ["array_agg", "count"].contains(&call.func.name()) =>
        {
            let floats = call.params.args.iter_mut().filter(|value| type_of(value).is_floating());
            floats
                .map(|value| drop_sign_of_zero(value, &type_of(value)))
                .collect::<Result<Vec<_>>>()?
                .contains(&true)
        }
        Expr::ScalarFunction(call)
            if let ("nullif", [value, other]) = (call.name(), &call.args[..])
                && type_of(value).is_floating()
                && !value.is_volatile() =>
        {
            let null = lit(ScalarValue::try_from(type_of(value))?);
            return when(value.clone().eq(other.clone()), null)
                .otherwise(value.clone())
                .map(Transformed::yes);
        }
        Expr::InList(test) => {
            return Ok(in_list(test, schema)?.map_or(Transformed::no(expr), Transformed::yes));
        }
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("coalesce", [before_last @ .., _]) if before_last.iter().any(Expr::is_volatile) => {
                return not_impl_err!(
                    "coalesce would draw its random argument twice; select that in a subquery first"
                );
            }
            // The items behind a NULL that `CASE` has made would show again.
            (name @ ("array_append" | "array_prepend"), [_, _]) => {
                let at = usize::from(name == "array_prepend");
                let list = &mut call.args[at];
                let is_raw = list.any_column_refs()
                    && !matches!(list, Expr::ScalarFunction(inner) if inner.name() == COMPACT);
                if is_raw {
                    *list = same_type(COMPACT, without_hidden_items).call(vec![take(list)]);
                }
                is_raw
            }
            _ => false,
        },
        _ => false,
    };
    Ok(Transformed::new_transformed(expr, has_changed))
}

/// Adds zero to a float, and returns whether that was still needed.
fn drop_sign_of_zero(value: &mut Expr, float: &DataType) -> Result<bool> {
    let zero = lit(ScalarValue::new_zero(float)?);
    let is_needed = !matches!(value, Expr::BinaryExpr(sum) if *sum.right == zero);
    if is_needed {
        *value = take(value) + zero;
    }
    Ok(is_needed)
}

fn without_hidden_items(lists: &ArrayRef) -> Result<ArrayRef> {
    let rows = UInt32Array::new((0..lists.len() as u32).collect(), lists.nulls().cloned());
    Ok(compute::take(lists, &rows, None)?)
}

/// An item with columns may be taken for a constant, and floats are compared by their bits, so that -0.0 is not 0.0.
fn in_list(test: &InList, schema: &DFSchema) -> Result<Option<Expr>> {
    let (computed, mut constants): (Vec<_>, Vec<_>) =
        test.list.iter().cloned().partition(Expr::any_column_refs);
    let zero = Some(test.expr.get_type(schema)?)
        .filter(DataType::is_floating)
        .map(|float| ScalarValue::new_zero(&float))
        .transpose()?
        .map(lit);
    let zero = zero.filter(|zero| !matches!(&*test.expr, Expr::BinaryExpr(sum) if *sum.right == *zero));
    let may_be_zero =
        |item: &Expr| item.as_literal().is_none_or(|literal| ["0", "-0"].contains(&&*literal.to_string()));
    let zero = zero.filter(|_| constants.iter().any(may_be_zero));
    if computed.is_empty() && zero.is_none() {
        return Ok(None);
    }
    let mut needle = Expr::clone(&test.expr);
    if let Some(zero) = zero {
        (needle, constants) =
            (needle + zero.clone(), constants.into_iter().map(|item| item + zero.clone()).collect());
    }
    let among_constants = (!constants.is_empty()).then(|| needle.in_list(constants, false));
    let found = computed
        .into_iter()
        .map(|item| Expr::clone(&test.expr).eq(item))
        .chain(among_constants)
        .reduce(Expr::or);
    Ok(found.map(|found| if test.negated { !found } else { found }))
}

fn node(mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let has_changed = match &mut node {
        // A random condition stays where it is, and must not keep the others there.
        LogicalPlan::Filter(filter) if filter.predicate.is_volatile() => {
            let (random, others): (Vec<_>, Vec<_>) =
                split_conjunction_owned(filter.predicate.clone()).into_iter().partition(Expr::is_volatile);
            let Some((random, others)) = conjunction(random).zip(conjunction(others)) else {
                return Ok(Transformed::no(node));
            };
            *filter = Filter::try_new(
                random,
                Arc::new(LogicalPlanBuilder::from(Arc::clone(&filter.input)).filter(others)?.build()?),
            )?;
            true
        }
        LogicalPlan::Window(window) => return select_conditions(window.clone()),
        LogicalPlan::Aggregate(aggregate) if !aggregate.group_expr.is_empty() => replace_extremes(aggregate),
        _ => false,
    };
    Ok(Transformed::new_transformed(node, has_changed))
}

/// Computes the conditions in `PARTITION BY` below their window, which can't tell that its input is sorted by them.
fn select_conditions(mut window: Window) -> Result<Transformed<LogicalPlan>> {
    let is_condition = |key: &&Expr| {
        key.try_as_col().is_none()
            && key.get_type(window.input.schema()).is_ok_and(|found| found == DataType::Boolean)
    };
    let mut conditions = Vec::new();
    for call in &window.window_expr {
        call.apply(|expr| {
            if let Expr::WindowFunction(call) = expr {
                conditions.extend(call.params.partition_by.iter().filter(is_condition).cloned());
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    if conditions.is_empty() {
        return Ok(Transformed::no(LogicalPlan::Window(window)));
    }
    let (name, results) = (|at| format!("__partition{at}"), columns(&LogicalPlan::Window(window.clone())));
    let keys = conditions.iter().enumerate().map(|(at, key)| key.clone().alias(name(at)));
    window.input = Arc::new(
        LogicalPlanBuilder::from(Arc::clone(&window.input))
            .project(columns(&window.input).into_iter().chain(keys))?
            .build()?,
    );
    let selected = rewrite_node(LogicalPlan::Window(window), |mut expr, _| {
        let Expr::WindowFunction(call) = &mut expr else { return Ok(Transformed::no(expr)) };
        for key in &mut call.params.partition_by {
            if let Some(at) = conditions.iter().position(|condition| condition == key) {
                *key = ident(name(at));
            }
        }
        Ok(Transformed::yes(expr))
    });
    LogicalPlanBuilder::from(selected?.data.recompute_schema()?)
        .project(results)?
        .build()
        .map(Transformed::yes)
}

fn replace_extremes(Aggregate { input, aggr_expr, .. }: &mut Aggregate) -> bool {
    let mut has_changed = false;
    for mut call in aggr_expr {
        while let Expr::Alias(alias) = call {
            call = &mut alias.expr;
        }
        if let Expr::AggregateFunction(call) = call
            && call
                .params
                .args
                .iter()
                .all(|value| value.get_type(input.schema()).is_ok_and(|found| found.is_floating()))
        {
            has_changed |= extremes::replace(&mut call.func);
        }
    }
    has_changed
}
