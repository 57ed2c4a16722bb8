//! Keeps DataFusion's optimizer rules away from the plans that they would change wrongly.

use std::sync::Arc;

use datafusion::{
    common::{
        NullEquality,
        config::ConfigOptions,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    execution::SessionStateBuilder,
    logical_expr::{Expr, LogicalPlan, utils::split_conjunction},
    optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule},
    physical_optimizer::{PhysicalOptimizerRule, optimizer::PhysicalOptimizer},
    physical_plan::{
        ExecutionPlan,
        joins::{HashJoinExec, PartitionMode},
        recursive_query::RecursiveQueryExec,
    },
};

type Test = fn(&LogicalPlan) -> bool;

/// The name of a rule, and the test for a node at which it must not start.
const GUARDS: [(&str, Test); 1] = [("push_down_filter", filters_total_by_constant)];

pub(super) fn add_to(builder: &mut SessionStateBuilder) {
    for rule in &mut builder.physical_optimizers().get_or_insert_with(PhysicalOptimizer::new).rules {
        if rule.name() == "FilterPushdown(Post)" {
            *rule = Arc::new(DynamicFilters(Arc::clone(rule)));
        }
    }
    for rule in &mut builder.optimizer().get_or_insert_with(Optimizer::new).rules {
        if let Some((_, is_unsafe)) = GUARDS.into_iter().find(|(name, _)| *name == rule.name()) {
            *rule = Arc::new(Guarded { rule: Arc::clone(rule), is_unsafe });
        }
    }
}

/// A condition without columns would move below an aggregate of all rows, which has a row even if its input has none.
fn filters_total_by_constant(mut plan: &LogicalPlan) -> bool {
    let mut has_constant = false;
    while let LogicalPlan::Filter(filter) = plan {
        has_constant |=
            split_conjunction(&filter.predicate).iter().any(|condition| !condition.any_column_refs());
        plan = &filter.input;
    }
    has_constant
        && matches!(plan, LogicalPlan::Aggregate(total) if matches!(total.group_expr[..], [] | [Expr::GroupingSet(_)]))
}

#[derive(Debug)]
struct Guarded {
    rule: Arc<dyn OptimizerRule + Send + Sync>,
    is_unsafe: Test,
}

impl OptimizerRule for Guarded {
    fn name(&self) -> &str {
        self.rule.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.rule.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if (self.is_unsafe)(&plan) { Ok(Transformed::no(plan)) } else { self.rule.rewrite(plan, config) }
    }
}

/// The rule by which joins and sorts pass what they have seen to their scans, without the filters that would harm a plan.
#[derive(Debug)]
struct DynamicFilters(Arc<dyn PhysicalOptimizerRule + Send + Sync>);

/// The filter of a partitioned join waits for all its partitions, and so for ever if a join above it needs only some.
fn may_hang(node: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    let is_partitioned = |node: &Arc<dyn ExecutionPlan>| {
        Ok(node.downcast_ref::<HashJoinExec>().is_some_and(|join| join.mode == PartitionMode::Partitioned))
    };
    let has_null_keys = node
        .downcast_ref::<HashJoinExec>()
        .is_some_and(|join| join.null_equality == NullEquality::NullEqualsNull);
    let inputs = node.children();
    Ok(has_null_keys
        || inputs.len() > 1
            && node.exists(is_partitioned)?
            && inputs.iter().any(|input| input.exists(|node| Ok(node.children().len() > 1)).unwrap_or(true)))
}

impl PhysicalOptimizerRule for DynamicFilters {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        options: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        // A filter would keep what it saw in an earlier round.
        if plan.exists(|node| Ok(node.is::<RecursiveQueryExec>()))? {
            return Ok(plan);
        }
        let mut options = options.clone();
        options.optimizer.enable_join_dynamic_filter_pushdown &= !plan.exists(may_hang)?;
        self.0.optimize(plan, &options)
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}
