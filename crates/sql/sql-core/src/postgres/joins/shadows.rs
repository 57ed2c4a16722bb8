//! Resolves the names that mean both a table's column and a result, as in `SELECT -id AS id … ORDER BY id + 0`. DataFusion always takes
//! the result.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, ExcludeSelectItem, Expr, Ident, OrderByKind, Query, Select, SelectItem, SetExpr, TableAlias,
    TableFactor, TableWithJoins, VisitMut, visit_expressions,
};

use super::relations::{Part, column_name, item_columns, replace_names, select_all};
use crate::normalized_name;

/// Returns the name of a result that is computed, and so may differ from the column of that name.
fn computed_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(normalized_name(alias)),
        SelectItem::UnnamedExpr(cast @ Expr::Cast { .. }) => column_name(cast).map(normalized_name),
        _ => None,
    }
}

fn names_result(name: &Ident, results: &[SelectItem]) -> bool {
    results.iter().any(|item| computed_name(item) == Some(normalized_name(name)))
}

/// Returns whether a key is just the name of a computed result.
pub(super) fn is_alias(key: &Expr, results: &[SelectItem]) -> bool {
    match key {
        Expr::Nested(inner) => is_alias(inner, results),
        _ => matches!(key, Expr::Identifier(name) if names_result(name, results)),
    }
}

/// Appends `_1` to the name of a computed result if `*` has such a column too. DataFusion refuses two results of one name.
pub(super) fn rename_repeated(results: &mut [SelectItem], parts: &[Part]) {
    let is_wildcard =
        |item: &&SelectItem| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..));
    let taken = results
        .iter()
        .filter(is_wildcard)
        .filter_map(|item| item_columns(item, Some(parts)))
        .collect::<Vec<_>>()
        .concat();
    for item in results {
        if let Some(name) = computed_name(item).filter(|name| taken.contains(name))
            && let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item
        {
            *item =
                SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::with_quote('"', name + "_1") };
        }
    }
}

/// Names a subquery whose columns the query's results may shadow, so that they can be told apart.
pub(super) fn name_subquery(select: &mut Select, is_sorted: bool) {
    if let [TableWithJoins { relation: TableFactor::Derived { alias: alias @ None, .. }, .. }] =
        &mut select.from[..]
        && (is_sorted || select.having.is_some())
        && select.projection.iter().any(|item| computed_name(item).is_some())
    {
        *alias =
            Some(TableAlias { explicit: true, name: Ident::new("subquery"), columns: Vec::new(), at: None });
    }
}

fn qualify(clause: &mut impl VisitMut, results: &[SelectItem], parts: &[Part]) {
    replace_names(clause, &|name| {
        parts.iter().find_map(|part| part.value(name)).filter(|_| names_result(name, results))
    });
}

pub(super) fn resolve_in_select(select: &mut Select, parts: &[Part]) {
    qualify(&mut select.having, &select.projection, parts);
    qualify(&mut select.group_by, &select.projection, parts);
    if let Some(Distinct::On(keys)) = &mut select.distinct {
        keys.iter_mut()
            .filter(|key| !is_alias(key, &select.projection))
            .for_each(|key| qualify(key, &select.projection, parts));
    }
}

/// DataFusion can't sort a result beside the column that it shadows. So the keys of such a query become further results, and an outer query
/// sorts by them.
pub(super) fn resolve_in_order(query: &mut Query, parts: &[Part]) {
    let (SetExpr::Select(select), Some(OrderByKind::Expressions(keys))) =
        (&mut *query.body, query.order_by.as_mut().map(|order| &mut order.kind))
    else {
        return;
    };
    let is_result =
        |key: &Expr, results: &[SelectItem]| is_alias(key, results) || matches!(key, Expr::Value(_));
    let mut has_shadowed = false;
    for key in keys.iter_mut().filter(|key| !is_result(&key.expr, &select.projection)) {
        qualify(&mut key.expr, &select.projection, parts);
        let is_selected = |item: &SelectItem| matches!(item, SelectItem::ExprWithAlias { expr, .. } | SelectItem::UnnamedExpr(expr) if *expr == key.expr);
        let is_shadowed = |expr: &Expr| match expr {
            Expr::CompoundIdentifier(parts)
                if parts.last().is_some_and(|name| names_result(name, &select.projection)) =>
            {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        };
        has_shadowed |= !select.projection.iter().any(is_selected)
            && visit_expressions(&key.expr, is_shadowed).is_break();
    }
    if !has_shadowed || select.distinct.is_some() {
        return;
    }
    let mut added = Vec::new();
    for (at, key) in keys.iter_mut().enumerate() {
        if !is_result(&key.expr, &select.projection) {
            let alias = Ident::new(format!("__key{at}"));
            added.push(alias.clone().into());
            select.projection.push(SelectItem::ExprWithAlias {
                expr: std::mem::replace(&mut key.expr, Expr::Identifier(alias.clone())),
                alias,
            });
        }
    }
    let inner = Query {
        with: None,
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        pipe_operators: Vec::new(),
        ..query.clone()
    };
    let relation =
        TableFactor::Derived { lateral: false, subquery: Box::new(inner), alias: None, sample: None };
    query.body = select_all(TableWithJoins { relation, joins: Vec::new() }).body;
    if let SetExpr::Select(outer) = &mut *query.body
        && let [SelectItem::Wildcard(options)] = &mut outer.projection[..]
    {
        options.opt_exclude = Some(ExcludeSelectItem::Multiple(added));
    }
}
