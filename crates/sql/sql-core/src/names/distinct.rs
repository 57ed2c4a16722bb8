//! Gives distinct names to the expressions of a query.
//!
//! DataFusion refuses two results, keys or aggregates with the same name, and it names a cast after its operand. So it refuses
//! `SELECT t, t::date` and `sum(n), sum(n::double)`, as well as `SELECT n, n`.

use std::{
    collections::{HashMap, HashSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    mem::replace,
    ops::ControlFlow,
};

use datafusion::{
    arrow::datatypes::{DataType, FieldRef},
    common::tree_node::TreeNodeRecursion,
    error::Result,
    logical_expr::{
        self, ColumnarValue, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
        Signature, Volatility,
    },
    sql::{
        parser::Statement,
        sqlparser::ast::{
            CastKind, ExcludeSelectItem, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
            ObjectName, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, Value, VisitMut,
            VisitorMut, WildcardAdditionalOptions, visit_expressions_mut,
        },
    },
};

use crate::{normalized_name, operators::call, visit};

const NAMED_CAST: &str = "__named_cast";

/// Names each cast of a column after its type too, and appends `_1`, `_2`, … to the repeated names of results. Returns whether it changed
/// the statement.
pub(super) fn make_names_distinct(statement: &mut Statement) -> bool {
    let before = statement.clone();
    let _ = visit(statement, &mut Renamer);
    *statement != before
}

/// Returns whether a `GROUP BY` has keys with the same name, such as `t` and `t::date`. DataFusion plans them, but its optimizer fails.
pub(super) fn has_keys_named_alike(plan: &LogicalPlan) -> bool {
    let search = plan.apply_with_subqueries(|node| {
        let LogicalPlan::Aggregate(aggregate) = node else { return Ok(TreeNodeRecursion::Continue) };
        let mut keys = HashMap::new();
        let is_ambiguous = |key| {
            keys.insert(logical_expr::Expr::schema_name(key).to_string(), key)
                .is_some_and(|other| other != key)
        };
        Ok(if aggregate.group_expr.iter().any(is_ambiguous) {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    });
    matches!(search, Ok(TreeNodeRecursion::Stop))
}

struct Renamer;

impl VisitorMut for Renamer {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        name_casts(&mut query.order_by);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        // The casts in `WHERE` and `ON` need no name, and stay visible to the optimizer.
        name_casts(&mut select.distinct);
        name_casts(&mut select.projection);
        name_casts(&mut select.group_by);
        name_casts(&mut select.having);
        name_casts(&mut select.named_window);
        name_casts(&mut select.qualify);
        number_repeated_results(&mut select.projection);
        ControlFlow::Continue(())
    }
}

/// Wraps what DataFusion leaves out of a name: casts, parentheses and the text of subqueries.
fn name_casts(clause: &mut impl VisitMut) {
    let _ = visit_expressions_mut(clause, |expr| {
        // The operand of `ALL` must stay a subquery.
        if let Expr::AllOp { right, .. } | Expr::AnyOp { right, .. } = expr
            && let Expr::Function(named) = &mut **right
            && named.name.to_string() == NAMED_CAST
            && let FunctionArguments::List(list) = &mut named.args
            && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(query @ Expr::Subquery(_))), ..] =
                &mut list.args[..]
        {
            let query = replace(query, Expr::value(Value::Null));
            **right = query;
        }
        let labels = match &*expr {
            Expr::Cast { kind: CastKind::TryCast | CastKind::SafeCast, data_type, .. } => {
                ["TRY_CAST".to_owned(), data_type.to_string()]
            }
            Expr::Cast { data_type, .. } => ["CAST".to_owned(), data_type.to_string()],
            Expr::Nested(inner) if matches!(**inner, Expr::BinaryOp { .. }) => {
                [String::new(), "operand".to_owned()]
            }
            Expr::Exists { subquery, .. } | Expr::InSubquery { subquery, .. } | Expr::Subquery(subquery) => {
                let mut hasher = DefaultHasher::new();
                subquery.hash(&mut hasher);
                ["SUBQUERY".to_owned(), format!("{:x}", hasher.finish() >> 32)]
            }
            _ => return ControlFlow::<()>::Continue(()),
        };
        let (named, labels) = (
            replace(expr, Expr::value(Value::Null)),
            labels.map(|label| Expr::value(Value::SingleQuotedString(label))),
        );
        *expr = call(NAMED_CAST, std::iter::once(named).chain(labels).collect());
        ControlFlow::Continue(())
    });
}

fn number_repeated_results(items: &mut [SelectItem]) {
    // A wildcard over a topic leaves out the hidden columns, whose names begin with an underscore.
    let has_all = |options: &WildcardAdditionalOptions| {
        let is_hidden = |name: &ObjectName| name.to_string().starts_with('_');
        options.opt_except.is_none() && options.opt_exclude.as_ref().is_none_or(|left_out| matches!(left_out, ExcludeSelectItem::Multiple(names) if names.iter().all(is_hidden)))
    };
    // The tables whose columns a wildcard selects. `None` stands for all tables.
    let wildcards = items.iter().filter_map(|item| match item {
        SelectItem::Wildcard(options) if has_all(options) => Some(None),
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), options)
            if has_all(options) =>
        {
            Some(Some(normalized_name(table.0.last()?.as_ident()?)))
        }
        _ => None,
    });
    let wildcards: Vec<_> = wildcards.collect();
    let is_in_wildcard = |expr: &Expr| match expr {
        _ if expr_name(expr).starts_with('_') => false,
        Expr::Identifier(_) => wildcards.contains(&None),
        Expr::CompoundIdentifier(parts) if let [table, _] = &parts[..] => {
            wildcards.contains(&None) || wildcards.contains(&Some(normalized_name(table)))
        }
        _ => false,
    };
    let mut taken: HashSet<_> = items.iter().filter_map(result_name).collect();
    let mut seen = HashSet::new();
    for item in items {
        let Some(name) = result_name(item) else { continue };
        let is_repeated = !seen.insert(name.clone())
            || matches!(item, SelectItem::UnnamedExpr(expr) if is_in_wildcard(expr));
        if is_repeated && let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
            let mut numbered = (1..=taken.len() + 1).map(|number| format!("{name}_{number}"));
            let alias =
                numbered.find(|name| taken.insert(name.clone())).expect("there are more numbers than names");
            *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::with_quote('"', alias) };
        }
    }
}

pub(super) fn result_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(normalized_name(alias)),
        SelectItem::UnnamedExpr(expr) => Some(expr_name(expr)),
        _ => None,
    }
}

/// Returns a name that is equal for the expressions that DataFusion names alike.
fn expr_name(expr: &Expr) -> String {
    match expr {
        Expr::Identifier(name) => normalized_name(name),
        Expr::CompoundIdentifier(parts) => parts.last().map(normalized_name).unwrap_or_default(),
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => expr_name(inner),
        Expr::Subquery(query)
            if let Some([only]) = query.body.as_select().map(|select| &select.projection[..]) =>
        {
            result_name(only).unwrap_or_default()
        }
        Expr::TypedString(literal) => literal.value.to_string().to_lowercase(),
        other => other.to_string().to_lowercase(),
    }
}

/// Creates the function that returns its first argument, a cast, under the name that the other two describe.
pub(crate) fn named_cast_udf() -> ScalarUDF {
    NamedCast(Signature::any(3, Volatility::Immutable)).into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct NamedCast(Signature);

impl ScalarUDFImpl for NamedCast {
    fn name(&self) -> &str {
        NAMED_CAST
    }

    fn schema_name(&self, args: &[logical_expr::Expr]) -> Result<String> {
        let label = |index: usize| {
            args.get(index).and_then(|label| label.as_literal()?.try_as_str()?).unwrap_or_default()
        };
        let operand = args.first().map(|cast| cast.schema_name().to_string()).unwrap_or_default();
        Ok(format!("{}({operand} AS {})", label(1), label(2)))
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        Ok(given[0].clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(FieldRef::clone(&args.arg_fields[0]))
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(call.args.swap_remove(0))
    }
}
