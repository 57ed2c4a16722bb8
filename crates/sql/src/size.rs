//! Refuses plans and types that are small as text and huge once they are unfolded.

use datafusion::{
    arrow::datatypes::{DataType, Field, Fields},
    common::{plan_err, tree_node::TreeNodeRecursion},
    error::Result,
    logical_expr::LogicalPlan,
};

const NODES_MAX: usize = 5000;
/// Results are encoded by recursion, on threads with small stacks.
const NESTING_MAX: usize = 32;
/// Each NULL of such a type takes as many bytes.
const FIXED_BYTES_MAX: i32 = 256;

/// Each use of a view or of a `WITH` counts, so a chain of them may double with each link.
pub(crate) fn check_plan(plan: &LogicalPlan) -> Result<()> {
    let mut nodes = 0..NODES_MAX;
    plan.apply_with_subqueries(|_| match nodes.next() {
        Some(_) => Ok(TreeNodeRecursion::Continue),
        None => plan_err!(
            "the statement has more than {NODES_MAX} steps once its views and WITH queries are written out"
        ),
    })?;
    check_types(plan.schema().fields())
}

pub(crate) fn check_types(fields: &Fields) -> Result<()> {
    fields.iter().try_for_each(|field| check_type(field, 0))
}

fn check_type(field: &Field, depth: usize) -> Result<()> {
    match field.data_type() {
        _ if depth > NESTING_MAX => plan_err!("a type is nested more than {NESTING_MAX} levels deep"),
        DataType::FixedSizeBinary(bytes) if *bytes > FIXED_BYTES_MAX => {
            plan_err!("{} has a fixed size above {FIXED_BYTES_MAX} bytes", field.name())
        }
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => check_type(item, depth + 1),
        DataType::Struct(fields) => fields.iter().try_for_each(|field| check_type(field, depth + 1)),
        DataType::Union(fields, _) => fields.iter().try_for_each(|(_, field)| check_type(field, depth + 1)),
        _ => Ok(()),
    }
}
