//! Represents an `UPDATE` or a `DELETE` as expressions over the columns of one table.

use datafusion::{
    common::{not_impl_err, tree_node::TreeNode as _},
    error::Result,
    logical_expr::{LogicalPlan, expr_rewriter::unnormalize_col},
    prelude::{DataFrame, Expr, ident, lit, when},
};

/// The condition and the assignments of an `UPDATE` or a `DELETE`.
#[derive(Debug, Clone)]
pub struct UpdateOrDelete {
    /// The `WHERE` condition that selects the rows to change. `None` selects all rows.
    pub condition: Option<Expr>,
    /// The updated columns with their new values. `None` for a `DELETE`.
    pub assignments: Option<Vec<(String, Expr)>>,
}

impl UpdateOrDelete {
    /// Extracts the change from the input plan that DataFusion created for the statement.
    ///
    /// # Errors
    /// If the statement depends on more than the row that it changes: it has a subquery, a join or a limit.
    pub fn from_plan(mut input: &LogicalPlan) -> Result<Self> {
        let mut change = Self { condition: None, assignments: None };
        let is_subquery = |expr: &Expr| {
            Ok(matches!(
                expr,
                Expr::Exists(_) | Expr::InSubquery(_) | Expr::ScalarSubquery(_) | Expr::SetComparison(_)
            ))
        };
        while !input.expressions().iter().any(|expr| expr.exists(is_subquery).unwrap_or(true)) {
            match input {
                LogicalPlan::Projection(projection) if change.assignments.is_none() => {
                    let names = projection.schema.fields().iter().map(|field| field.name().clone());
                    let values = projection.expr.iter().map(|expr| unnormalize_col(expr.clone().unalias()));
                    change.assignments =
                        Some(names.zip(values).filter(|(name, value)| *value != ident(name)).collect());
                }
                LogicalPlan::Filter(filter) if change.condition.is_none() => {
                    change.condition = Some(unnormalize_col(filter.predicate.clone()));
                }
                LogicalPlan::SubqueryAlias(_) => {}
                LogicalPlan::TableScan(_) => return Ok(change),
                _ => break,
            }
            input = input.inputs()[0];
        }
        not_impl_err!(
            "UPDATE and DELETE take no subquery, join or limit; use CREATE OR REPLACE TABLE … AS SELECT"
        )
    }

    /// Returns the rows of `table` that the statement changes.
    ///
    /// # Errors
    /// If the table lacks a column that the statement uses.
    pub fn matching_rows(&self, table: DataFrame) -> Result<DataFrame> {
        table.filter(self.matches())
    }

    /// Returns the entire table with the change applied.
    ///
    /// # Errors
    /// If the table lacks a column that the statement uses.
    pub fn apply_to(&self, table: DataFrame) -> Result<DataFrame> {
        let Some(assignments) = &self.assignments else { return table.filter(self.matches().is_not_true()) };
        let column = |name: &String| match assignments.iter().find(|(assigned, _)| assigned == name) {
            Some((_, value)) => Ok(when(self.matches(), value.clone()).otherwise(ident(name))?.alias(name)),
            None => Ok(ident(name)),
        };
        let columns: Result<Vec<_>> =
            table.schema().fields().iter().map(|field| column(field.name())).collect();
        table.select(columns?)
    }

    fn matches(&self) -> Expr {
        self.condition.clone().unwrap_or(lit(true))
    }
}
