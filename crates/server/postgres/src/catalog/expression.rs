//! Builds and inspects the nodes of a syntax tree.

use datafusion::sql::sqlparser::{
    ast::{Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Query, Value},
    dialect::GenericDialect,
    parser::Parser,
};

pub(super) use klamm_sql::call_expression as call;

/// Returns a name in lower case, unless it is quoted.
pub(super) fn folded(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_lowercase() }
}

/// Returns the unqualified name of the column that an expression refers to.
pub(super) fn column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(folded(name)),
        Expr::CompoundIdentifier(parts) => parts.last().map(folded),
        _ => None,
    }
}

/// Moves an expression out of its tree, and leaves NULL.
pub(super) fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}

pub(super) fn text(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_owned()))
}

/// Returns the name of the function that an expression calls, in lower case.
pub(super) fn called_name(expr: &Expr) -> Option<String> {
    if let Expr::Function(call) = expr { Some(call.name.to_string().to_lowercase()) } else { None }
}

/// Returns the positional arguments of a call. The list is empty for any other expression.
pub(super) fn arguments(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::Function(Function { args: FunctionArguments::List(list), .. }) => positional(&mut list.args),
        _ => Vec::new(),
    }
}

pub(super) fn positional(arguments: &mut [FunctionArg]) -> Vec<&mut Expr> {
    let values = arguments.iter_mut().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    });
    values.collect()
}

/// Parses a query that this crate has written.
pub(super) fn query(text: &str) -> Box<Query> {
    Parser::new(&GenericDialect {})
        .try_with_sql(text)
        .and_then(|mut parser| parser.parse_query())
        .expect("the text is a constant")
}
