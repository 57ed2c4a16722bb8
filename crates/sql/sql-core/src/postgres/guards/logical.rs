//! Skips rules of the logical optimizer at the nodes that they would change wrongly.

use std::{collections::BTreeSet, sync::Arc};

use datafusion::{
    common::{
        NullEquality,
        tree_node::{Transformed, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{Expr, JoinType, LogicalPlan, utils::split_conjunction},
    optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule},
};

type Test = fn(&LogicalPlan) -> bool;

/// The name of a rule, and the test for a node at which it must not start.
const GUARDS: [(&str, Test); 3] = [
    ("push_down_filter", must_stay_above),
    // It would make a further `=` of this join true for NULLs.
    (
        "extract_equijoin_predicate",
        |plan| matches!(plan, LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNull),
    ),
    ("eliminate_cross_join", has_special_keys),
];

pub(super) fn add_to(optimizer: &mut Optimizer) {
    for rule in &mut optimizer.rules {
        if let Some((_, is_unsafe)) = GUARDS.into_iter().find(|(name, _)| *name == rule.name()) {
            *rule = Arc::new(Guarded { rule: Arc::clone(rule), is_unsafe });
        }
    }
}

/// A condition without columns would move below an aggregate of all rows, which has a row even if its input has none. A random one would be
/// drawn for other rows, or twice.
fn must_stay_above(mut plan: &LogicalPlan) -> bool {
    let (mut has_constant, mut is_volatile) = (false, false);
    while let LogicalPlan::Filter(filter) = plan {
        has_constant |=
            split_conjunction(&filter.predicate).iter().any(|condition| !condition.any_column_refs());
        is_volatile |= filter.predicate.is_volatile();
        plan = &filter.input;
    }
    match plan {
        LogicalPlan::Aggregate(total) => {
            is_volatile || has_constant && matches!(total.group_expr[..], [] | [Expr::GroupingSet(_)])
        }
        LogicalPlan::Join(join) => is_volatile || join.filter.as_ref().is_some_and(Expr::is_volatile),
        _ => false,
    }
}

/// The rule reorders all inner joins of a plan. It gives them all one rule for NULL keys, and loses a key that reads two tables.
fn has_special_keys(plan: &LogicalPlan) -> bool {
    let reads_several = |key: &Expr| {
        key.column_refs().iter().map(|column| &column.relation).collect::<BTreeSet<_>>().len() > 1
    };
    let search = plan.apply_with_subqueries(|node| {
        let is_special = matches!(node, LogicalPlan::Join(join) if join.join_type == JoinType::Inner
            && (join.null_equality == NullEquality::NullEqualsNull || join.on.iter().any(|(left, right)| reads_several(left) || reads_several(right))));
        Ok(if is_special { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    !matches!(search, Ok(TreeNodeRecursion::Continue))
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
