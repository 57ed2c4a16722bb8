//! Rewrites `ARRAY(SELECT …)` to an aggregate.

use datafusion::{
    common::not_impl_err,
    error::Result,
    sql::sqlparser::ast::{Expr, Ident, OrderByKind, Query, SelectItem, SetExpr, Value},
};

use super::template;
use crate::normalized_name;

/// An aggregate does not keep the order of its input, so it sorts again by the query's keys, which become further columns.
pub(super) fn of_query(query: &mut Query) -> Result<Expr> {
    let (mut columns, mut order) = (vec!["__item".to_owned()], Vec::new());
    if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|order_by| &order_by.kind) {
        for key in keys {
            let is_item = match (&key.expr, &*query.body) {
                (Expr::Value(position), _) => matches!(position.value, Value::Number(..)),
                (key, SetExpr::Select(select)) => match select.projection.first() {
                    Some(SelectItem::ExprWithAlias { alias, .. }) if let Expr::Identifier(key) = key => {
                        normalized_name(key) == normalized_name(alias)
                    }
                    Some(SelectItem::UnnamedExpr(item) | SelectItem::ExprWithAlias { expr: item, .. }) => {
                        item == key
                    }
                    _ => false,
                },
                _ => true,
            };
            let column = if is_item { columns[0].clone() } else { format!("__key{}", columns.len()) };
            match &mut *query.body {
                _ if is_item => {}
                SetExpr::Select(select) if select.distinct.is_none() => {
                    select.projection.push(SelectItem::ExprWithAlias {
                        expr: key.expr.clone(),
                        alias: Ident::new(&column),
                    });
                    columns.push(column.clone());
                }
                _ => return not_impl_err!("ARRAY(SELECT DISTINCT …) can be ordered only by its value"),
            }
            order.push(format!("{column}{}", key.options));
        }
    }
    let order = if order.is_empty() { String::new() } else { format!(" ORDER BY {}", order.join(", ")) };
    let text = format!(
        "(SELECT coalesce(array_agg(__item{order}), make_array()) FROM _query AS __items ({}))",
        columns.join(", ")
    );
    Ok(template::expr_with_query(&text, &[], Some(query)))
}
