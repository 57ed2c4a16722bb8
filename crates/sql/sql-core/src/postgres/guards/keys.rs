//! Makes DataFusion forget which columns are unique.
//!
//! It derives that wrongly above `unnest`, casts, and groups over a join. It then drops keys of `GROUP BY`, `DISTINCT` and `ORDER BY`, adds
//! others, or takes the peers of a window's row for absent. Without the knowledge, plans only do a little more work.

use std::sync::Arc;

use datafusion::{
    common::{
        FunctionalDependencies,
        tree_node::{Transformed, TreeNodeRecursion},
    },
    error::Result,
    logical_expr::{
        Distinct, LogicalPlan,
        planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning},
    },
    optimizer::{Optimizer, OptimizerConfig, OptimizerRule},
    sql::sqlparser::ast::{Ident, TableAlias, TableFactor},
};

/// The rules that use unique columns. Each node that an earlier rule has rebuilt has them again.
const RULES: [&str; 4] =
    ["eliminate_duplicated_expr", "eliminate_join", "optimize_projections", "replace_distinct_aggregate"];
/// The alias with which a table comes back to [`ForgetKeys`], to be planned by DataFusion.
const IN_PROGRESS: &str = "table in progress";

pub(super) fn add_to(optimizer: &mut Optimizer) {
    let guarded = std::mem::take(&mut optimizer.rules).into_iter().flat_map(|rule| {
        let before = RULES.contains(&rule.name()).then(|| Arc::new(ForgetKeys) as _);
        before.into_iter().chain([rule])
    });
    optimizer.rules = guarded.collect();
}

#[derive(Debug)]
pub(super) struct ForgetKeys;

impl OptimizerRule for ForgetKeys {
    fn name(&self) -> &str {
        "forget_keys"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        forget(plan)
    }
}

impl RelationPlanner for ForgetKeys {
    fn plan_relation(
        &self,
        mut table: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        if let TableFactor::Table { alias, args: None, .. } | TableFactor::Derived { alias, .. } = &mut table
            && alias.take_if(|alias| alias.name.value == IN_PROGRESS).is_none()
        {
            let given = alias.replace(TableAlias {
                explicit: true,
                name: Ident::new(IN_PROGRESS),
                columns: Vec::new(),
                at: None,
            });
            let plan = forget(context.plan(table)?)?.data;
            return Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, given))));
        }
        Ok(RelationPlanning::Original(Box::new(table)))
    }
}

fn has_keys(node: &LogicalPlan) -> bool {
    !node.schema().functional_dependencies().is_empty()
}

fn forget(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let search = plan.apply_with_subqueries(|node| {
        Ok(if has_keys(node) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    if search != TreeNodeRecursion::Stop {
        return Ok(Transformed::no(plan));
    }
    plan.transform_up_with_subqueries(|mut node| {
        let has_keys = has_keys(&node);
        let schema = match &mut node {
            _ if !has_keys => return Ok(Transformed::no(node)),
            LogicalPlan::Aggregate(node) => &mut node.schema,
            LogicalPlan::Distinct(Distinct::On(node)) => &mut node.schema,
            LogicalPlan::Join(node) => &mut node.schema,
            LogicalPlan::Projection(node) => &mut node.schema,
            LogicalPlan::RecursiveQuery(node) => &mut node.schema,
            LogicalPlan::SubqueryAlias(node) => &mut node.schema,
            LogicalPlan::TableScan(node) => &mut node.projected_schema,
            LogicalPlan::Union(node) => &mut node.schema,
            LogicalPlan::Unnest(node) => &mut node.schema,
            LogicalPlan::Window(node) => &mut node.schema,
            _ => return Ok(Transformed::no(node)),
        };
        *schema =
            Arc::new(schema.as_ref().clone().with_functional_dependencies(FunctionalDependencies::empty())?);
        Ok(Transformed::yes(node))
    })
}
