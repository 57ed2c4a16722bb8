//! Builds syntax trees from SQL text in which `_0`, `_1`, … stand for expressions, and the table `_query` for a query.

use std::{mem::replace, ops::ControlFlow};

use datafusion::sql::sqlparser::{
    ast::{
        Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query, TableFactor, Value, VisitMut as _,
        VisitorMut,
    },
    parser::Parser,
};

use crate::{Grammar, normalized_name};

pub(super) fn take(expr: &mut Expr) -> Expr {
    replace(expr, Expr::value(Value::Null))
}

pub(super) fn string(text: impl Into<String>) -> Expr {
    Expr::value(Value::SingleQuotedString(text.into()))
}

/// Returns the text of a string literal.
pub(super) fn text_of(expr: &Expr) -> Option<String> {
    if let Expr::Value(value) = expr { value.clone().into_string() } else { None }
}

/// Returns the name and the arguments of a call of a function, if none of them is named.
pub(super) fn call_of(expr: &Expr) -> Option<(String, Vec<&Expr>)> {
    let Expr::Function(call) = expr else { return None };
    let arguments = match &call.args {
        FunctionArguments::List(list) => &list.args[..],
        FunctionArguments::None => &[],
        FunctionArguments::Subquery(_) => return None,
    };
    let arguments = arguments.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    Some((normalized_name(call.name.0.last()?.as_ident()?), arguments.collect::<Option<_>>()?))
}

fn parser(template: &str) -> Parser<'static> {
    Parser::new(&Grammar::Postgres).try_with_sql(template).expect("a template has valid tokens")
}

pub(super) fn expr(template: &str, parts: &[Expr]) -> Expr {
    expr_with_query(template, parts, None)
}

pub(super) fn expr_with_query(template: &str, parts: &[Expr], query: Option<&Query>) -> Expr {
    let mut expr = parser(template).parse_expr().expect("the template is an expression");
    let _ = expr.visit(&mut Filler { parts, query });
    expr
}

pub(super) fn query(template: &str, parts: &[Expr]) -> Box<Query> {
    let mut query = parser(template).parse_query().expect("the template is a query");
    let _ = query.visit(&mut Filler { parts, query: None });
    query
}

struct Filler<'a> {
    parts: &'a [Expr],
    query: Option<&'a Query>,
}

impl VisitorMut for Filler<'_> {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Identifier(name) = expr
            && let Some(Ok(index)) = name.value.strip_prefix('_').map(str::parse::<usize>)
        {
            *expr = self.parts[index].clone();
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let (TableFactor::Table { alias, .. }, Some(query)) = (&mut *table, self.query) {
            *table = TableFactor::Derived {
                lateral: false,
                subquery: Box::new(query.clone()),
                alias: alias.take(),
                sample: None,
            };
        }
        ControlFlow::Continue(())
    }
}
