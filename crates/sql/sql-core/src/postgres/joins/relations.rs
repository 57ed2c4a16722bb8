//! Finds the columns of the tables in a `FROM`, as far as the syntax tree and the catalog tell, and writes out its joins.

use std::ops::ControlFlow;

use datafusion::{
    common::not_impl_err,
    error::Result,
    sql::sqlparser::{
        ast::{
            BinaryOperator, ExcludeSelectItem, Expr, Ident, JoinConstraint, JoinOperator, ObjectName, Query,
            SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableAlias, TableFactor, TableWithJoins,
            Value, VisitMut, VisitorMut, WildcardAdditionalOptions,
        },
        parser::Parser,
    },
};

use crate::{
    Grammar, join_constraint,
    legacy::Rules,
    normalized_name,
    operators::call,
    windows::{WINDOW_END_COLUMN, WINDOW_START_COLUMN, WindowCall},
};

/// The names of the columns that `*` has for a table.
pub(super) type Columns = Vec<String>;

/// The definition of a table in the catalog.
pub struct TableColumns {
    /// The columns that `*` has.
    pub visible: Vec<String>,
    /// The columns of the primary key, if there is one.
    pub primary_key: Vec<String>,
}

/// A part of the columns of a `FROM`.
#[derive(Clone)]
pub(super) enum Part {
    /// The columns of a table, but for `shared`. `columns` is `None` if they are not known.
    Table {
        name: Option<ObjectName>,
        columns: Option<Columns>,
        shared: Vec<String>,
        primary_key: Vec<String>,
    },
    /// A column by which tables are joined.
    Shared { name: String, value: Box<Expr>, is_in_wildcard: bool },
}

fn quote(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

/// Returns the column that a name means. As in all queries, an unquoted one also matches in another case.
fn find<'a>(columns: impl Iterator<Item = &'a String> + Clone, name: &Ident) -> Option<&'a String> {
    let wanted = normalized_name(name);
    let is_alike = |column: &&String| name.quote_style.is_none() && column.to_lowercase() == wanted;
    columns.clone().find(|column| **column == wanted).or_else(|| columns.into_iter().find(is_alike))
}

impl Part {
    fn columns(&self) -> Option<Columns> {
        match self {
            Self::Table { columns, shared, .. } => {
                Some(columns.as_ref()?.iter().filter(|column| !shared.contains(column)).cloned().collect())
            }
            Self::Shared { name, .. } => Some(vec![name.clone()]),
        }
    }

    /// Returns the value of the column `name`, if this part is known to have it.
    pub(super) fn value(&self, name: &Ident) -> Option<Expr> {
        let columns = self.columns()?;
        let column = find(columns.iter(), name)?;
        match self {
            Self::Table { name, .. } => qualified(name.as_ref()?, quote(column)),
            Self::Shared { value, .. } => Some(Expr::clone(value)),
        }
    }

    /// Returns whether an expression is this table's column.
    pub(super) fn is_named_by(&self, column: &String, expr: &Expr) -> bool {
        let (qualifier, name) = match expr {
            Expr::Identifier(name) => (None, name),
            Expr::CompoundIdentifier(parts) if let [table, name] = &parts[..] => {
                (Some(normalized_name(table)), name)
            }
            _ => return false,
        };
        let own = if let Self::Table { name: Some(own), .. } = self {
            own.0.last().and_then(|own| own.as_ident()).map(normalized_name)
        } else {
            None
        };
        find(std::iter::once(column), name).is_some() && (qualifier.is_none() || qualifier == own)
    }

    pub(super) fn item(&self) -> SelectItem {
        match self {
            Self::Shared { value, .. } if matches!(**value, Expr::CompoundIdentifier(_)) => {
                SelectItem::UnnamedExpr(Expr::clone(value))
            }
            Self::Shared { name, value, .. } => {
                SelectItem::ExprWithAlias { expr: Expr::clone(value), alias: quote(name) }
            }
            Self::Table { name, shared, .. } => {
                let shared: Vec<_> = shared.iter().map(|column| quote(column).into()).collect();
                let opt_exclude = (!shared.is_empty()).then_some(ExcludeSelectItem::Multiple(shared));
                let table = SelectItemQualifiedWildcardKind::ObjectName(
                    name.clone().unwrap_or(ObjectName(Vec::new())),
                );
                SelectItem::QualifiedWildcard(
                    table,
                    WildcardAdditionalOptions { opt_exclude, ..WildcardAdditionalOptions::default() },
                )
            }
        }
    }
}

fn qualified(table: &ObjectName, column: Ident) -> Option<Expr> {
    Some(Expr::CompoundIdentifier(vec![table.0.last()?.as_ident()?.clone(), column]))
}

fn all_columns(parts: &[Part]) -> Option<Columns> {
    Some(parts.iter().map(Part::columns).collect::<Option<Vec<_>>>()?.concat())
}

pub(super) fn shared<'a>(parts: &'a [Part], name: &Ident) -> Option<&'a Part> {
    parts.iter().find(|part| matches!(part, Part::Shared { .. }) && part.value(name).is_some())
}

/// Writes out the `*` of a `FROM` that has shared columns.
pub(super) fn wildcard(parts: &[Part], options: &WildcardAdditionalOptions) -> Result<Vec<SelectItem>> {
    let is_unnamed = |part: &Part| matches!(part, Part::Table { name: None, .. });
    if options.opt_replace.is_some() || parts.iter().any(is_unnamed) {
        return not_impl_err!("beside USING or NATURAL, * takes no REPLACE, and each subquery needs a name");
    }
    let mut parts = parts.to_vec();
    parts.retain(|part| !matches!(part, Part::Shared { is_in_wildcard: false, .. }));
    for name in left_out(options) {
        take_column(&mut parts, name)?;
    }
    Ok(parts
        .iter()
        .filter(|part| part.columns().is_none_or(|columns| !columns.is_empty()))
        .map(Part::item)
        .collect())
}

/// Removes a column from the parts of one side of a join, and returns its name and its value.
fn take_column(parts: &mut Vec<Part>, name: &Ident) -> Result<(String, Expr)> {
    let known = parts.iter().position(|part| part.value(name).is_some());
    // A column that no table is known to have is a hidden one, or in a table whose columns are not known.
    let at = known.or_else(|| parts.iter().position(|part| part.columns().is_none()));
    let at = at.or_else(|| parts.iter().position(|part| matches!(part, Part::Table { .. }))).unwrap_or(0);
    let column = parts[at].columns().and_then(|columns| find(columns.iter(), name).cloned());
    match &mut parts[at] {
        Part::Table { name: Some(table), columns, shared, .. }
            if let Some(value) = qualified(table, column.as_deref().map_or(name.clone(), quote)) =>
        {
            let is_visible = column.is_some() || columns.is_none();
            let column = column.unwrap_or_else(|| normalized_name(name));
            shared.extend(is_visible.then(|| column.clone()));
            Ok((column, value))
        }
        Part::Shared { name, value, .. } => {
            let taken = (name.clone(), Expr::clone(value));
            parts.remove(at);
            Ok(taken)
        }
        Part::Table { .. } => not_impl_err!("a subquery in a join with USING or NATURAL needs a name"),
    }
}

/// Replaces unqualified names in a clause, except in its subqueries.
pub(super) fn replace_names(clause: &mut impl VisitMut, value: &dyn Fn(&Ident) -> Option<Expr>) {
    struct Replacer<'a> {
        value: &'a dyn Fn(&Ident) -> Option<Expr>,
        depth: usize,
    }

    impl VisitorMut for Replacer<'_> {
        type Break = ();

        fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
            self.depth += 1;
            ControlFlow::Continue(())
        }

        fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
            self.depth -= 1;
            ControlFlow::Continue(())
        }

        fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
            if let (0, Expr::Identifier(name)) = (self.depth, &expr)
                && let Some(value) = (self.value)(name)
            {
                *expr = value;
            }
            ControlFlow::Continue(())
        }
    }

    let _ = clause.visit(&mut Replacer { value, depth: 0 });
}

/// Replaces the names of shared columns in a clause with their values.
pub(super) fn replace_shared(clause: &mut impl VisitMut, parts: &[Part]) {
    replace_names(clause, &|name| shared(parts, name)?.value(name));
}

/// Builds `SELECT * FROM table`.
pub(super) fn select_all(table: TableWithJoins) -> Box<Query> {
    let mut query = Parser::new(&Grammar::Postgres)
        .try_with_sql("SELECT *")
        .and_then(|mut parser| parser.parse_query())
        .expect("it is a query");
    if let SetExpr::Select(select) = &mut *query.body {
        select.from.push(table);
    }
    query
}

/// Makes a subquery of `(a JOIN b …) AS name`, whose columns are those of its `*`.
pub(super) fn enclose_named_join(table: &mut TableFactor) {
    if let TableFactor::NestedJoin { table_with_joins, alias: alias @ Some(_) } = table {
        let subquery = select_all(TableWithJoins::clone(table_with_joins));
        *table = TableFactor::Derived { lateral: false, subquery, alias: alias.take(), sample: None };
    }
}

/// The tables and the `WITH` queries that are in scope.
pub(super) struct Relations<'a> {
    table: &'a dyn Fn(&str) -> Option<TableColumns>,
    rules: Rules,
    /// The `WITH` queries of each enclosing query.
    named: Vec<Vec<(String, Option<Columns>)>>,
}

impl<'a> Relations<'a> {
    pub(super) fn new(table: &'a dyn Fn(&str) -> Option<TableColumns>, rules: Rules) -> Self {
        Self { table, rules, named: Vec::new() }
    }

    pub(super) fn enter(&mut self, query: &Query) {
        self.named.push(Vec::new());
        for named in query.with.iter().flat_map(|with| &with.cte_tables) {
            let columns = renamed(self.query_columns(&named.query), Some(&named.alias));
            self.named
                .last_mut()
                .expect("it was just pushed")
                .push((normalized_name(&named.alias.name), columns));
        }
    }

    pub(super) fn leave(&mut self) {
        self.named.pop();
    }

    fn query_columns(&mut self, query: &Query) -> Option<Columns> {
        self.enter(query);
        let mut body = &*query.body;
        while let SetExpr::SetOperation { left, .. } = body {
            body = left;
        }
        let columns = match body {
            SetExpr::Query(query) => self.query_columns(query),
            SetExpr::Values(values) => values
                .rows
                .first()
                .map(|row| (1..=row.content.len()).map(|at| format!("column{at}")).collect()),
            SetExpr::Select(select) => {
                let has_wildcard = select
                    .projection
                    .iter()
                    .any(|item| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)));
                let parts =
                    if has_wildcard { self.write_out_joins(&mut select.from.clone()).ok() } else { None };
                select
                    .projection
                    .iter()
                    .map(|item| item_columns(item, parts.as_deref()))
                    .collect::<Option<Vec<_>>>()
                    .map(|all| all.concat())
            }
            _ => None,
        };
        self.leave();
        columns.filter(|_| query.pipe_operators.is_empty())
    }

    fn named_columns(&self, name: &Ident) -> Option<Columns> {
        let name = normalized_name(name);
        let named = self.named.iter().flatten().rev().find(|(known, _)| *known == name);
        named.map_or_else(|| Some((self.table)(&name)?.visible), |(_, columns)| columns.clone())
    }

    fn parts(&mut self, table: &mut TableFactor) -> Result<Vec<Part>> {
        enclose_named_join(table);
        let window = WindowCall::from_table(table).ok().flatten();
        let primary_key = match table {
            TableFactor::Table { name, args: None, alias, .. }
                if alias.iter().all(|alias| alias.columns.is_empty()) =>
            {
                let name = name.0.last().and_then(|name| name.as_ident()).map(normalized_name);
                name.filter(|name| self.named.iter().flatten().all(|(named, _)| named != name))
                    .and_then(|name| (self.table)(&name))
            }
            _ => None,
        };
        let primary_key = primary_key.map(|table| table.primary_key).unwrap_or_default();
        let (own_name, columns, alias) = match table {
            TableFactor::NestedJoin { table_with_joins, .. } => return self.write_out(table_with_joins),
            TableFactor::Table { alias, .. } if let Some(window) = window => {
                let bounds = [WINDOW_START_COLUMN, WINDOW_END_COLUMN].map(str::to_owned);
                let columns =
                    self.named_columns(&window.table).map(|columns| [columns, bounds.into()].concat());
                (Some(window.table.into()), columns, alias)
            }
            TableFactor::Table { name, alias, args: None, .. } => {
                let columns = match &name.0[..] {
                    [.., schema, _]
                        if schema.as_ident().is_some_and(|schema| normalized_name(schema) != "public") =>
                    {
                        None
                    }
                    parts => parts.last().and_then(|name| self.named_columns(name.as_ident()?)),
                };
                (Some(name.clone()), columns, alias)
            }
            TableFactor::Derived { subquery, alias, .. } => (None, self.query_columns(subquery), alias),
            TableFactor::Table { alias, .. }
            | TableFactor::Function { alias, .. }
            | TableFactor::UNNEST { alias, .. } => (None, None, alias),
            _ => (None, None, &mut None),
        };
        let name = alias.as_ref().map(|alias| alias.name.clone().into()).or(own_name);
        Ok(vec![Part::Table {
            name,
            columns: renamed(columns, alias.as_ref()),
            shared: Vec::new(),
            primary_key,
        }])
    }

    /// Replaces each `USING` and `NATURAL` with `ON`, and returns the columns of the `FROM`.
    pub(super) fn write_out_joins(&mut self, from: &mut [TableWithJoins]) -> Result<Vec<Part>> {
        Ok(from.iter_mut().map(|tables| self.write_out(tables)).collect::<Result<Vec<_>>>()?.concat())
    }

    fn write_out(&mut self, tables: &mut TableWithJoins) -> Result<Vec<Part>> {
        use JoinOperator as J;
        let mut left = self.parts(&mut tables.relation)?;
        for join in &mut tables.joins {
            let (mut right, operator) = (self.parts(&mut join.relation)?, join.join_operator.clone());
            let Some(constraint) = join_constraint(&mut join.join_operator) else {
                left.append(&mut right);
                continue;
            };
            let names: Vec<_> = match constraint {
                JoinConstraint::Using(names) => {
                    names.iter().filter_map(|name| name.0.last()?.as_ident().cloned()).collect()
                }
                JoinConstraint::Natural => {
                    let Some((left, right)) = all_columns(&left).zip(all_columns(&right)) else {
                        return not_impl_err!(
                            "the columns of this NATURAL JOIN are not known in advance; write USING (…)"
                        );
                    };
                    *constraint = JoinConstraint::On(Expr::value(Value::Boolean(true)));
                    left.iter().filter(|column| right.contains(column)).map(|column| quote(column)).collect()
                }
                JoinConstraint::On(condition) => {
                    replace_shared(condition, &[&left[..], &right].concat());
                    Vec::new()
                }
                JoinConstraint::None => Vec::new(),
            };
            let (mut shared, mut equalities) = (Vec::new(), Vec::new());
            for name in &names {
                let former_left = left.clone();
                let ((name, left_value), (_, right_value)) =
                    (take_column(&mut left, name)?, take_column(&mut right, name)?);
                let (first, second) = (Box::new(left_value.clone()), Box::new(right_value.clone()));
                equalities.push(Expr::BinaryOp { left: first, op: BinaryOperator::Eq, right: second });
                let value = Box::new(match operator {
                    J::Right(_) | J::RightOuter(_) | J::RightSemi(_) | J::RightAnti(_) => right_value,
                    J::FullOuter(_) => call("coalesce", vec![left_value, right_value]),
                    _ => left_value,
                });
                // The `*` of an earlier release's view has the column at its place in the left table.
                let is_in_place = self.rules != Rules::Postgres
                    && !matches!(operator, J::Right(_) | J::RightOuter(_) | J::FullOuter(_));
                if is_in_place {
                    left = former_left;
                }
                shared.push(Part::Shared { name, value, is_in_wildcard: !is_in_place });
            }
            let and = |left, right| Expr::BinaryOp {
                left: Box::new(left),
                op: BinaryOperator::And,
                right: Box::new(right),
            };
            if let Some(condition) = equalities.into_iter().reduce(and) {
                *constraint = JoinConstraint::On(condition);
            }
            left = match operator {
                J::Semi(_) | J::LeftSemi(_) | J::Anti(_) | J::LeftAnti(_) => [shared, left].concat(),
                J::RightSemi(_) | J::RightAnti(_) => [shared, right].concat(),
                _ => [shared, left, right].concat(),
            };
        }
        Ok(left)
    }
}

fn renamed(columns: Option<Columns>, alias: Option<&TableAlias>) -> Option<Columns> {
    let names: Columns =
        alias.iter().flat_map(|alias| &alias.columns).map(|column| normalized_name(&column.name)).collect();
    if names.is_empty() { columns } else { Some(names) }
}

/// Returns the names of an item's columns. An expression without a name has an empty one.
pub(super) fn item_columns(item: &SelectItem, parts: Option<&[Part]>) -> Option<Columns> {
    let (mut parts, options) = match item {
        SelectItem::ExprWithAlias { alias, .. } => return Some(vec![normalized_name(alias)]),
        SelectItem::UnnamedExpr(expr) => {
            return Some(vec![column_name(expr).map(normalized_name).unwrap_or_default()]);
        }
        SelectItem::Wildcard(options) => (parts?.to_vec(), options),
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), options) => {
            let last = |name: &ObjectName| name.0.last()?.as_ident().map(normalized_name);
            let columns = parts?.iter().find_map(|part| match part {
                Part::Table { name: Some(name), columns, .. } if last(name) == last(table) => columns.clone(),
                _ => None,
            });
            (
                vec![Part::Table {
                    name: Some(table.clone()),
                    columns,
                    shared: Vec::new(),
                    primary_key: Vec::new(),
                }],
                options,
            )
        }
        _ => return None,
    };
    for name in left_out(options) {
        take_column(&mut parts, name).ok()?;
    }
    all_columns(&parts)
}

/// Returns the columns of `EXCLUDE` and `EXCEPT`.
fn left_out(options: &WildcardAdditionalOptions) -> impl Iterator<Item = &Ident> {
    let excluded = match &options.opt_exclude {
        Some(ExcludeSelectItem::Single(one)) => std::slice::from_ref(one),
        Some(ExcludeSelectItem::Multiple(all)) => all,
        None => &[],
    };
    let excepted = options
        .opt_except
        .iter()
        .flat_map(|except| std::iter::once(&except.first_element).chain(&except.additional_elements));
    excluded.iter().filter_map(|name| name.0.last()?.as_ident()).chain(excepted)
}

/// Returns the name of a column, or of a cast of one, which is also that of its result.
pub(super) fn column_name(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(parts) => parts.last(),
        Expr::Cast { expr, .. } | Expr::Nested(expr) => column_name(expr),
        _ => None,
    }
}
