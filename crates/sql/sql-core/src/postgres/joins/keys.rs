//! Lets a query that groups by a table's primary key select the table's other columns.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, OrderBy, Select, SelectItem, visit_expressions,
};

use super::relations::{Part, column_name};
use crate::normalized_name;

/// Adds to `GROUP BY` the columns that the query mentions and that its keys determine. A column of a grouping set is not
/// added, because the other sets must lack it.
pub(super) fn group_by_determined(select: &mut Select, order_by: Option<&OrderBy>, parts: &[Part]) {
    let GroupByExpr::Expressions(keys, _) = &select.group_by else { return };
    let resolved = |key: &Expr| match key {
        Expr::Value(position) => {
            match select.projection.get(position.to_string().parse::<usize>().ok()?.checked_sub(1)?)? {
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr.clone()),
                _ => None,
            }
        }
        other => Some(other.clone()),
    };
    let aliased = |key: &Expr| {
        select.projection.iter().find_map(|item| match (item, key) {
            (SelectItem::ExprWithAlias { expr, alias }, Expr::Identifier(name))
                if normalized_name(alias) == normalized_name(name) =>
            {
                Some(expr.clone())
            }
            _ => None,
        })
    };
    let sets = keys.iter().flat_map(|key| match key {
        Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => &sets[..],
        _ => &[],
    });
    let set_keys: Vec<_> = sets.flatten().flat_map(|key| [resolved(key), aliased(key)]).flatten().collect();
    let keys: Vec<_> = keys.iter().filter_map(resolved).collect();
    let mut added = Vec::new();
    for part in parts {
        let Part::Table { primary_key, columns: Some(columns), .. } = part else { continue };
        let is_grouped = |column: &String| keys.iter().any(|key| part.is_named_by(column, key));
        if primary_key.is_empty() || !primary_key.iter().all(is_grouped) {
            continue;
        }
        let has_wildcard = select
            .projection
            .iter()
            .any(|item| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)));
        let is_mentioned = |column: &&String| {
            let find = |expr: &Expr| {
                if column_name(expr).is_some() && part.is_named_by(column, expr) {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };
            has_wildcard
                || visit_expressions(&select.projection, find).is_break()
                || visit_expressions(&select.having, find).is_break()
                || order_by.is_some_and(|order_by| visit_expressions(order_by, find).is_break())
        };
        let is_in_set = |column: &String| set_keys.iter().any(|key| part.is_named_by(column, key));
        let others =
            columns.iter().filter(|column| !is_grouped(column) && !is_in_set(column)).filter(is_mentioned);
        added.extend(others.filter_map(|column| part.value(&Ident::with_quote('"', column))));
    }
    if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
        keys.extend(added);
    }
}
