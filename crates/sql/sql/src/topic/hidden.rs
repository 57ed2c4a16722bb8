//! The hidden columns of every topic, such as `_offset`. DataFusion has no hidden columns, so `SELECT *` and `INSERT` are rewritten to omit
//! them.

use std::{collections::BTreeSet, ops::ControlFlow};

use datafusion::{
    arrow::datatypes::Fields,
    sql::{
        parser::{CopyToSource, Statement},
        sqlparser::{
            ast::{
                ExcludeSelectItem, Ident, Join, JoinConstraint, JoinOperator, ObjectName, Query, Select,
                SelectItem, SelectItemQualifiedWildcardKind, Statement as Ansi, TableFactor, TableObject,
                TableWithJoins, VisitorMut, WildcardAdditionalOptions,
            },
            dialect::GenericDialect,
            parser::Parser,
        },
    },
};
use klamm_sql_core::{normalized_name, visit, windows::WindowCall};

pub(crate) const TOPIC: &str = "_topic";
pub(crate) const PARTITION: &str = "_partition";
pub(crate) const OFFSET: &str = "_offset";
pub(crate) const TIMESTAMP: &str = "_timestamp";
pub(crate) const KEY: &str = "_key";
pub(crate) const VALUE: &str = "_value";
pub(crate) const HEADERS: &str = "_headers";
pub(crate) const DECODE_ERROR: &str = "_decode_error";
pub(crate) const ALL: [&str; 8] = [TOPIC, PARTITION, OFFSET, TIMESTAMP, KEY, VALUE, HEADERS, DECODE_ERROR];

/// Rewrites a statement to omit the hidden columns. `visible_columns` returns a topic's other columns, or `None` for a table that is not a
/// topic.
pub(crate) fn exclude_from_wildcards(
    statement: &mut Statement,
    visible_columns: impl Fn(&str) -> Option<Fields>,
) {
    if let Statement::CopyTo(copy) = statement
        && let CopyToSource::Relation(name) = &copy.source
        && let Ok(query) = Parser::new(&GenericDialect {})
            .try_with_sql(&format!("SELECT * FROM {name}"))
            .and_then(|mut parser| parser.parse_query())
    {
        copy.source = CopyToSource::Query(query);
    }
    let _ = visit(statement, &mut HiddenColumnRewriter { visible_columns, cte_names: BTreeSet::new() });
}

struct HiddenColumnRewriter<F> {
    visible_columns: F,
    /// The names of the statement's `WITH` queries, which shadow tables and topics.
    cte_names: BTreeSet<String>,
}

impl<F: Fn(&str) -> Option<Fields>> VisitorMut for HiddenColumnRewriter<F> {
    type Break = ();

    fn pre_visit_statement(&mut self, statement: &mut Ansi) -> ControlFlow<()> {
        if let Ansi::Insert(insert) = statement
            && let TableObject::TableName(name) = &insert.table
            && let Some(fields) = self.visible_columns(name).filter(|_| insert.columns.is_empty())
        {
            insert.columns = fields.iter().map(|field| Ident::with_quote('"', field.name()).into()).collect();
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let defined = query.with.iter().flat_map(|with| &with.cte_tables);
        self.cte_names.extend(defined.map(|table| normalized_name(&table.alias.name)));
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let Some(tables) =
            self.wildcard_tables(&select.from).filter(|all| all.iter().any(|one| one.is_topic))
        else {
            return ControlFlow::Continue(());
        };
        let mut items = Vec::new();
        for item in std::mem::take(&mut select.projection) {
            match item {
                SelectItem::Wildcard(options)
                    if tables.len() == 1 || options == WildcardAdditionalOptions::default() =>
                {
                    items.extend(tables.iter().map(|table| table.clone().wildcard(options.clone())));
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), options) => {
                    let is_topic = tables
                        .iter()
                        .any(|table| table.is_topic && last_name_part(&table.name) == last_name_part(&name));
                    items.push(FromClauseTable { name, is_topic, using_columns: vec![] }.wildcard(options));
                }
                other => items.push(other),
            }
        }
        select.projection = items;
        ControlFlow::Continue(())
    }
}

/// A table in a `FROM` clause.
#[derive(Clone)]
struct FromClauseTable {
    name: ObjectName,
    is_topic: bool,
    /// The `USING` columns that this table shares with earlier tables. `*` shows them only once.
    using_columns: Vec<ObjectName>,
}

impl FromClauseTable {
    /// Builds this table's `name.*`, excluding its hidden columns and its `USING` columns.
    fn wildcard(self, mut options: WildcardAdditionalOptions) -> SelectItem {
        let mut left_out = match options.opt_exclude.take() {
            Some(ExcludeSelectItem::Single(one)) => vec![one],
            Some(ExcludeSelectItem::Multiple(all)) => all,
            None => Vec::new(),
        };
        let hidden = ALL.iter().filter(|_| self.is_topic).map(|column| Ident::new(*column).into());
        for column in hidden.chain(self.using_columns) {
            if !left_out.contains(&column) {
                left_out.push(column);
            }
        }
        options.opt_exclude = (!left_out.is_empty()).then_some(ExcludeSelectItem::Multiple(left_out));
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(self.name), options)
    }
}

impl<F: Fn(&str) -> Option<Fields>> HiddenColumnRewriter<F> {
    fn visible_columns(&self, name: &ObjectName) -> Option<Fields> {
        (self.visible_columns)(&last_name_part(name).filter(|name| !self.cte_names.contains(name))?)
    }

    /// Returns the tables that a `*` expands to, or `None` if they can't be named individually.
    fn wildcard_tables(&self, from: &[TableWithJoins]) -> Option<Vec<FromClauseTable>> {
        let mut tables = Vec::new();
        for one in from {
            tables.push(self.table(&one.relation, vec![])?);
            for Join { relation, join_operator, .. } in &one.joins {
                use JoinOperator::{
                    Anti, CrossJoin, FullOuter, Inner, Join, Left, LeftAnti, LeftOuter, LeftSemi, Right,
                    RightOuter, Semi,
                };
                match join_operator {
                    // A semi join or anti join outputs only the columns of its left side.
                    Semi(_) | LeftSemi(_) | Anti(_) | LeftAnti(_) => {}
                    // Keep the right side's join columns, because a row may have no match on the left.
                    Right(_) | RightOuter(_) | FullOuter(_) => tables.push(self.table(relation, vec![])?),
                    Join(constraint)
                    | Inner(constraint)
                    | Left(constraint)
                    | LeftOuter(constraint)
                    | CrossJoin(constraint) => match constraint {
                        JoinConstraint::Using(shared) => tables.push(self.table(relation, shared.clone())?),
                        JoinConstraint::Natural => return None,
                        JoinConstraint::On(_) | JoinConstraint::None => {
                            tables.push(self.table(relation, vec![])?)
                        }
                    },
                    _ => return None,
                }
            }
        }
        Some(tables)
    }

    fn table(&self, table: &TableFactor, using_columns: Vec<ObjectName>) -> Option<FromClauseTable> {
        let (alias, is_topic, own) = match table {
            TableFactor::Table { name, alias, args: None, .. } => {
                (alias, self.visible_columns(name).is_some(), Some(name.clone()))
            }
            TableFactor::Table { alias, .. } => {
                let windowed = WindowCall::from_table(table).ok()?.map(|window| window.table.into());
                (alias, windowed.as_ref().is_some_and(|name| self.visible_columns(name).is_some()), windowed)
            }
            TableFactor::Derived { alias, .. } | TableFactor::Function { alias, .. } => (alias, false, None),
            TableFactor::UNNEST { alias, array_exprs, .. } => {
                (alias, false, (array_exprs.len() == 1).then(|| Ident::new("unnest").into()))
            }
            _ => return None,
        };
        let name = alias.as_ref().map(|alias| ObjectName::from(vec![alias.name.clone()])).or(own)?;
        Some(FromClauseTable { name, is_topic, using_columns })
    }
}

/// Returns the last part of a qualified name, without its schema.
fn last_name_part(name: &ObjectName) -> Option<String> {
    name.0.last()?.as_ident().map(normalized_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sql: &str, expected: &str) {
        let mut statement = crate::Statement::one(sql).unwrap().parse().unwrap();
        exclude_from_wildcards(&mut statement, |name| name.starts_with("topic").then(Fields::empty));
        let columns = ALL.join(", ");
        assert_eq!(statement.to_string(), expected.replace('~', &format!("EXCLUDE ({columns})")));
    }

    #[test]
    fn wildcards_exclude_hidden_columns() {
        check("SELECT * FROM topic", "SELECT topic.* ~ FROM topic");
        check("SELECT * FROM file", "SELECT * FROM file");
        check("SELECT a, t.* FROM topic AS t", "SELECT a, t.* ~ FROM topic AS t");
        check("SELECT * FROM \"Topic\"", "SELECT * FROM \"Topic\"");
        check(
            "SELECT * FROM topic1 JOIN (SELECT * FROM topic2) AS b ON true",
            "SELECT topic1.* ~, b.* FROM topic1 JOIN (SELECT topic2.* ~ FROM topic2) AS b ON true",
        );
        check(
            "SELECT * FROM topic JOIN file USING (a)",
            "SELECT topic.* ~, file.* EXCLUDE (a) FROM topic JOIN file USING(a)",
        );
        check(
            "SELECT * FROM topic LEFT SEMI JOIN file ON true",
            "SELECT topic.* ~ FROM topic LEFT SEMI JOIN file ON true",
        );
        check("WITH topic AS (SELECT 1) SELECT * FROM topic", "WITH topic AS (SELECT 1) SELECT * FROM topic");
        check("EXPLAIN SELECT * FROM topic", "EXPLAIN SELECT topic.* ~ FROM topic");
        check("COPY topic TO 'a.csv'", "COPY (SELECT topic.* ~ FROM topic) TO a.csv");
        check("SELECT * FROM topic, UNNEST(a) AS u", "SELECT topic.* ~, u.* FROM topic, UNNEST(a) AS u");
        check("SELECT count(*) FROM topic", "SELECT count(*) FROM topic");
        check("SELECT * EXCLUDE (_topic) FROM public.topic", "SELECT public.topic.* ~ FROM public.topic");
    }
}
