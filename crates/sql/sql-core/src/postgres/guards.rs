//! Keeps DataFusion's optimizer rules away from the plans that they would change wrongly.

use std::sync::Arc;

use datafusion::{
    common::tree_node::Transformed,
    error::Result,
    logical_expr::{Expr, LogicalPlan, utils::split_conjunction},
    optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule},
};

type Test = fn(&LogicalPlan) -> bool;

/// The name of a rule, and the test for a node at which it must not start.
const GUARDS: [(&str, Test); 1] = [("push_down_filter", filters_total_by_constant)];

pub(super) fn add_to(optimizer: &mut Optimizer) {
    for rule in &mut optimizer.rules {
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
