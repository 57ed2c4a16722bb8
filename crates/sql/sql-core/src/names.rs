//! Resolves unquoted identifiers to columns whose names contain upper-case letters.
//!
//! Contract: SQL folds an unquoted identifier to lower case, and a statement that can be planned that way keeps its meaning. Only an
//! identifier that then matches no column is changed, to the name of the one column that differs from it in case alone. Likewise,
//! `distinct` changes only a statement that DataFusion can't run as it is.

mod distinct;

use std::ops::ControlFlow;

use datafusion::{
    common::{Column, SchemaError},
    error::{DataFusionError, Result},
    execution::SessionState,
    logical_expr::LogicalPlan,
    sql::{
        parser::Statement,
        sqlparser::ast::{
            AccessExpr, AssignmentTarget, ExcludeSelectItem, Expr, Ident, ObjectName, ObjectNamePart, Select,
            SelectItem, Statement as Ansi, VisitorMut,
        },
    },
};

pub(crate) use self::distinct::named_cast_udf;
use crate::{legacy::Rules, normalized_name, visit};

/// Plans a statement. It retries with corrected case if an unquoted identifier matches no column, and with distinct names for expressions
/// that DataFusion names alike.
pub(crate) async fn plan_with_distinct_names(
    state: &SessionState,
    statement: &mut Statement,
) -> Result<LogicalPlan> {
    let planned = plan_correcting_case(state, statement).await;
    // The names of a view's keys are part of its records, so the view of an earlier release keeps them.
    let is_usable = planned.as_ref().is_ok_and(|plan| {
        Rules::of(state.config_options()) == Rules::LabelledZones || !distinct::has_keys_named_alike(plan)
    });
    if is_usable || !distinct::make_names_distinct(statement) {
        return planned;
    }
    plan_correcting_case(state, statement).await.or(planned)
}

async fn plan_correcting_case(state: &SessionState, statement: &mut Statement) -> Result<LogicalPlan> {
    loop {
        match state.statement_to_plan(statement.clone()).await {
            // Each iteration quotes an identifier or names a result, so the loop terminates.
            Err(error) if fix_identifier_case(statement, &error) || name_call(statement, &error) => {}
            planned => return planned,
        }
    }
}

/// Gives the name of its function to a result without a name, if the statement refers to it so, as in `ORDER BY count`.
fn name_call(statement: &mut Statement, error: &DataFusionError) -> bool {
    struct Namer<'a>(&'a str);

    impl VisitorMut for Namer<'_> {
        type Break = ();

        fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
            for item in &mut select.projection {
                if let SelectItem::UnnamedExpr(expr) = item
                    && let Expr::Function(call) =
                        if let Expr::Cast { expr, .. } = expr { &**expr } else { &*expr }
                    && call.name.to_string() == self.0
                {
                    *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::new(self.0) };
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        }
    }

    let DataFusionError::SchemaError(error, _) = error.find_root() else { return false };
    matches!(&**error, SchemaError::FieldNotFound { field, .. } if visit(statement, &mut Namer(&field.name)).is_break())
}

/// Quotes the identifiers that the error is about, in the case of their column. Returns false if that would not help.
fn fix_identifier_case(statement: &mut Statement, error: &DataFusionError) -> bool {
    let mut change = |rule: &dyn Fn(Option<&Ident>, &Ident) -> Option<String>| {
        let mut fixer = CaseFixer { rule, has_changed: false };
        let _ = visit(statement, &mut fixer);
        fixer.has_changed
    };
    match error.find_root() {
        DataFusionError::SchemaError(error, _) => {
            let SchemaError::FieldNotFound { field, valid_fields } = &**error else { return false };
            let table = field.relation.as_ref().map(|relation| relation.table());
            // The qualifier may be a struct column rather than a table, so also try it as a column name.
            [(table, Some(&*field.name)), (None, table)].into_iter().any(|(table, name)| {
                let Some(name) = name else { return false };
                let spellings = case_variants(valid_fields, table, name);
                let is_match = |qualifier: Option<&Ident>, ident: &Ident| {
                    normalized_name(ident) == name.to_lowercase() && (table.is_none() || qualifier.map(normalized_name).as_deref() == table)
                };
                // First fix the identifiers that are written exactly like the column. The others may refer to a column of another table.
                change(&|qualifier, ident| {
                    (is_match(qualifier, ident) && spellings.contains(&&*ident.value)).then(|| ident.value.clone())
                }) || matches!(spellings[..], [only] if change(&|qualifier, ident| is_match(qualifier, ident).then(|| only.to_owned())))
            })
        }
        other => missing_struct_field(other).is_some_and(|name| {
            change(&|qualifier, ident| {
                (qualifier.is_some() && ident.value != name && normalized_name(ident) == name)
                    .then(|| ident.value.clone())
            })
        }),
    }
}

/// The nested field that DataFusion could not find, if that is the error. DataFusion names the field only in its message.
fn missing_struct_field(error: &DataFusionError) -> Option<String> {
    Some(error.message().strip_prefix("Field ")?.strip_suffix(" not found in struct")?.to_owned())
}

fn case_variants<'a>(columns: &'a [Column], table: Option<&str>, name: &str) -> Vec<&'a str> {
    let lower = name.to_lowercase();
    let of_table = columns.iter().filter(|column| {
        table.is_none() || column.relation.as_ref().map(|relation| relation.table()) == table
    });
    let mut found: Vec<_> = of_table
        .map(|column| &*column.name)
        .filter(|other| *other != name && other.to_lowercase() == lower)
        .collect();
    found.sort_unstable();
    found.dedup();
    found
}

/// Visits the column identifiers of a statement, and quotes those for which `rule` returns a name. `rule` receives the qualifier before the
/// dot, if any, and the unquoted identifier.
struct CaseFixer<'a> {
    rule: &'a dyn Fn(Option<&Ident>, &Ident) -> Option<String>,
    has_changed: bool,
}

impl CaseFixer<'_> {
    fn name(&mut self, qualifier: Option<&Ident>, ident: &mut Ident) {
        if let Some(spelling) = ident.quote_style.is_none().then(|| (self.rule)(qualifier, ident)).flatten() {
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

impl VisitorMut for CaseFixer<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Identifier(ident) => self.name(None, ident),
            Expr::CompoundIdentifier(parts) => {
                for at in 0..parts.len() {
                    let (qualifier, rest) = parts.split_at_mut(at);
                    self.name(qualifier.last(), &mut rest[0]);
                }
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                let mut qualifier =
                    if let Expr::Identifier(root) = &**root { root.clone() } else { Ident::new("") };
                for access in access_chain {
                    if let AccessExpr::Dot(Expr::Identifier(ident)) = access {
                        self.name(Some(&qualifier), ident);
                        qualifier = ident.clone();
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
