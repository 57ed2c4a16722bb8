//! Finds the names that a view reads, and makes its text follow a rename or a new column. A view stores its query as text. No I/O.

use std::{collections::BTreeSet, ops::ControlFlow};

use datafusion::{
    common::plan_err,
    error::Result,
    sql::{
        resolve::resolve_table_references,
        sqlparser::{
            ast::{Expr, Ident, ObjectName, Query, TableAlias, TableFactor, VisitorMut},
            parser::Parser,
        },
    },
};
use klamm_sql_core::{
    Grammar, normalized_name, quoted, visit,
    windows::{self, WindowAssigner},
};

use crate::{
    ErrorKind, Statement,
    entry::{CatalogEntry, stored_query},
    scope::unqualified_name,
    syntax::{has_wildcard, unqualified_table_name},
};

/// The alias of a table whose later columns a view does not see.
const KEPT_COLUMNS: &str = "columns of the view";

/// Returns the names that a view resolves whenever it runs. A materialized view is not affected by the definitions of its input topics.
pub(crate) fn names_read_by(entry: &CatalogEntry) -> BTreeSet<String> {
    match entry {
        CatalogEntry::View { query } => names_in(&stored_query::read(query)).0,
        CatalogEntry::Materialized(view) => {
            let mut names = names_in(&stored_query::read(&view.query)).0;
            names.retain(|name| {
                [&view.source].into_iter().chain(&view.joined).all(|input| input.table != *name)
            });
            names
        }
        CatalogEntry::Table(_) | CatalogEntry::Topic { .. } | CatalogEntry::External { .. } => {
            BTreeSet::new()
        }
    }
}

/// Returns the names of the tables that a query reads, and of its common table expressions. A query that can't be parsed reads nothing.
pub(crate) fn names_in(query: &str) -> (BTreeSet<String>, BTreeSet<String>) {
    let references = || {
        let mut parsed = Statement::one(query)?.parse()?;
        // An invalid window leaves the query as it is.
        let _ = windows::expand_windows(&mut parsed, WindowAssigner::Query);
        resolve_table_references(&parsed, true)
    };
    let (tables, expressions) = references().unwrap_or_default();
    let names =
        |all: Vec<_>| all.iter().filter_map(|name| unqualified_name(name).ok()).map(str::to_owned).collect();
    (names(tables), names(expressions))
}

/// Returns a view's stored query as it must be before `table` gets the columns `added`, or `None` if they can't change its rows. A view
/// binds its names whenever it runs, so it then reads only the `existing` columns.
pub(crate) fn keeping_columns(
    stored: &str,
    table: &str,
    existing: &[&str],
    added: &[&str],
) -> Result<Option<String>> {
    let Ok(statement) = Statement::one(&stored_query::read(stored)) else { return Ok(None) };
    let Ok(mut parsed) = statement.parse() else { return Ok(None) };
    // The `*` of an earlier release's view takes new columns.
    let takes_all = !stored_query::is_former(stored) && has_wildcard(&mut parsed);
    let mut names_column = |column: &&str| visit(&mut parsed, &mut NameFinder(column)).is_break();
    if !takes_all && !statement.words().contains(&"natural") && !added.iter().any(&mut names_column) {
        return Ok(None);
    }
    if names_in(&parsed.to_string()).1.contains(table) {
        return plan_err!("a WITH query is named {table} too");
    }
    let columns = Vec::from_iter(existing.iter().map(|column| quoted(column))).join(", ");
    let kept = format!("SELECT {columns} FROM {} AS {}", quoted(table), quoted(KEPT_COLUMNS));
    let kept = Parser::new(&Grammar::Postgres).try_with_sql(&kept)?.parse_query()?;
    let _ = visit(&mut parsed, &mut TableNarrower { table, kept });
    let _ = visit(&mut parsed, &mut SchemaRemover(table));
    let query = if stored_query::is_former(stored) {
        parsed.to_string()
    } else {
        stored_query::new(&parsed.to_string())
    };
    Ok((query != stored).then_some(query))
}

/// Replaces a table in `FROM` with a query of some of its columns.
struct TableNarrower<'a> {
    table: &'a str,
    kept: Box<Query>,
}

impl VisitorMut for TableNarrower<'_> {
    type Break = ();

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, alias, args: None, .. } = table
            && unqualified_table_name(name).is_ok_and(|name| name == self.table)
            && alias.as_ref().is_none_or(|alias| alias.name.value != KEPT_COLUMNS)
        {
            let name = Ident::with_quote('"', self.table);
            let alias =
                alias.take().or(Some(TableAlias { explicit: true, name, columns: Vec::new(), at: None }));
            *table =
                TableFactor::Derived { lateral: false, subquery: self.kept.clone(), alias, sample: None };
        }
        ControlFlow::Continue(())
    }
}

/// Breaks at a column of this name that has no qualifier.
struct NameFinder<'a>(&'a str);

impl VisitorMut for NameFinder<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Identifier(name) if normalized_name(name) == self.0 => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    }
}

/// Returns the view `name` as it must be after `old` is renamed to `new`.
pub(crate) fn following_rename(
    name: &str,
    view: &CatalogEntry,
    old: &str,
    new: &str,
) -> Result<CatalogEntry> {
    if !names_read_by(view).contains(old) {
        return Ok(view.clone());
    }
    if let CatalogEntry::View { query: stored } = view {
        let mut parsed = Statement::one(&stored_query::read(stored))?.parse()?;
        let _ = visit(&mut parsed, &mut TableRenamer { old, new });
        let _ = visit(&mut parsed, &mut SchemaRemover(old));
        let query = parsed.to_string();
        let (tables, expressions) = names_in(&query);
        if tables.contains(new)
            && !tables.contains(old)
            && !expressions.contains(old)
            && !expressions.contains(new)
        {
            let query = if stored_query::is_former(stored) { query } else { stored_query::new(&query) };
            return Ok(CatalogEntry::View { query });
        }
    }
    Err(ErrorKind::HasDependents.with_message(format!(
        "the {} {name} reads {old}, and can't follow it to another name; drop it first",
        view.kind()
    )))
}

/// Renames a table in `FROM`, and keeps its old name as the alias.
struct TableRenamer<'a> {
    old: &'a str,
    new: &'a str,
}

impl VisitorMut for TableRenamer<'_> {
    type Break = ();

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, alias, args: None, .. } = table
            && unqualified_table_name(name).is_ok_and(|name| name == self.old)
        {
            *name = ObjectName::from(Ident::with_quote('"', self.new));
            let name = Ident::with_quote('"', self.old);
            alias.get_or_insert(TableAlias { explicit: true, name, columns: Vec::new(), at: None });
        }
        ControlFlow::Continue(())
    }
}

/// Turns `public.t.c` into `t.c` for a table `t` whose name has become an alias.
pub(crate) struct SchemaRemover<'a>(pub(crate) &'a str);

impl VisitorMut for SchemaRemover<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::CompoundIdentifier(parts) = expr {
            let is_table =
                |pair: &[Ident]| normalized_name(&pair[0]) == "public" && normalized_name(&pair[1]) == self.0;
            if let Some(at) = parts.windows(2).take(2).position(is_table).filter(|at| at + 2 < parts.len()) {
                parts.drain(..=at);
            }
        }
        ControlFlow::Continue(())
    }
}
