//! Rewrites `NATURAL JOIN` so that it does not join on the hidden columns of topics. It performs no I/O.
//!
//! Contract: a natural join of named tables becomes `USING` with the visible columns that both sides have. In a join with a subquery, whose
//! columns are not known yet, each topic is instead replaced by a subquery of its visible columns.

use std::{collections::BTreeSet, ops::ControlFlow};

use datafusion::sql::{
    parser::Statement,
    sqlparser::{
        ast::{
            Expr, Ident, JoinConstraint, Query, Select, SelectItem, TableFactor, TableWithJoins, Value,
            VisitorMut,
        },
        dialect::GenericDialect,
        parser::Parser,
    },
};
use klamm_sql_core::{join_constraint, normalized_name, visit, windows::WindowCall};

use super::hidden;

/// The visible columns of a table, and whether it is a topic.
pub(crate) type VisibleColumns = (Vec<String>, bool);

/// Rewrites the natural joins of a statement. `table` looks up a table's visible columns by its name.
pub(crate) fn rewrite(statement: &mut Statement, table: impl Fn(&str) -> Option<VisibleColumns>) {
    let _ = visit(statement, &mut NaturalJoinRewriter { table, cte_names: BTreeSet::new() });
}

struct NaturalJoinRewriter<F> {
    table: F,
    /// The names of the statement's `WITH` queries, which shadow tables and topics.
    cte_names: BTreeSet<String>,
}

impl<F: Fn(&str) -> Option<VisibleColumns>> VisitorMut for NaturalJoinRewriter<F> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let defined = query.with.iter().flat_map(|with| &with.cte_tables);
        self.cte_names.extend(defined.map(|table| normalized_name(&table.alias.name)));
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let has_star = select
            .projection
            .iter()
            .any(|item| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)));
        select.from.iter_mut().for_each(|joined| self.rewrite_joins(joined, has_star));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::NestedJoin { table_with_joins, .. } = table {
            self.rewrite_joins(table_with_joins, true);
        }
        ControlFlow::Continue(())
    }
}

impl<F: Fn(&str) -> Option<VisibleColumns>> NaturalJoinRewriter<F> {
    fn columns_by_table_name(&self, name: &Ident) -> Option<VisibleColumns> {
        (self.table)(&Some(normalized_name(name)).filter(|name| !self.cte_names.contains(name))?)
    }

    fn visible_columns_of(&self, table: &TableFactor) -> Option<VisibleColumns> {
        match table {
            TableFactor::Table { name, alias, args: None, .. }
                if alias.iter().all(|alias| alias.columns.is_empty()) =>
            {
                self.columns_by_table_name(name.0.last()?.as_ident()?)
            }
            _ => None,
        }
    }

    fn rewrite_joins(&self, joined: &mut TableWithJoins, has_star: bool) {
        let is_natural = |constraint: &&mut JoinConstraint| **constraint == JoinConstraint::Natural;
        if !joined
            .joins
            .iter_mut()
            .any(|join| join_constraint(&mut join.join_operator).filter(is_natural).is_some())
        {
            return;
        }
        let tables = std::iter::once(&joined.relation).chain(joined.joins.iter().map(|join| &join.relation));
        let Some(tables) =
            tables.clone().map(|table| self.visible_columns_of(table)).collect::<Option<Vec<_>>>()
        else {
            let may_have_hidden = |table: &&TableFactor| match (table, self.visible_columns_of(table)) {
                (_, Some((_, is_topic))) => is_topic,
                (TableFactor::Derived { .. }, _) => {
                    hidden::ALL.iter().any(|name| table.to_string().to_lowercase().contains(name))
                }
                _ => true,
            };
            // Wrap the topics in subqueries only if necessary, because the statement can then no longer refer to their hidden columns.
            if has_star || tables.filter(may_have_hidden).count() > 1 {
                self.wrap_topics_in_subqueries(joined);
            }
            return;
        };
        if !tables.iter().any(|(_, is_topic)| *is_topic) {
            return;
        }
        for (before, join) in (1..).zip(&mut joined.joins) {
            let Some(constraint) = join_constraint(&mut join.join_operator).filter(is_natural) else {
                continue;
            };
            let is_common = |name: &&String| tables[..before].iter().any(|(left, _)| left.contains(name));
            let common: Vec<_> = tables[before]
                .0
                .iter()
                .filter(is_common)
                .map(|name| Ident::with_quote('"', name).into())
                .collect();
            *constraint = if common.is_empty() {
                JoinConstraint::On(Expr::value(Value::Boolean(true)))
            } else {
                JoinConstraint::Using(common)
            };
        }
    }

    fn wrap_topics_in_subqueries(&self, joined: &mut TableWithJoins) {
        for table in std::iter::once(&mut joined.relation)
            .chain(joined.joins.iter_mut().map(|join| &mut join.relation))
        {
            let (own, alias) = match &mut *table {
                TableFactor::NestedJoin { table_with_joins, .. } => {
                    self.wrap_topics_in_subqueries(table_with_joins);
                    continue;
                }
                TableFactor::Table { name, alias, args: None, .. } => {
                    (name.0.last().and_then(|name| name.as_ident()).cloned(), alias.clone())
                }
                TableFactor::Table { alias, .. } => {
                    let alias = alias.clone();
                    (WindowCall::from_table(table).ok().flatten().map(|window| window.table), alias)
                }
                _ => continue,
            };
            let Some(own) =
                own.filter(|own| self.columns_by_table_name(own).is_some_and(|(_, is_topic)| is_topic))
            else {
                continue;
            };
            let text = format!("(SELECT * FROM {table}) AS {}", alias.map_or(own, |alias| alias.name));
            if let Ok(enclosed) = Parser::new(&GenericDialect {})
                .try_with_sql(&text)
                .and_then(|mut parser| parser.parse_table_factor())
            {
                *table = enclosed;
            }
        }
    }
}
