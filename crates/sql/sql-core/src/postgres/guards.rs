//! Keeps DataFusion 55 from the optimizations that would change a result. Each guard names the fault that it avoids, and
//! `testing/conformance/sql/oracle/optimizer.sql` has a query for it. A guard can go once that query is right without it.
//!
//! `expressions` hides expressions from the simplifier, `logical` and `physical` skip rules for some plans, `fence` and `keys` hide wrong orderings
//! and unique columns, and `extremes` and `sliding` replace aggregates.

mod expressions;
mod extremes;
mod fence;
mod keys;
mod logical;
mod physical;
mod sliding;

use std::sync::Arc;

use datafusion::{
    execution::SessionStateBuilder, optimizer::Optimizer, physical_optimizer::optimizer::PhysicalOptimizer,
};

pub(super) use self::expressions::protect;

pub(super) fn add_to(builder: &mut SessionStateBuilder) {
    let options = builder.config().get_or_insert_default().options_mut();
    // It refuses a key such as `x IS TRUE`, which only the logical plan knows is never NULL.
    options.execution.skip_physical_aggregate_schema_check = true;
    let options = &mut options.optimizer;
    // Beside `min` or `max` of a column, this filter skips files that the aggregate of an expression needs.
    options.enable_aggregate_dynamic_filter_pushdown = false;
    // These two follow columns by their names, and so mistake `-id AS id` for `id`.
    options.enable_topk_aggregation = false;
    options.enable_leaf_expression_pushdown = false;
    // These two stop too early under a `LIMIT`.
    options.enable_window_limits = false;
    options.enable_distinct_aggregation_soft_limit = false;
    logical::add_to(builder.optimizer().get_or_insert_with(Optimizer::new));
    keys::add_to(builder.optimizer().get_or_insert_with(Optimizer::new));
    builder.relation_planners().get_or_insert_default().push(Arc::new(keys::ForgetKeys));
    physical::add_to(builder.physical_optimizers().get_or_insert_with(PhysicalOptimizer::new));
}
