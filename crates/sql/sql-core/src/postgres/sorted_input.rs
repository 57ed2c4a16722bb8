//! Lets `array_agg`, `string_agg` and windows without an order of their own take that of a sorted subquery, as they do in PostgreSQL.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TreeNode as _},
    error::Result,
    logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, SortExpr, WindowFrame, ident},
};

use crate::rewrite::{columns, rewrite_node};

const ORDERED_AGGREGATES: [&str; 2] = ["array_agg", "string_agg"];
const ORDERED_WINDOWS: [&str; 7] =
    ["first_value", "lag", "last_value", "lead", "nth_value", "ntile", "row_number"];
/// The maximum number of nodes between a sort and the function that takes its order.
const DEPTH_MAX: usize = 16;

pub(super) fn inherit_order(plan: LogicalPlan) -> Result<LogicalPlan> {
    let inherited = plan.transform_up_with_subqueries(|node| {
        let lacks_order =
            |call: &Expr| call.exists(|expr| Ok(order_of(&mut expr.clone()).is_some())).unwrap_or(false);
        let sorted = match &node {
            LogicalPlan::Aggregate(aggregate) if aggregate.aggr_expr.iter().any(lacks_order) => {
                with_keys(&aggregate.input, 0)?
            }
            LogicalPlan::Window(window) if window.window_expr.iter().any(lacks_order) => {
                with_keys(&window.input, 0)?
            }
            _ => None,
        };
        let Some((input, mut keys)) = sorted else { return Ok(Transformed::no(node)) };
        for key in &mut keys {
            key.expr =
                input.schema().qualified_field_with_unqualified_name(&key.expr.qualified_name().1)?.into();
        }
        let (is_window, result) = (matches!(node, LogicalPlan::Window(_)), columns(&node));
        let node = node.map_children(|_| Ok(Transformed::yes(input.clone())))?.data;
        let ordered = rewrite_node(node, |mut expr, _| {
            let has_changed = order_of(&mut expr).map(|order| order.clone_from(&keys)).is_some();
            Ok(Transformed::new_transformed(expr, has_changed))
        });
        let node = ordered?.data.recompute_schema()?;
        Ok(Transformed::yes(if is_window {
            LogicalPlanBuilder::from(node).project(result)?.build()?
        } else {
            node
        }))
    });
    Ok(inherited?.data)
}

/// Returns the empty `ORDER BY` of a call whose result depends on the order of its rows.
fn order_of(call: &mut Expr) -> Option<&mut Vec<SortExpr>> {
    let order = match call {
        Expr::AggregateFunction(call)
            if ORDERED_AGGREGATES.contains(&call.func.name()) && !call.params.distinct =>
        {
            &mut call.params.order_by
        }
        Expr::WindowFunction(call)
            if ORDERED_WINDOWS.contains(&call.fun.name())
                && call.params.window_frame == WindowFrame::new(None) =>
        {
            &mut call.params.order_by
        }
        _ => return None,
    };
    order.is_empty().then_some(order)
}

/// If a plan is sorted, returns it with its sort keys as further columns, and the order by them.
fn with_keys(plan: &LogicalPlan, depth: usize) -> Result<Option<(LogicalPlan, Vec<SortExpr>)>> {
    match plan {
        LogicalPlan::Sort(sort) => {
            let name = |at| format!("__input_order{at}");
            let values = sort.expr.iter().enumerate().map(|(at, key)| key.expr.clone().alias(name(at)));
            let widened = LogicalPlanBuilder::from(plan.clone())
                .project(columns(plan).into_iter().chain(values))?
                .build()?;
            Ok(Some((
                widened,
                sort.expr.iter().enumerate().map(|(at, key)| key.with_expr(ident(name(at)))).collect(),
            )))
        }
        LogicalPlan::Filter(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Projection(_)
        | LogicalPlan::SubqueryAlias(_)
            if depth < DEPTH_MAX =>
        {
            let Some((input, keys)) = with_keys(plan.inputs()[0], depth + 1)? else { return Ok(None) };
            let input = Arc::new(input);
            let mut node =
                plan.clone().map_children(|_| Ok(Transformed::yes(LogicalPlan::clone(&input))))?.data;
            if let LogicalPlan::Projection(projection) = &mut node {
                for key in &keys {
                    projection.expr.push(
                        input
                            .schema()
                            .qualified_field_with_unqualified_name(&key.expr.qualified_name().1)?
                            .into(),
                    );
                }
            }
            Ok(Some((node.recompute_schema()?, keys)))
        }
        _ => Ok(None),
    }
}
