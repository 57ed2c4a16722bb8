//! Rewrites the syntax tree of a statement to forms that DataFusion plans with PostgreSQL's meaning, and refuses the clauses that it would
//! ignore.
//!
//! `clauses` has the parts of queries, `expressions` the operators and casts, `calls` the functions, `rows` the comparisons of rows, and
//! `arrays` the arrays of subqueries.

mod arrays;
mod calls;
mod clauses;
mod expressions;
mod rows;
mod template;

use std::ops::ControlFlow;

use datafusion::{
    error::{DataFusionError, Result},
    sql::{
        parser::Statement,
        sqlparser::ast::{Expr, Query, Select, TableFactor, VisitMut as _, VisitorMut},
    },
};

use crate::visit;

/// Rewrites a statement. It must not be rewritten twice.
pub(crate) fn rewrite_syntax(statement: &mut Statement) -> Result<()> {
    visit(statement, &mut Rewriter).break_value().map_or(Ok(()), Err)
}

/// Rewrites an expression that stands alone, such as a column's default.
pub(crate) fn rewrite_expression(expr: &mut Expr) -> Result<()> {
    expr.visit(&mut Rewriter).break_value().map_or(Ok(()), Err)
}

struct Rewriter;

fn flow(outcome: Result<()>) -> ControlFlow<DataFusionError> {
    outcome.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

impl VisitorMut for Rewriter {
    type Break = DataFusionError;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<DataFusionError> {
        flow(clauses::query(query))
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<DataFusionError> {
        flow(clauses::select(select))
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<DataFusionError> {
        clauses::type_series(table);
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<DataFusionError> {
        flow(clauses::table(table))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<DataFusionError> {
        rows::rewrite(expr);
        flow(calls::rewrite(expr).and_then(|()| expressions::rewrite(expr)))
    }
}
