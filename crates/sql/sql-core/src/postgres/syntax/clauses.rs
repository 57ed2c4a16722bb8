//! Rewrites the clauses of queries, and the functions in `FROM`.

use std::ops::ControlFlow;

use datafusion::{
    common::{not_impl_err, plan_err},
    error::Result,
    sql::sqlparser::ast::{
        BinaryOperator, DataType, ExactNumberInfo, Expr, FunctionArg, FunctionArgExpr, GroupByExpr, Ident,
        Interval, LimitClause, NamedWindowDefinition, NamedWindowExpr, Query, Select, SelectItem, SetExpr,
        TableAlias, TableAliasColumnDef, TableFactor, TableFunctionArgs, TypedString, Value, VisitMut,
        WindowSpec, WindowType, visit_expressions, visit_expressions_mut,
    },
};

use super::{
    rows,
    template::{self, call_of, take},
};
use crate::{normalized_name, operators::call};

/// The functions that return rows, although DataFusion's return a list.
const SERIES: &str = "generate_series";
/// The functions that PostgreSQL takes in `FROM` as tables of one row.
const SINGLE_ROW_FUNCTIONS: [&str; 3] = ["string_to_array", "regexp_split_to_array", "now"];

pub(super) fn query(query: &mut Query) -> Result<()> {
    if !query.locks.is_empty() {
        return not_impl_err!("rows can't be locked: leave out FOR UPDATE and FOR SHARE");
    }
    if query.for_clause.is_some() || query.settings.is_some() || query.format_clause.is_some() {
        return not_impl_err!("FOR, SETTINGS and FORMAT are not supported");
    }
    if let Some(fetch) = query.fetch.take() {
        let clause = query.limit_clause.get_or_insert(LimitClause::LimitOffset {
            limit: None,
            offset: None,
            limit_by: Vec::new(),
        });
        match clause {
            _ if fetch.with_ties || fetch.percent => {
                return not_impl_err!("FETCH takes no WITH TIES and no PERCENT; filter by rank()");
            }
            LimitClause::LimitOffset { limit: limit @ None, .. } => {
                *limit = Some(fetch.quantity.unwrap_or(template::expr("1", &[])))
            }
            _ => return plan_err!("a query has LIMIT or FETCH, and not both"),
        }
    }
    for table in query.with.iter_mut().filter(|with| with.recursive).flat_map(|with| &mut with.cte_tables) {
        // DataFusion would drop these clauses. With them, the query is not recursive.
        let Query { with, order_by, limit_clause, fetch, .. } = &*table.query;
        if with.is_some() || order_by.is_some() || limit_clause.is_some() || fetch.is_some() {
            let inner = std::mem::replace(&mut table.query, template::query("SELECT 1", &[]));
            *table.query.body = SetExpr::Query(inner);
        }
        if let SetExpr::SetOperation { left, right, .. } = &mut *table.query.body {
            results(left).into_iter().for_each(widen_first_value);
            // This tells the user's casts from those that DataFusion adds.
            for value in results(right).into_iter().filter(|value| matches!(value, Expr::Cast { .. })) {
                *value = template::expr("coalesce(_0, NULL)", &[take(value)]);
            }
        }
    }
    match &*query.body {
        SetExpr::Select(select) => resolve_windows(&mut query.order_by, &select.named_window),
        _ => Ok(()),
    }
}

fn results(body: &mut SetExpr) -> Vec<&mut Expr> {
    let value = |item| match item {
        &mut (SelectItem::UnnamedExpr(ref mut expr) | SelectItem::ExprWithAlias { ref mut expr, .. }) => {
            Some(expr)
        }
        _ => None,
    };
    match body {
        SetExpr::Select(select) => select.projection.iter_mut().filter_map(value).collect(),
        SetExpr::Values(values) => values.rows.iter_mut().flat_map(|row| &mut row.content).collect(),
        SetExpr::Query(query) => results(&mut query.body),
        _ => Vec::new(),
    }
}

/// Leaves room for the digits of later rounds in a decimal of a recursion's first term, whose type they get.
fn widen_first_value(value: &mut Expr) {
    match value {
        Expr::UnaryOp { expr, .. } | Expr::Nested(expr) => widen_first_value(expr),
        Expr::Value(literal) if matches!(&literal.value, Value::Number(text, _) if text.contains('.')) => {
            *value = template::expr("CAST(_0 AS NUMERIC(38, 18))", &[take(value)]);
        }
        Expr::Cast {
            data_type:
                DataType::Numeric(digits @ ExactNumberInfo::None)
                | DataType::Decimal(digits @ ExactNumberInfo::None),
            ..
        } => {
            *digits = ExactNumberInfo::PrecisionAndScale(38, 18);
        }
        _ => {}
    }
}

pub(super) fn select(select: &mut Select) -> Result<()> {
    let (GroupByExpr::All(modifiers) | GroupByExpr::Expressions(_, modifiers)) = &select.group_by;
    if !modifiers.is_empty() {
        return not_impl_err!("GROUP BY takes no modifier; write ROLLUP (…) or CUBE (…)");
    }
    if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
        let fields = |key| match key {
            Expr::Tuple(fields) if !fields.is_empty() => fields,
            other => vec![other],
        };
        *keys = std::mem::take(keys).into_iter().flat_map(fields).collect();
        keys.iter_mut().try_for_each(|key| write_out_positions(key, &select.projection))?;
    }
    resolve_windows(&mut select.projection, &select.named_window)?;
    resolve_windows(&mut select.qualify, &select.named_window)?;
    select.selection.iter_mut().for_each(simplify_conditions);
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr) = item
            && let Some(alias) = implied_name(expr)
        {
            *item = SelectItem::ExprWithAlias { expr: take(expr), alias };
        }
        if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
            expand_series(expr);
        }
    }
    Ok(())
}

/// Replaces the positions in grouping sets, which DataFusion would take for constants.
fn write_out_positions(key: &mut Expr, results: &[SelectItem]) -> Result<()> {
    let (Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets)) = key else { return Ok(()) };
    let written = results.iter().map_while(|result| match result {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    });
    for key in sets.iter_mut().flatten() {
        if let Expr::Value(literal) = key
            && let Value::Number(position, _) = &literal.value
        {
            let at = position.parse::<usize>().ok().and_then(|position| position.checked_sub(1));
            let Some(result) = at.and_then(|at| written.clone().nth(at)) else {
                return plan_err!("GROUP BY {position} is not a result before any *; name the column");
            };
            *key = Expr::Nested(Box::new(result.clone()));
        }
    }
    Ok(())
}

/// Returns the name of a subquery, or of a cast or a `CASE` that ends in a column, by which `ORDER BY` and outer queries refer to it.
fn implied_name(expr: &Expr) -> Option<Ident> {
    let mut operand = expr;
    while let Expr::Cast { expr, .. } | Expr::Nested(expr) | Expr::Case { else_result: Some(expr), .. } =
        operand
    {
        operand = expr;
    }
    match operand {
        Expr::Subquery(query) => match &query.body.as_select()?.projection[..] {
            [SelectItem::ExprWithAlias { alias, .. }] => Some(alias.clone()),
            [SelectItem::UnnamedExpr(Expr::Identifier(name))] => Some(name.clone()),
            [SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts))] => parts.last().cloned(),
            [SelectItem::UnnamedExpr(Expr::Function(call))] => call.name.0.last()?.as_ident().cloned(),
            _ => None,
        },
        _ if call_of(expr).is_some_and(|(name, _)| name == SERIES) => Some(Ident::new(SERIES)),
        _ if !matches!(expr, Expr::Cast { .. } | Expr::Case { .. }) => None,
        Expr::Identifier(name) => Some(name.clone()),
        Expr::CompoundIdentifier(parts) => parts.last().cloned(),
        _ => None,
    }
}

/// Returns the function that gives as a list what this one gives as rows.
fn list_function(name: &str) -> Option<&'static str> {
    match name {
        "json_array_elements" | "jsonb_array_elements" => Some("__json_items"),
        "json_array_elements_text" | "jsonb_array_elements_text" => Some("__json_item_texts"),
        "regexp_split_to_table" => Some("regexp_split_to_array"),
        "string_to_table" => Some("string_to_array"),
        _ => None,
    }
}

/// Makes rows of each series in a result, except one that is the argument of a function, where it is a list.
fn expand_series(expr: &mut Expr) {
    match expr {
        Expr::Cast { expr, .. } | Expr::Nested(expr) | Expr::UnaryOp { expr, .. } => expand_series(expr),
        Expr::BinaryOp { left, right, .. } => {
            [left, right].into_iter().for_each(|operand| expand_series(operand))
        }
        _ => {
            let list = match call_of(expr) {
                Some((name, _)) if name == SERIES => take(expr),
                Some((name, arguments)) if let Some(list) = list_function(&name) => {
                    call(list, arguments.into_iter().cloned().collect())
                }
                _ => return,
            };
            *expr = call("unnest", vec![list]);
        }
    }
}

/// Rewrites the conditions of a `WHERE` for which NULL need not be told from false.
fn simplify_conditions(condition: &mut Expr) {
    match condition {
        Expr::Nested(inner) => simplify_conditions(inner),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            [left, right].into_iter().for_each(|operand| simplify_conditions(operand))
        }
        _ => rows::rewrite_condition(condition),
    }
}

/// Writes out the named windows that a clause uses. DataFusion would ignore the name in `OVER (w ORDER BY x)`.
fn resolve_windows(clause: &mut impl VisitMut, windows: &[NamedWindowDefinition]) -> Result<()> {
    if windows.is_empty() {
        return Ok(());
    }
    let _ = visit_expressions_mut(clause, |expr| {
        if let Expr::Function(function) = expr
            && let Some(window) = &mut function.over
            && let Some(resolved) = resolve_window(window, windows)
        {
            *window = WindowType::WindowSpec(resolved);
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(())
}

/// A window can refer only to those before it.
fn resolve_window(window: &WindowType, windows: &[NamedWindowDefinition]) -> Option<WindowSpec> {
    let (name, own) = match window {
        WindowType::NamedWindow(name) => (name, None),
        WindowType::WindowSpec(own) if let Some(name) = &own.window_name => (name, Some(own)),
        WindowType::WindowSpec(own) => return Some(own.clone()),
    };
    let at = windows
        .iter()
        .position(|NamedWindowDefinition(defined, _)| normalized_name(defined) == normalized_name(name))?;
    let base = match &windows[at].1 {
        NamedWindowExpr::NamedWindow(name) => WindowType::NamedWindow(name.clone()),
        NamedWindowExpr::WindowSpec(spec) => WindowType::WindowSpec(spec.clone()),
    };
    let mut base = resolve_window(&base, &windows[..at])?;
    if let Some(own) = own {
        base.order_by.extend(own.order_by.iter().cloned());
        base.window_frame = own.window_frame.clone().or(base.window_frame);
    }
    Some(base)
}

/// Gives a series of times the types that PostgreSQL does: its step is an interval, and dates become instants.
pub(super) fn type_series(table: &mut TableFactor) {
    let (TableFactor::Table { name, args: Some(TableFunctionArgs { args, .. }), .. }
    | TableFactor::Function { name, args, .. }) = table
    else {
        return;
    };
    let is_series =
        name.0.last().and_then(|name| name.as_ident()).is_some_and(|name| normalized_name(name) == SERIES);
    let (
        [
            FunctionArg::Unnamed(FunctionArgExpr::Expr(start)),
            FunctionArg::Unnamed(FunctionArgExpr::Expr(end)),
            FunctionArg::Unnamed(FunctionArgExpr::Expr(step)),
        ],
        true,
    ) = (&mut args[..], is_series)
    else {
        return;
    };
    let is_date = |bound: &Expr| {
        matches!(
            bound,
            Expr::Cast { data_type: DataType::Date, .. }
                | Expr::TypedString(TypedString { data_type: DataType::Date, .. })
        )
    };
    let is_untyped = |bound: &Expr| template::text_of(bound).is_some();
    if is_date(start) && (is_date(end) || is_untyped(end)) || is_untyped(start) && is_date(end) {
        [start, end]
            .into_iter()
            .for_each(|bound| *bound = template::expr("CAST(_0 AS TIMESTAMPTZ)", &[take(bound)]));
    }
    if template::text_of(step).is_some() {
        *step = Expr::Interval(Interval {
            value: Box::new(take(step)),
            leading_field: None,
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        });
    }
}

pub(super) fn table(table: &mut TableFactor) -> Result<()> {
    let (name, arguments, has_ordinality, alias) = match table {
        TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => {
            return not_impl_err!(
                "TABLESAMPLE is not supported; WHERE random() < 0.01 keeps about 1 % of the rows"
            );
        }
        TableFactor::Table { version, partitions, with_hints, .. }
            if version.is_some() || !partitions.is_empty() || !with_hints.is_empty() =>
        {
            return not_impl_err!("a table in FROM takes no version, partition or hint");
        }
        TableFactor::Table { name, args: Some(arguments), with_ordinality, alias, .. } => {
            (name, &arguments.args, *with_ordinality, alias)
        }
        TableFactor::Function { name, args, with_ordinality, alias, .. } => {
            (name, &*args, *with_ordinality, alias)
        }
        TableFactor::UNNEST { array_exprs, with_ordinality, with_offset: false, alias, .. }
            if array_exprs.len() == 1 =>
        {
            *table = rows_of_list("unnest", take(&mut array_exprs[0]), *with_ordinality, alias.take());
            return Ok(());
        }
        _ => return Ok(()),
    };
    let name = name.0.last().and_then(|name| name.as_ident()).map(normalized_name).unwrap_or_default();
    let arguments = arguments.iter().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
        _ => None,
    });
    let mut arguments: Vec<_> = arguments.collect();
    let varies = |expr: &Expr| match expr {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Subquery(_) | Expr::Function(_) => {
            ControlFlow::Break(())
        }
        Expr::Value(literal) if matches!(literal.value, Value::Placeholder(_)) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    match &*name {
        // A series of constants is not built as a list, so it may be of any length.
        SERIES if !has_ordinality && visit_expressions(&arguments, varies).is_continue() => {
            if let Some(alias) = alias.as_mut().filter(|alias| alias.columns.is_empty()) {
                alias.columns.push(TableAliasColumnDef { name: alias.name.clone(), data_type: None });
            }
            let is_int = |bound: &Expr| bound.to_string().parse::<i32>().is_ok();
            if arguments.iter().all(is_int) {
                let alias = alias.take();
                *table = series_of_ints(&arguments, alias);
            }
        }
        SERIES => *table = rows_of_list(&name, call(SERIES, arguments), has_ordinality, alias.take()),
        "unnest" if arguments.len() == 1 => {
            *table = rows_of_list(&name, arguments.remove(0), has_ordinality, alias.take())
        }
        _ if let Some(list) = list_function(&name) => {
            let mut alias = alias.take();
            if name.starts_with("json") {
                let named = alias.get_or_insert(TableAlias {
                    explicit: true,
                    name: Ident::new(&name),
                    columns: Vec::new(),
                    at: None,
                });
                if named.columns.is_empty() {
                    named.columns.push(TableAliasColumnDef::from_name("value"));
                }
            }
            *table = rows_of_list(&name, call(list, arguments), has_ordinality, alias)
        }
        _ if has_ordinality => return not_impl_err!("{name} takes no WITH ORDINALITY; use row_number()"),
        _ if SINGLE_ROW_FUNCTIONS.contains(&&*name) => {
            *table =
                lateral(&name, template::query("SELECT _0", &[call(&name, arguments)]), false, alias.take())
        }
        _ => {}
    }
    Ok(())
}

/// Gives the values the type of an integer literal: a `BIGINT` that counts as an `INT`.
fn series_of_ints(arguments: &[Expr], alias: Option<TableAlias>) -> TableFactor {
    let text = format!("SELECT CAST(value AS INT) + 0 AS value FROM {}", call(SERIES, arguments.to_vec()));
    let subquery = template::query(&text, &[]);
    TableFactor::Derived { lateral: false, subquery, alias, sample: None }
}

fn rows_of_list(function: &str, list: Expr, has_ordinality: bool, alias: Option<TableAlias>) -> TableFactor {
    let query = match has_ordinality {
        true => "SELECT unnest(_0), unnest(generate_series(1, CAST(cardinality(_0) AS BIGINT)))",
        false => "SELECT unnest(_0)",
    };
    lateral(function, template::query(query, &[list]), has_ordinality, alias)
}

/// Makes a table of a function's query. Unless it is named otherwise, its column has the name of the table.
fn lateral(
    function: &str,
    subquery: Box<Query>,
    has_ordinality: bool,
    alias: Option<TableAlias>,
) -> TableFactor {
    let mut alias = alias.unwrap_or(TableAlias {
        explicit: true,
        name: Ident::new(function),
        columns: Vec::new(),
        at: None,
    });
    let names =
        [alias.name.clone(), Ident::new("ordinality")].into_iter().take(1 + usize::from(has_ordinality));
    let missing: Vec<_> =
        names.skip(alias.columns.len()).map(|name| TableAliasColumnDef { name, data_type: None }).collect();
    alias.columns.extend(missing);
    // A `FULL JOIN` takes no lateral table.
    let is_column = |expr: &Expr| match expr {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    TableFactor::Derived {
        lateral: visit_expressions(&subquery, is_column).is_break(),
        subquery,
        alias: Some(alias),
        sample: None,
    }
}
