//! Lets a name without quotes find a column whose name has capitals.
//!
//! Contract: SQL folds such a name to lower case, and a statement that can be planned so keeps its meaning. Only a name that then finds nothing
//! takes the spelling of the one column that differs from it in case alone.

use std::ops::ControlFlow;

use datafusion::{
    common::{Column, SchemaError},
    error::{DataFusionError, Result},
    execution::SessionState,
    logical_expr::LogicalPlan,
    sql::{
        parser::Statement,
        sqlparser::ast::{
            AccessExpr, AssignmentTarget, ExcludeSelectItem, Expr, Ident, JoinConstraint, ObjectName,
            ObjectNamePart, Select, SelectItem, Statement as Ansi, VisitorMut,
        },
    },
};

use crate::{join_constraint, spelled, visit};

/// Plans a statement.
///
/// # Errors
/// If it is wrong.
pub async fn plan(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    loop {
        match state.statement_to_plan(statement.clone()).await {
            // Each round quotes a name, so they come to an end.
            Err(error) if respell(&mut statement, &error) => {}
            planned => return planned,
        }
    }
}

/// Quotes the names that the error is about. False if that would not help.
fn respell(statement: &mut Statement, error: &DataFusionError) -> bool {
    let mut change = |rule: &dyn Fn(Option<&Ident>, &Ident) -> Option<String>| {
        let mut respelling = Respelling { rule, has_changed: false };
        let _ = visit(statement, &mut respelling);
        respelling.has_changed
    };
    match error.find_root() {
        DataFusionError::SchemaError(error, _) => {
            let SchemaError::FieldNotFound { field, valid_fields } = &**error else { return false };
            let table = field.relation.as_ref().map(|relation| relation.table());
            // What looks like a table may be a column with nested fields.
            [(table, Some(&*field.name)), (None, table)].into_iter().any(|(table, name)| {
                let Some(name) = name else { return false };
                let spellings = spellings(valid_fields, table, name);
                let is_meant = |before: Option<&Ident>, ident: &Ident| {
                    spelled(ident) == name.to_lowercase() && (table.is_none() || before.map(spelled).as_deref() == table)
                };
                // Those that are written as the column first: others may mean another table's column.
                change(&|before, ident| {
                    (is_meant(before, ident) && spellings.contains(&&*ident.value)).then(|| ident.value.clone())
                }) || matches!(spellings[..], [only] if change(&|before, ident| is_meant(before, ident).then(|| only.to_owned())))
            })
        }
        other => missing_struct_field(other).is_some_and(|name| {
            change(&|before, ident| {
                (before.is_some() && ident.value != name && spelled(ident) == name)
                    .then(|| ident.value.clone())
            })
        }),
    }
}

/// The nested field that DataFusion could not find, if that is the error. DataFusion names the field only in its message.
fn missing_struct_field(error: &DataFusionError) -> Option<String> {
    Some(error.message().strip_prefix("Field ")?.strip_suffix(" not found in struct")?.to_owned())
}

fn spellings<'a>(columns: &'a [Column], table: Option<&str>, name: &str) -> Vec<&'a str> {
    let lower = name.to_lowercase();
    let of_table = columns
        .iter()
        .filter(|column| table.is_none() || column.relation.as_ref().map(|own| own.table()) == table);
    let mut found: Vec<_> = of_table
        .map(|column| &*column.name)
        .filter(|other| *other != name && other.to_lowercase() == lower)
        .collect();
    found.sort_unstable();
    found.dedup();
    found
}

/// Visits the names of columns. `rule` gets each one that has no quotes, after the name before its dot.
struct Respelling<'a> {
    rule: &'a dyn Fn(Option<&Ident>, &Ident) -> Option<String>,
    has_changed: bool,
}

impl Respelling<'_> {
    fn name(&mut self, before: Option<&Ident>, ident: &mut Ident) {
        if let Some(spelling) = ident.quote_style.is_none().then(|| (self.rule)(before, ident)).flatten() {
            (ident.value, ident.quote_style, self.has_changed) = (spelling, Some('"'), true);
        }
    }

    fn names<'n>(&mut self, names: impl IntoIterator<Item = &'n mut ObjectName>) {
        for name in names {
            if let Some(ObjectNamePart::Identifier(ident)) = name.0.last_mut() {
                self.name(None, ident);
            }
        }
    }
}

impl VisitorMut for Respelling<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Identifier(ident) => self.name(None, ident),
            Expr::CompoundIdentifier(parts) => {
                for at in 0..parts.len() {
                    let (before, rest) = parts.split_at_mut(at);
                    self.name(before.last(), &mut rest[0]);
                }
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                let mut before =
                    if let Expr::Identifier(root) = &**root { root.clone() } else { Ident::new("") };
                for access in access_chain {
                    if let AccessExpr::Dot(Expr::Identifier(ident)) = access {
                        self.name(Some(&before), ident);
                        before = ident.clone();
                    }
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        for item in &mut select.projection {
            match item {
                SelectItem::ExprWithAlias { alias, .. } => self.name(None, alias),
                SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options) => {
                    match &mut options.opt_exclude {
                        Some(ExcludeSelectItem::Single(one)) => self.names([one]),
                        Some(ExcludeSelectItem::Multiple(all)) => self.names(all),
                        None => {}
                    }
                }
                _ => {}
            }
        }
        for join in select.from.iter_mut().flat_map(|from| &mut from.joins) {
            if let Some(JoinConstraint::Using(names)) = join_constraint(&mut join.join_operator) {
                self.names(names);
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_statement(&mut self, statement: &mut Ansi) -> ControlFlow<()> {
        match statement {
            Ansi::Insert(insert) => self.names(&mut insert.columns),
            Ansi::Update(update) => {
                for assignment in &mut update.assignments {
                    if let AssignmentTarget::ColumnName(name) = &mut assignment.target {
                        self.names([name]);
                    }
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
