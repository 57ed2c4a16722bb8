//! A node that passes rows on, and tells nothing about their order or their constants. No sort or limit moves through it.
//!
//! DataFusion derives wrong orderings above some nodes, and then leaves out a sort that is needed. It also moves sorts and their limits
//! below nodes that need all rows.

use std::{fmt, sync::Arc};

use datafusion::{
    common::{
        JoinType, Statistics,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    execution::{SendableRecordBatchStream, TaskContext},
    physical_expr::{EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        ChildStats, DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, StatisticsArgs,
        aggregates::{AggregateExec, AggregateMode},
        joins::{HashJoinExec, NestedLoopJoinExec},
        limit::GlobalLimitExec,
        projection::ProjectionExec,
        sorts::sort::SortExec,
        union::UnionExec,
        windows::{BoundedWindowAggExec, WindowAggExec},
    },
};

type Plan = Arc<dyn ExecutionPlan>;

fn is_window(node: &Plan) -> bool {
    node.is::<BoundedWindowAggExec>() || node.is::<WindowAggExec>()
}

/// Returns whether a node's parent may be told of an order or of constants that its rows do not have.
fn needs_fence(node: &Plan) -> Result<bool> {
    let join_type = node
        .downcast_ref::<HashJoinExec>()
        .map(HashJoinExec::join_type)
        .or(node.downcast_ref::<NestedLoopJoinExec>().map(NestedLoopJoinExec::join_type));
    Ok(match join_type {
        // A constant of the padded side is NULL in some rows.
        Some(JoinType::Left | JoinType::Right | JoinType::Full) => true,
        _ if node.is::<UnionExec>() => true,
        _ if node.children().len() > 1 => node.exists(|node| {
            Ok(node.is::<SortExec>() || is_window(node) || node.properties().output_ordering().is_some())
        })?,
        _ => {
            is_window(node)
                || node.is::<GlobalLimitExec>()
                || node.downcast_ref::<SortExec>().is_some_and(|sort| sort.fetch().is_some())
                || node
                    .downcast_ref::<AggregateExec>()
                    .is_some_and(|aggregate| *aggregate.mode() != AggregateMode::Partial)
        }
    })
}

/// Inserts the fences that a plan needs. `is_order_used` is true below a node that relies on the order of its input.
pub(super) fn insert(plan: Plan, is_order_used: bool) -> Result<Plan> {
    let is_fenced = is_order_used && needs_fence(&plan)?;
    let uses_order = is_order_used && !is_fenced
        || plan.is::<SortExec>()
        || plan.is::<AggregateExec>()
        || is_window(&plan);
    // The sort of a `LIMIT` decides which rows it keeps.
    let uses_order = uses_order && !plan.is::<GlobalLimitExec>();
    let plan = plan.map_children(|input| insert(input, uses_order).map(Transformed::yes))?.data;
    Ok(if is_fenced { Fence::above(plan) } else { plan })
}

#[derive(Debug)]
struct Fence {
    input: Plan,
    properties: Arc<PlanProperties>,
}

impl Fence {
    fn above(input: Plan) -> Plan {
        let properties = PlanProperties::clone(input.properties())
            .with_eq_properties(EquivalenceProperties::new(input.schema()));
        Arc::new(Self { input, properties: Arc::new(properties) })
    }
}

impl DisplayAs for Fence {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for Fence {
    fn name(&self) -> &str {
        "FenceExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn benefits_from_input_partitioning(&self) -> Vec<bool> {
        vec![false]
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(Self::above(children.swap_remove(0)))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.input.execute(partition, context)
    }

    fn child_stats_requests(&self, partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(partition)]
    }

    fn statistics_from_inputs(
        &self,
        inputs: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        Ok(Arc::clone(&inputs[0]))
    }

    /// A join copies only the columns that a projection above it takes.
    fn try_swapping_with_projection(&self, projection: &ProjectionExec) -> Result<Option<Plan>> {
        if !self.input.is::<HashJoinExec>() {
            return Ok(None);
        }
        let below = ProjectionExec::try_new(projection.expr().to_vec(), Arc::clone(&self.input))?;
        Ok(self.input.try_swapping_with_projection(&below)?.map(Self::above))
    }
}
