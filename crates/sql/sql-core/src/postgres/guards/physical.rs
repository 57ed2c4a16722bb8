//! Runs rules of the physical optimizer only as far as they are right for a plan.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{
    common::{
        NullEquality,
        config::ConfigOptions,
        not_impl_err,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{WindowFrameBound, WindowFrameUnits},
    physical_expr::{LexOrdering, OrderingRequirements, expressions::Column},
    physical_optimizer::{PhysicalOptimizerRule, optimizer::PhysicalOptimizer},
    physical_plan::{
        ChildSatisfactionOptions, ExecutionPlan, ExecutionPlanProperties as _, InputOrderMode,
        filter::FilterExec,
        joins::{HashJoinExec, PartitionMode},
        limit::GlobalLimitExec,
        projection::ProjectionExec,
        recursive_query::RecursiveQueryExec,
        sorts::sort::SortExec,
        windows::{BoundedWindowAggExec, WindowAggExec},
    },
};

use super::fence;

type Plan = Arc<dyn ExecutionPlan>;
type Guard = fn(&dyn PhysicalOptimizerRule, Plan, &ConfigOptions) -> Result<Plan>;

const GUARDS: [(&str, Guard); 5] = [
    ("aggregate_statistics", answer_from_statistics),
    ("EnsureRequirements", |rule, plan, options| {
        buffer_range_frames(rule.optimize(fence::insert(limit_sorts_directly(plan)?, false)?, options)?)
    }),
    ("FilterPushdown", push_filters),
    ("FilterPushdown(Post)", push_dynamic_filters),
    ("SanityCheckPlan", add_missing_sorts),
];

pub(super) fn add_to(optimizer: &mut PhysicalOptimizer) {
    for rule in &mut optimizer.rules {
        if let Some((_, guard)) = GUARDS.into_iter().find(|(name, _)| *name == rule.name()) {
            *rule = Arc::new(Guarded { rule: Arc::clone(rule), guard });
        }
    }
}

fn any(plan: &Plan, test: impl Fn(&Plan) -> bool) -> bool {
    plan.exists(|node| Ok(test(node))).unwrap_or(true)
}

/// Joins, filters and casts pass on statistics as exact that no longer are.
fn answer_from_statistics(
    rule: &dyn PhysicalOptimizerRule,
    plan: Plan,
    options: &ConfigOptions,
) -> Result<Plan> {
    let computes = |node: &Plan| {
        node.downcast_ref::<ProjectionExec>()
            .is_some_and(|node| node.expr().iter().any(|result| !result.expr.is::<Column>()))
    };
    let mut below_results = &plan;
    while let [input] = below_results.children()[..]
        && (below_results.is::<ProjectionExec>() || below_results.name() == "OutputRequirementExec")
    {
        below_results = input;
    }
    match any(below_results, |node| node.children().len() > 1 || node.is::<FilterExec>() || computes(node)) {
        true => Ok(plan),
        false => rule.optimize(plan, options),
    }
}

/// A projection between a sort and its `OFFSET` may be spread over partitions, and the sort is then dropped as useless.
fn limit_sorts_directly(plan: Plan) -> Result<Plan> {
    fn is_sorted(node: &Plan) -> bool {
        node.is::<SortExec>() || node.is::<ProjectionExec>() && is_sorted(node.children()[0])
    }
    let moved = plan.transform_down(|node| {
        let Some(limit) = node.downcast_ref::<GlobalLimitExec>() else { return Ok(Transformed::no(node)) };
        let projection = limit.input();
        if !projection.is::<ProjectionExec>() || !is_sorted(projection) {
            return Ok(Transformed::no(node));
        }
        let below: Plan =
            Arc::new(GlobalLimitExec::new(Arc::clone(projection.children()[0]), limit.skip(), limit.fetch()));
        Arc::clone(projection).map_children(|_| Ok(Transformed::yes(Arc::clone(&below))))
    });
    Ok(moved?.data)
}

/// A streaming window emits rows with a NULL key before it has seen all their peers, if its `RANGE` ends before the current row.
fn buffer_range_frames(plan: Plan) -> Result<Plan> {
    let buffered = plan.transform_up(|node| {
        let ends_early = |window: &&BoundedWindowAggExec| {
            let mut frames = window.window_expr().iter().map(|call| call.get_window_frame());
            window.input_order_mode == InputOrderMode::Sorted
                && frames.any(|frame| {
                    frame.units == WindowFrameUnits::Range
                        && matches!(frame.end_bound, WindowFrameBound::Preceding(_))
                })
        };
        let Some(window) = node.downcast_ref::<BoundedWindowAggExec>().filter(ends_early) else {
            return Ok(Transformed::no(node));
        };
        let is_partitioned = !window.partition_keys().is_empty();
        Ok(Transformed::yes(Arc::new(WindowAggExec::try_new(
            window.window_expr().to_vec(),
            Arc::clone(window.input()),
            is_partitioned,
        )?) as Plan))
    });
    Ok(buffered?.data)
}

/// The last check refuses a plan if it can't prove an order: that of some computed keys, or of a key that a sort has dropped because it
/// equals an earlier one. Such an input is sorted, and then only its partitions are checked.
fn add_missing_sorts(check: &dyn PhysicalOptimizerRule, plan: Plan, options: &ConfigOptions) -> Result<Plan> {
    match check.optimize(Arc::clone(&plan), options) {
        Err(error) if error.message().contains("does not satisfy order requirements") => {}
        checked => return checked,
    }
    let sorted =
        plan.transform_up(|node| {
            let (distributions, orders) =
                (node.input_distribution_requirements(), node.required_input_ordering());
            let mut orders = orders.into_iter().enumerate();
            node.map_children(|input| {
                let Some((at, order)) = orders.next() else { return Ok(Transformed::no(input)) };
                let subsets = ChildSatisfactionOptions::new().with_allow_subset(true);
                if !distributions.child_satisfaction(at, &*input, subsets)?.is_satisfied() {
                    return not_impl_err!(
                        "these sorts and windows can't be planned together; compute their keys in a subquery"
                    );
                }
                let Some(order) = order.map(OrderingRequirements::into_single) else {
                    return Ok(Transformed::no(input));
                };
                let keys = LexOrdering::from(order.clone());
                if input.equivalence_properties().ordering_satisfy_requirement(order)?
                    || input.downcast_ref::<SortExec>().is_some_and(|sort| *sort.expr() == keys)
                {
                    return Ok(Transformed::no(input));
                }
                Ok(Transformed::yes(
                    Arc::new(SortExec::new(keys, input).with_preserve_partitioning(true)) as Plan
                ))
            })
        });
    Ok(sorted?.data)
}

fn repeats_name(node: &Plan) -> bool {
    let schema = node.schema();
    schema.fields().iter().map(|field| field.name()).collect::<BTreeSet<_>>().len() < schema.fields().len()
}

/// A filter finds its column by the name, and so may reach the wrong side of a join.
fn push_filters(rule: &dyn PhysicalOptimizerRule, plan: Plan, options: &ConfigOptions) -> Result<Plan> {
    let pushed = plan.transform_down(|node| match any(&node, repeats_name) {
        true => Ok(Transformed::no(node)),
        false => Ok(Transformed::new(rule.optimize(node, options)?, true, TreeNodeRecursion::Jump)),
    });
    Ok(pushed?.data)
}

/// By dynamic filters, joins and sorts tell their scans which rows they can still use.
fn push_dynamic_filters(
    rule: &dyn PhysicalOptimizerRule,
    plan: Plan,
    options: &ConfigOptions,
) -> Result<Plan> {
    // A filter finds its column by the name, and would keep what it saw in an earlier round of a recursion.
    if any(&plan, |node| repeats_name(node) || node.is::<RecursiveQueryExec>()) {
        return Ok(plan);
    }
    let has_computed_key = |node: &Plan| {
        node.downcast_ref::<SortExec>()
            .is_some_and(|sort| sort.expr().iter().any(|key| !key.expr.is::<Column>()))
    };
    let mut options = options.clone();
    options.optimizer.enable_topk_dynamic_filter_pushdown &= !any(&plan, has_computed_key);
    options.optimizer.enable_join_dynamic_filter_pushdown &= !any(&plan, has_unsafe_join_filter);
    rule.optimize(plan, &options)
}

/// The filter of a join drops NULL keys. That of a partitioned join waits for all its partitions, and so for ever if a join above it needs
/// only some.
fn has_unsafe_join_filter(node: &Plan) -> bool {
    let is_partitioned = |node: &Plan| {
        node.downcast_ref::<HashJoinExec>().is_some_and(|join| join.mode == PartitionMode::Partitioned)
    };
    let inputs = node.children();
    node.downcast_ref::<HashJoinExec>().is_some_and(|join| join.null_equality == NullEquality::NullEqualsNull)
        || inputs.len() > 1 && inputs.iter().any(|input| any(input, is_partitioned))
}

#[derive(Debug)]
struct Guarded {
    rule: Arc<dyn PhysicalOptimizerRule + Send + Sync>,
    guard: Guard,
}

impl PhysicalOptimizerRule for Guarded {
    fn optimize(&self, plan: Plan, options: &ConfigOptions) -> Result<Plan> {
        (self.guard)(&*self.rule, plan, options)
    }

    fn name(&self) -> &str {
        self.rule.name()
    }

    fn schema_check(&self) -> bool {
        self.rule.schema_check()
    }
}
