//! Writes `USING` and `NATURAL` out as `ON`, and decides whether a name in a later clause means a table's column or a result.
//!
//! Contract: a column by which tables are joined exists once, comes first in `*`, and has the value of the table that has the row. In
//! `HAVING`, and in an expression of `ORDER BY`, a name means a result only if no table has such a column.

mod keys;
mod relations;
mod shadows;

use std::ops::ControlFlow;

use datafusion::{
    error::{DataFusionError, Result},
    sql::{
        parser::Statement,
        sqlparser::ast::{
            Expr, OrderBy, OrderByKind, Query, Select, SelectItem, SetExpr, TableFactor, VisitorMut,
        },
    },
};

pub use self::relations::TableColumns;
use self::relations::{Part, Relations, replace_shared};
use crate::{legacy::Rules, visit};

/// Rewrites the joins of a statement. `table` returns the columns of the table of a name.
///
/// # Errors
/// If a join needs the columns of a table, and they are not known before it is planned.
pub fn resolve_joins(
    statement: &mut Statement,
    rules: Rules,
    table: &dyn Fn(&str) -> Option<TableColumns>,
) -> Result<()> {
    let mut resolver = Resolver { relations: Relations::new(table, rules), rules };
    visit(statement, &mut resolver).break_value().map_or(Ok(()), Err)
}

struct Resolver<'a> {
    relations: Relations<'a>,
    rules: Rules,
}

impl Resolver<'_> {
    /// Returns the parts of the query's `FROM`.
    fn select(&mut self, select: &mut Select, mut order_by: Option<&mut OrderBy>) -> Result<Vec<Part>> {
        shadows::name_subquery(select, order_by.is_some());
        let parts = self.relations.write_out_joins(&mut select.from)?;
        keys::group_by_determined(select, order_by.as_deref(), &parts);
        shadows::rename_repeated(&mut select.projection, &parts);
        if !parts.iter().any(|part| matches!(part, Part::Shared { .. })) {
            return Ok(parts);
        }
        let mut results = Vec::new();
        for item in std::mem::take(&mut select.projection) {
            match item {
                SelectItem::Wildcard(options) => results.extend(relations::wildcard(&parts, &options)?),
                SelectItem::UnnamedExpr(Expr::Identifier(name))
                    if let Some(part) = relations::shared(&parts, &name) =>
                {
                    results.push(part.item())
                }
                mut other => {
                    replace_shared(&mut other, &parts);
                    results.push(other);
                }
            }
        }
        select.projection = results;
        if let Some(OrderByKind::Expressions(keys)) = order_by.as_mut().map(|order_by| &mut order_by.kind) {
            for key in keys.iter_mut().filter(|key| !shadows::is_alias(&key.expr, &select.projection)) {
                replace_shared(key, &parts);
            }
        }
        replace_shared(&mut select.distinct, &parts);
        replace_shared(&mut select.selection, &parts);
        replace_shared(&mut select.group_by, &parts);
        replace_shared(&mut select.having, &parts);
        replace_shared(&mut select.named_window, &parts);
        replace_shared(&mut select.qualify, &parts);
        Ok(parts)
    }
}

impl VisitorMut for Resolver<'_> {
    type Break = DataFusionError;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<DataFusionError> {
        self.relations.enter(query);
        if let SetExpr::Select(select) = &mut *query.body {
            match self.select(select, query.order_by.as_mut()) {
                Ok(parts) if self.rules == Rules::Postgres => shadows::resolve_in_order(query, &parts),
                Ok(_) => {}
                Err(error) => return ControlFlow::Break(error),
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<DataFusionError> {
        self.relations.leave();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<DataFusionError> {
        match self.select(select, None) {
            Ok(parts) if self.rules == Rules::Postgres => shadows::resolve_in_select(select, &parts),
            Ok(_) => {}
            Err(error) => return ControlFlow::Break(error),
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<DataFusionError> {
        relations::enclose_named_join(table);
        ControlFlow::Continue(())
    }
}
