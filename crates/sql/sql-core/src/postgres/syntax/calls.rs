//! Rewrites the calls of functions that have another name, another type or no counterpart in DataFusion.

use std::collections::HashSet;

use datafusion::{
    common::{not_impl_err, plan_err},
    error::Result,
    sql::sqlparser::ast::{
        DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
        FunctionArguments, Ident, ObjectName, OrderByOptions, Value, WindowType,
    },
};

use super::template::{self, call_of, string, take, text_of};
use crate::{
    normalized_name,
    operators::{call, is_json_call},
};

const OTHER_NAMES: [(&str, &str); 10] = [
    ("array_remove", "array_remove_all"),
    ("array_replace", "array_replace_all"),
    ("ceiling", "ceil"),
    ("every", "bool_and"),
    ("gen_random_uuid", "uuid"),
    ("jsonb_typeof", "json_typeof"),
    ("log10", "log"),
    ("pow", "power"),
    ("transaction_timestamp", "now"),
    ("variance", "var_samp"),
];
/// The fields for which DataFusion's `date_part` is right. Its scans can skip rows by some of them.
const BUILTIN_FIELDS: [&str; 8] = ["year", "month", "week", "day", "dow", "doy", "hour", "minute"];
const WHOLE_FIELDS: [&str; 7] =
    ["millennium", "century", "decade", "quarter", "isoyear", "isodow", "microseconds"];
const INTERVAL_PARAMETERS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

pub(super) fn rewrite(expr: &mut Expr) -> Result<()> {
    if let Expr::Extract { field, expr: value, .. } = expr {
        *expr = extract(field.to_string().trim_matches('\''), take(value));
        return Ok(());
    }
    let Expr::Function(function) = expr else { return Ok(()) };
    let name = match &function.name.0[..] {
        [name] => name,
        [schema, name] if schema.as_ident().is_some_and(|schema| normalized_name(schema) == "pg_catalog") => {
            name
        }
        _ => return Ok(()),
    };
    let Some(name) = name.as_ident().map(normalized_name) else { return Ok(()) };
    let name = OTHER_NAMES.iter().find(|(other, _)| *other == name).map_or(&*name, |(_, known)| known);
    function.name = ObjectName::from(Ident::new(name));
    if matches!(&function.over, Some(WindowType::WindowSpec(window)) if window.window_name.is_some()) {
        return plan_err!("the window of {name} refers to one that the query does not define");
    }
    if let FunctionArguments::List(list) = &mut function.args {
        // DataFusion takes it for `*`, and so counts the rows that an outer join has padded.
        if let [FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table))] = &list.args[..] {
            return plan_err!(
                "{name}({table}.*) is not supported; name a column of {table} that is never NULL"
            );
        }
        list.clauses.retain_mut(drop_needless_keys);
        if let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = &mut list.args[..]
            && let Expr::Tuple(fields) = argument
        {
            *argument = call("row", std::mem::take(fields));
        }
    }
    match (name, &mut function.args) {
        // Unlike these, `min` and `max` can leave a window frame again.
        ("bool_and" | "bool_or", _) if function.over.is_some() => {
            function.name = Ident::new(if name == "bool_and" { "min" } else { "max" }).into()
        }
        ("array", FunctionArguments::Subquery(query)) => {
            *expr = super::arrays::of_query(query)?;
            return Ok(());
        }
        ("make_interval", FunctionArguments::List(list)) => {
            *expr = make_interval(&mut list.args)?;
            return Ok(());
        }
        _ => {}
    }
    if let Some(replacement) = replace(name, expr)? {
        *expr = replacement;
    }
    Ok(())
}

/// Drops the constant and the repeated keys of an aggregate's `ORDER BY`, and returns whether the clause is still needed. DataFusion would
/// take a number for the position of a column.
fn drop_needless_keys(clause: &mut FunctionArgumentClause) -> bool {
    let FunctionArgumentClause::OrderBy(keys) = clause else { return true };
    let mut seen = HashSet::new();
    keys.retain(|key| !matches!(key.expr, Expr::Value(_)) && seen.insert(key.expr.clone()));
    !keys.is_empty()
}

fn replace(name: &str, expr: &Expr) -> Result<Option<Expr>> {
    let (Expr::Function(function), Some((_, arguments))) = (expr, call_of(expr)) else { return Ok(None) };
    let of_call = |text| Ok(Some(template::expr(text, std::slice::from_ref(expr))));
    let text = match (name, &arguments[..]) {
        // These are unsigned in DataFusion, and so would be divided like decimals.
        ("row_number" | "rank" | "dense_rank" | "regr_count", _) => return of_call("CAST(_0 AS BIGINT)"),
        ("array_length", _) => return of_call("CAST(nullif(_0, 0) AS INT)"),
        ("ntile" | "cardinality" | "array_position" | "array_ndims", _) => {
            return of_call("CAST(_0 AS INT)");
        }
        ("date_part", [field, value]) if let Some(field) = text_of(field) => {
            return Ok(Some(template::expr("CAST(_0 AS DOUBLE)", &[extract(&field, (*value).clone())])));
        }
        ("date_part", [_, _]) => "CAST(\"extract\"(_0, _1) AS DOUBLE)",
        ("date_trunc", [field, value])
            if let Some(field) = text_of(field).map(|field| field.to_ascii_lowercase()) =>
        {
            let is_long = ["dec", "cent", "mill", "micro"].iter().any(|long| field.starts_with(long));
            let field = if is_long { &field } else { field.trim_end_matches('s') };
            return Ok(Some(call(
                if is_long { "__truncate" } else { name },
                vec![string(field), (*value).clone()],
            )));
        }
        // DataFusion's takes only one order for all aggregates of a query.
        ("string_agg", [value, separator])
            if text_of(separator).is_some()
                && function.over.is_none()
                && matches!(&function.args, FunctionArguments::List(list) if !list.clauses.is_empty() || list.duplicate_treatment.is_some()) =>
        {
            let mut list = Function {
                name: Ident::new("array_agg").into(),
                filter: Some(Box::new(known_values(value, function))),
                ..function.clone()
            };
            if let FunctionArguments::List(arguments) = &mut list.args {
                arguments.args.pop();
            }
            let (list, order) = distinct_values(&list)
                .map_or((list, None), |(list, order)| (list, Some(order.asc == Some(false))));
            let is_descending = order.map(|is_descending| Expr::value(Value::Boolean(is_descending)));
            return Ok(Some(call(
                if order.is_some() { "__join_sorted" } else { "array_to_string" },
                [Expr::Function(list)]
                    .into_iter()
                    .chain(is_descending)
                    .chain([(*separator).clone()])
                    .collect(),
            )));
        }
        // PostgreSQL sorts to find distinct values. DataFusion's own order is wrong for some inputs.
        ("array_agg", [_]) if let Some((list, options)) = distinct_values(function) => {
            let (direction, are_nulls_first) =
                (options.asc.unwrap_or(true), options.nulls_first.unwrap_or(options.asc == Some(false)));
            let order = [
                if direction { "ASC" } else { "DESC" },
                if are_nulls_first { "NULLS FIRST" } else { "NULLS LAST" },
            ];
            return Ok(Some(call(
                "array_sort",
                std::iter::once(Expr::Function(list)).chain(order.map(string)).collect(),
            )));
        }
        // DataFusion's grouped one adds up raw squares, which cancel for large values.
        ("corr", [_, _]) => {
            let sums = ["regr_sxy", "regr_sxx", "regr_syy"]
                .map(|sum| Expr::Function(Function { name: Ident::new(sum).into(), ..function.clone() }));
            return Ok(Some(template::expr("(_0 / nullif(sqrt(_1 * _2), 0))", &sums)));
        }
        ("bit_xor", [_]) if function.over.is_some() => {
            let count = Expr::Function(Function { name: Ident::new("count").into(), ..function.clone() });
            return Ok(Some(template::expr("CASE WHEN _0 > 0 THEN _1 END", &[count, expr.clone()])));
        }
        ("convert_from", [_, encoding])
            if text_of(encoding).is_some_and(|name| name.replace('-', "").eq_ignore_ascii_case("utf8")) =>
        {
            "CAST(_0 AS TEXT)"
        }
        ("date_trunc", [_, _, _]) => "timezone(_2, date_trunc(_0, timezone(_2, CAST(_1 AS TIMESTAMPTZ(6)))))",
        ("isfinite", [_]) => "CASE WHEN _0 IS NOT NULL THEN true END",
        ("age", [_]) => "age(CAST(current_date AS TIMESTAMP), _0)",
        ("array_lower", [_, _]) => "CASE WHEN array_length(_0, _1) > 0 THEN 1 END",
        ("array_upper", [_, _]) => "CAST(nullif(array_length(_0, _1), 0) AS INT)",
        ("date", [_]) => "CAST(_0 AS DATE)",
        ("div", [_, _]) => "CAST((_0 - _0 % _1) / _1 AS NUMERIC(38, 0))",
        ("json_array_length" | "jsonb_array_length", [_]) => "CAST(cardinality(__json_items(_0)) AS INT)",
        ("json_extract_path_text" | "jsonb_extract_path_text", [json, path @ ..]) if !path.is_empty() => {
            let path = call("make_array", path.iter().copied().cloned().collect());
            return Ok(Some(call("json_get_path_text", vec![(*json).clone(), path])));
        }
        ("localtime", []) => "CAST(now() AS TIME)",
        ("localtimestamp", []) => "CAST(now() AS TIMESTAMP)",
        ("mod", [_, _]) => "(_0 % _1)",
        ("json_agg" | "jsonb_agg", [value]) if is_json_call(value) => {
            return not_impl_err!("{name} takes no JSON, which is text here; use string_agg");
        }
        ("json_agg" | "jsonb_agg", [_]) => {
            let list = Function { name: Ident::new("array_agg").into(), ..function.clone() };
            return Ok(Some(call("as_json", vec![Expr::Function(list)])));
        }
        ("mode", []) => {
            return within_group(name, function, "array_element(_0, __position_of_mode(_0, _1))", &[]);
        }
        ("percentile_disc", [fraction]) => {
            return within_group(
                name,
                function,
                "array_element(_0, __position_of_percentile(_0, _1, _2))",
                &[fraction],
            );
        }
        // DataFusion's interpolates with only six digits.
        ("percentile_cont", [fraction]) => {
            return within_group(name, function, "__percentile_cont(_0, _1, _2)", &[fraction]);
        }
        ("equals_any", [Expr::Array(list), value]) if !list.elem.is_empty() => {
            return Ok(Some(Expr::InList {
                expr: Box::new((*value).clone()),
                list: list.elem.clone(),
                negated: false,
            }));
        }
        // DataFusion takes only a constant as the default, and casts it to the type of the value.
        ("lag" | "lead", [value, offset, default]) if function.null_treatment.is_none() => {
            let shifted = |value: Expr| {
                let Expr::Function(plain) = call(name, vec![value, (*offset).clone()]) else {
                    unreachable!("it is a call")
                };
                Expr::Function(Function { over: function.over.clone(), ..plain })
            };
            let parts =
                [shifted(template::expr("'row'", &[])), shifted((*value).clone()), (*default).clone()];
            return Ok(Some(template::expr("CASE WHEN _0 IS NOT NULL THEN _1 ELSE _2 END", &parts)));
        }
        _ => return Ok(None),
    };
    Ok(Some(template::expr(text, &Vec::from_iter(arguments.into_iter().cloned()))))
}

/// A field of a time is no integer, so `extract(year FROM t) / 10` has a fraction.
fn extract(field: &str, value: Expr) -> Expr {
    let field = field.to_ascii_lowercase();
    let text = match &*field {
        field if BUILTIN_FIELDS.contains(&field.trim_end_matches('s')) => {
            "CAST(date_part(_0, _1) AS NUMERIC(10, 0))"
        }
        field if WHOLE_FIELDS.contains(&field) => {
            "CAST(CAST(\"extract\"(_0, _1) AS BIGINT) AS NUMERIC(10, 0))"
        }
        _ => "\"extract\"(_0, _1)",
    };
    template::expr(text, &[string(field), value])
}

/// Returns an aggregate of `DISTINCT` values without its `ORDER BY`, and that order.
fn distinct_values(aggregate: &Function) -> Option<(Function, OrderByOptions)> {
    let mut unordered = aggregate.clone();
    let FunctionArguments::List(list) = &mut unordered.args else { return None };
    let options = match list.clauses.pop() {
        _ if list.duplicate_treatment != Some(DuplicateTreatment::Distinct) || aggregate.over.is_some() => {
            return None;
        }
        Some(FunctionArgumentClause::OrderBy(keys)) => keys.first()?.options,
        _ => OrderByOptions::default(),
    };
    Some((unordered, options))
}

/// Builds the filter of an aggregate that also leaves out the NULLs of `value`.
fn known_values(value: &Expr, aggregate: &Function) -> Expr {
    match &aggregate.filter {
        Some(filter) => template::expr("_0 IS NOT NULL AND _1", &[value.clone(), Expr::clone(filter)]),
        None => Expr::IsNotNull(Box::new(value.clone())),
    }
}

/// Fills a template with the list of the values of an aggregate with `WITHIN GROUP`, whether their order is descending, and `arguments`.
fn within_group(name: &str, aggregate: &Function, text: &str, arguments: &[&Expr]) -> Result<Option<Expr>> {
    let ([key], None) = (&aggregate.within_group[..], &aggregate.over) else {
        return plan_err!("expected {name}(…) WITHIN GROUP (ORDER BY value)");
    };
    let list = template::expr(
        "array_agg(_0) FILTER (WHERE _1)",
        &[key.expr.clone(), known_values(&key.expr, aggregate)],
    );
    let is_descending = Expr::value(Value::Boolean(key.options.asc == Some(false)));
    let parts = [list, is_descending].into_iter().chain(arguments.iter().copied().cloned());
    Ok(Some(template::expr(text, &Vec::from_iter(parts))))
}

/// Puts the arguments of `make_interval` in their order, with 0 for the missing ones.
fn make_interval(arguments: &mut [FunctionArg]) -> Result<Expr> {
    let mut values = vec![template::expr("0", &[]); INTERVAL_PARAMETERS.len()];
    for (position, argument) in arguments.iter_mut().enumerate() {
        let (position, value) = match argument {
            FunctionArg::Named { name, arg, .. } => {
                (INTERVAL_PARAMETERS.iter().position(|known| *known == normalized_name(name)), arg)
            }
            FunctionArg::Unnamed(value) => (Some(position), value),
            FunctionArg::ExprNamed { arg, .. } => (None, arg),
        };
        match (position.and_then(|at| values.get_mut(at)), value) {
            (Some(slot), FunctionArgExpr::Expr(value)) => *slot = take(value),
            _ => return plan_err!("expected make_interval({})", INTERVAL_PARAMETERS.join(", ")),
        }
    }
    Ok(call("make_interval", values))
}
