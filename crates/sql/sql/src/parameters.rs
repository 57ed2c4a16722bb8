//! The parameters `$1`, `$2`, … of a statement: their types, and binding their values.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    arrow::{
        array::{ArrayRef, Decimal256Array, Float64Array},
        compute,
        datatypes::{DataType, Field, Schema},
    },
    common::{
        DFSchema, ScalarValue, plan_err,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    execution::SessionState,
    logical_expr::{
        DmlStatement, Expr, ExprSchemable as _, LogicalPlan, LogicalPlanBuilder, WriteOp,
        expr_rewriter::NamePreserver, type_coercion::binary::comparison_coercion, utils::merge_schema,
    },
    prelude::{cast, ident},
};
use klamm_sql_core::{
    EQUALS_ANY,
    exact::UNCONSTRAINED,
    excerpt, json,
    number::{Number, parse_non_finite},
    postgres::TO_TEXT,
};

use crate::{Description, plan::PlannedStatement};

impl PlannedStatement {
    fn plans_mut(&mut self) -> Vec<&mut LogicalPlan> {
        match self {
            Self::Run(plan) => vec![plan],
            Self::Write(write) => write.plans_mut(),
            _ => Vec::new(),
        }
    }

    /// Binds `values` to the parameters `$1`, `$2`, … of the statement.
    pub(crate) fn bind(mut self, values: &[ScalarValue]) -> Result<Self> {
        if values.is_empty() {
            return Ok(self);
        }
        if !matches!(self, Self::Run(_) | Self::Write(_)) {
            return plan_err!("only SELECT, INSERT, UPDATE and DELETE take parameters");
        }
        for plan in self.plans_mut() {
            let values = checked_values(plan, &parameter_types(plan)?, values)?;
            *plan = substitute_parameters(std::mem::take(plan), values)?;
            cast_inserted_rows(plan)?;
        }
        Ok(self)
    }

    /// Returns the plan of an `INSERT … VALUES` whose executions can be joined into one, and its rows.
    fn joinable_insert(&mut self) -> Option<(&mut LogicalPlan, Vec<Vec<Expr>>)> {
        if matches!(self, Self::Write(write) if !write.only_appends()) {
            return None;
        }
        let plan = self.plans_mut().pop()?;
        // A subquery would not see the rows of the earlier executions.
        let has_subquery = |expr: &Expr| {
            let is_subquery = |expr: &Expr| {
                Ok(matches!(
                    expr,
                    Expr::Exists(_) | Expr::InSubquery(_) | Expr::ScalarSubquery(_) | Expr::SetComparison(_)
                ))
            };
            expr.exists(is_subquery).unwrap_or(true)
        };
        let is_parameter = |expr: &Expr| Ok(matches!(expr, Expr::Placeholder(_)));
        let LogicalPlan::Dml(DmlStatement { op: WriteOp::Insert(_), input, .. }) = &*plan else {
            return None;
        };
        let mut node = &**input;
        while let LogicalPlan::Projection(projection) = node {
            if projection
                .expr
                .iter()
                .any(|expr| has_subquery(expr) || expr.exists(is_parameter).unwrap_or(true))
            {
                return None;
            }
            node = &projection.input;
        }
        let LogicalPlan::Values(values) = node else { return None };
        let rows = values.values.clone();
        (!rows.iter().flatten().any(has_subquery)).then_some((plan, rows))
    }

    pub(crate) fn describe(
        mut self,
        state: &SessionState,
        mut parameters: Vec<Option<DataType>>,
    ) -> Result<Description> {
        let (writes, is_query) = (self.writes(), self.is_query());
        let inserted_rows = self.joinable_insert().map(|(_, rows)| rows.len() as u64);
        let mut columns = if let Self::Show(show) = self { Some(show.schema()) } else { None };
        let plans: Vec<_> = self.plans_mut().into_iter().map(std::mem::take).collect();
        if plans.is_empty() && !is_query {
            parameters.clear();
        }
        let types = plans.iter().map(parameter_types).collect::<Result<Vec<_>>>()?;
        for (name, inferred) in types.into_iter().flatten() {
            let Some(number @ 1..) =
                name.strip_prefix('$').and_then(|digits| digits.parse::<u16>().ok()).map(usize::from)
            else {
                return plan_err!("parameters are named $1, $2, …, and not {name}");
            };
            parameters.resize(parameters.len().max(number), None);
            parameters[number - 1] = parameters[number - 1].take().or(inferred);
        }
        // Bind a typed NULL to each parameter, because the types of result columns may depend on the parameters' types.
        let nulls =
            parameters.iter().map(|known| ScalarValue::try_from(known.as_ref().unwrap_or(&DataType::Utf8)));
        let nulls = nulls.collect::<Result<Vec<_>>>()?;
        for plan in plans {
            let plan = klamm_sql_core::exact::analyze(state, substitute_parameters(plan, nulls.clone())?)?;
            columns = is_query.then(|| Arc::clone(plan.schema().inner()));
        }
        Ok(Description { parameters, columns, writes, inserted_rows })
    }
}

/// Joins the executions of an `INSERT … VALUES` into one `INSERT` of all their rows.
pub(crate) fn bind_repeatedly(
    mut statement: PlannedStatement,
    executions: &[Vec<ScalarValue>],
) -> Result<PlannedStatement> {
    let Some((plan, template)) = statement.joinable_insert() else {
        return plan_err!("only a plain INSERT … VALUES takes several sets of parameters");
    };
    let (types, mut rows) = (parameter_types(plan)?, Vec::new());
    for values in executions {
        let values = checked_values(plan, &types, values)?;
        let bind = |expr: Expr| match (bound_value(&expr, &values), &expr) {
            (Some(value), _) => Ok(Transformed::yes(Expr::Literal(value.clone(), None))),
            (None, Expr::Placeholder(parameter)) => plan_err!("the parameter {} has no value", parameter.id),
            (None, _) => Ok(Transformed::no(expr)),
        };
        for row in &template {
            rows.push(
                row.iter().map(|cell| Ok(cell.clone().transform_up(bind)?.data)).collect::<Result<_>>()?,
            );
        }
    }
    let replace_rows = |mut node: LogicalPlan| {
        if let LogicalPlan::Values(values) = &mut node {
            let typed = |row: Vec<Expr>| {
                let cells = row.into_iter().zip(values.schema.fields());
                cells.map(|(cell, field)| cell.cast_to(field.data_type(), &DFSchema::empty())).collect()
            };
            values.values = rows.drain(..).map(typed).collect::<Result<_>>()?;
        }
        Ok(Transformed::yes(node))
    };
    *plan = std::mem::take(plan).transform_up(replace_rows)?.data;
    cast_inserted_rows(plan)?;
    Ok(statement)
}

/// Returns the values as the plan takes them, or fails if it would change one.
fn checked_values(
    plan: &LogicalPlan,
    types: &BTreeMap<String, Option<DataType>>,
    values: &[ScalarValue],
) -> Result<Vec<ScalarValue>> {
    let mut values = values.to_vec();
    for (number, value) in (1..).zip(&mut values) {
        if let Some(Some(list @ DataType::List(_))) = types.get(&format!("${number}"))
            && let Some(Some(text)) = value.try_as_str()
        {
            *value = parse_list_parameter(number, text, list)?;
        }
    }
    reject_truncating_assignments(plan, &values).map(|()| values)
}

/// Casts the rows of an `INSERT` to the target's column types, because bound values keep their own.
fn cast_inserted_rows(plan: &mut LogicalPlan) -> Result<()> {
    if let LogicalPlan::Dml(DmlStatement { op: WriteOp::Insert(_), target, input, .. }) = plan {
        let schema = target.schema();
        let columns = schema
            .fields()
            .iter()
            .map(|field| cast(ident(field.name()), field.data_type().clone()).alias(field.name()));
        *input = Arc::new(LogicalPlanBuilder::from(Arc::clone(input)).project(columns)?.build()?);
    }
    Ok(())
}

/// Returns the type of each parameter by name, taken from the first use that implies a type.
fn parameter_types(plan: &LogicalPlan) -> Result<BTreeMap<String, Option<DataType>>> {
    let mut types = BTreeMap::new();
    let mut note = |expr: &Expr, hint: Option<DataType>| {
        if let Expr::Placeholder(parameter) = expr {
            let known: &mut Option<_> = types.entry(parameter.id.clone()).or_default();
            let own = parameter.field.as_ref().map(|field| field.data_type().clone());
            *known = [known.take(), own, hint].into_iter().flatten().find(|one| !one.is_null());
        }
    };
    plan.apply_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        node.apply_expressions(|root| {
            if matches!(node, LogicalPlan::Limit(_)) {
                note(root, Some(DataType::Int64));
            }
            root.apply(|expr| {
                note(expr, None);
                operand_type_hints(expr, &schema).into_iter().for_each(|(operand, hint)| note(operand, hint));
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(types)
}

/// Returns the types that an expression implies for its operands, in the cases where DataFusion does not infer them.
fn operand_type_hints<'a>(expr: &'a Expr, schema: &DFSchema) -> Vec<(&'a Expr, Option<DataType>)> {
    let list_of = |item: &Expr| {
        let item = item.get_type(schema).ok().filter(|item| !item.is_null());
        Some(DataType::new_list(item.unwrap_or(DataType::Utf8), true))
    };
    let of_one_type = |values: Vec<&'a Expr>| {
        let known =
            values.iter().find_map(|value| value.get_type(schema).ok().filter(|found| !found.is_null()));
        values.into_iter().map(|value| (value, known.clone())).collect()
    };
    match expr {
        Expr::Cast(cast) => vec![(&cast.expr, Some(cast.field.data_type().clone()))],
        Expr::ScalarFunction(call) if let (TO_TEXT, [value]) = (call.name(), &call.args[..]) => {
            vec![(value, Some(DataType::Utf8View))]
        }
        Expr::ScalarFunction(call) if let (UNCONSTRAINED, [value]) = (call.name(), &call.args[..]) => {
            vec![(value, Some(DataType::Decimal128(38, 10)))]
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "nullif" | "greatest" | "least") => {
            of_one_type(call.args.iter().collect())
        }
        Expr::Case(case) => of_one_type(
            case.when_then_expr.iter().map(|(_, then)| &**then).chain(case.else_expr.as_deref()).collect(),
        ),
        // `ANY` and `ALL` are planned as calls of these functions, or as comparisons with `array_min` or `array_max`.
        Expr::ScalarFunction(call)
            if let ("array_has" | EQUALS_ANY, [list, item]) = (call.name(), &call.args[..]) =>
        {
            let of_list = if let Ok(DataType::List(field)) = list.get_type(schema) {
                Some(field.data_type().clone())
            } else {
                None
            };
            vec![(list, list_of(item)), (item, of_list)]
        }
        Expr::BinaryExpr(pair) => {
            let bound = |(bound, item): (&'a Expr, &Expr)| match bound {
                Expr::ScalarFunction(call) if matches!(call.name(), "array_min" | "array_max") => {
                    Some((call.args.first()?, list_of(item)))
                }
                _ => None,
            };
            [(&*pair.left, &*pair.right), (&*pair.right, &*pair.left)].into_iter().filter_map(bound).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the bound value if `expr` is a parameter.
fn bound_value<'a>(expr: &Expr, values: &'a [ScalarValue]) -> Option<&'a ScalarValue> {
    let Expr::Placeholder(parameter) = expr else { return None };
    values.get(parameter.id.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)?)
}

/// Substitutes the values for the parameters. It first casts the operands of `ANY` and `ALL` to a common type, which DataFusion fails to do
/// for decimals.
fn substitute_parameters(plan: LogicalPlan, values: Vec<ScalarValue>) -> Result<LogicalPlan> {
    let compared = |mut expr: Expr, schema: &DFSchema| {
        let type_of = |expr: &Expr| {
            bound_value(expr, &values).map(ScalarValue::data_type).or_else(|| expr.get_type(schema).ok())
        };
        if let Expr::ScalarFunction(call) = &mut expr
            && let ("array_has" | EQUALS_ANY, [list, item]) = (call.func.name(), &call.args[..])
            && let (Some(DataType::List(listed)), Some(sought)) = (type_of(list), type_of(item))
            && (listed.data_type().is_decimal() || sought.is_decimal())
            && let Some(common) = comparison_coercion(listed.data_type(), &sought)
        {
            call.args = vec![
                cast(list.clone(), DataType::new_list(common.clone(), true)),
                cast(item.clone(), common),
            ];
            return Ok(Transformed::yes(expr));
        }
        Ok(Transformed::no(expr))
    };
    let plan = plan.transform_up_with_subqueries(|node| {
        let (schema, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
        node.map_expressions(|expr| {
            let name = names.save(&expr);
            Ok(expr.transform_up(|expr| compared(expr, &schema))?.update_data(|expr| name.restore(expr)))
        })
    })?;
    klamm_sql_core::planning::retype(plan.data.with_param_values(values)?)
}

/// Parses a list parameter from a JSON array, which is the form in which HTTP clients send it.
fn parse_list_parameter(number: usize, text: &str, list: &DataType) -> Result<ScalarValue> {
    let (name, Ok(items @ serde_json::Value::Array(_))) = (format!("${number}"), serde_json::from_str(text))
    else {
        return plan_err!("the parameter ${number} has to be a list, and is {}", excerpt(text.as_bytes()));
    };
    let schema = Arc::new(Schema::new(vec![Field::new(&name, list.clone(), true)]));
    ScalarValue::try_from_array(json::rows(&schema, &[serde_json::json!({name: items})])?.column(0), 0)
}

/// Rejects a fractional parameter that is assigned to an integer column, because the cast would truncate it.
fn reject_truncating_assignments(plan: &LogicalPlan, values: &[ScalarValue]) -> Result<()> {
    let LogicalPlan::Dml(statement) = plan else { return Ok(()) };
    let mut assigned = statement.input.expressions();
    if let [rows @ LogicalPlan::Values(_)] = statement.input.inputs()[..] {
        assigned.extend(rows.expressions());
    }
    for expr in assigned.into_iter().map(Expr::unalias) {
        let parameter = if let Expr::Cast(cast) = &expr { &*cast.expr } else { &expr };
        if let Some(value) = bound_value(parameter, values)
            && expr.get_type(&DFSchema::empty())?.is_integer()
            && (value.data_type().is_floating() || value.data_type().is_decimal())
            && let Some(Some(text)) = value.cast_to(&DataType::Utf8)?.try_as_str()
            && Number::parse(text).is_some_and(|number| number.scale() > 0)
        {
            return plan_err!(
                "the parameter {parameter} is {text}, and its column takes whole numbers; round it"
            );
        }
    }
    Ok(())
}

/// The error for a string that is not a number, or that no SQL type holds exactly.
#[derive(Debug, thiserror::Error)]
#[error("{excerpt} is not a number, or has more than 76 digits; send it as a text")]
pub struct InexactNumber {
    excerpt: String,
}

/// Parses numbers into an array of the narrowest decimal type that holds all their digits, or else of doubles if those are exact.
///
/// # Errors
/// If a string is not a number, or no type holds all the numbers.
pub fn parse_exact_numbers(texts: &[Option<impl AsRef<str>>]) -> Result<ArrayRef, InexactNumber> {
    let texts = || texts.iter().map(|text| text.as_ref().map(AsRef::as_ref));
    let decimals = || {
        let numbers = texts().map(|text| text.map_or(Some(None), |text| Number::parse(text).map(Some)));
        let numbers = numbers.collect::<Option<Vec<_>>>()?;
        let whole = numbers.iter().flatten().map(Number::whole_digits).max().unwrap_or(0);
        let needed = numbers.iter().flatten().map(Number::scale).max().unwrap_or(0);
        let places =
            |text: &str| Some(text.split_once('.')?.1.bytes().take_while(u8::is_ascii_digit).count() as u32);
        let written = texts().flatten().filter_map(places).max().unwrap_or(0);
        let scale = needed.max(written.min(38_u32.saturating_sub(whole)));
        let (precision, scale) =
            (u8::try_from(whole.checked_add(scale)?.max(1)).ok()?, i8::try_from(scale).ok()?);
        let wide: Decimal256Array = numbers.iter().map(|number| Some((*number)?.scaled(scale)?.0)).collect();
        let wide: ArrayRef = Arc::new(wide.with_precision_and_scale(precision, scale).ok()?);
        if precision > 38 {
            Some(wide)
        } else {
            compute::cast(&wide, &DataType::Decimal128(precision, scale)).ok()
        }
    };
    if let Some(decimals) = decimals() {
        return Ok(decimals);
    }
    let double = |text: &str| {
        parse_non_finite(text)
            .or_else(|| Number::parse(text)?.to_exact_f64())
            .ok_or_else(|| InexactNumber { excerpt: excerpt(text.as_bytes()) })
    };
    Ok(Arc::new(texts().map(|text| text.map(double).transpose()).collect::<Result<Float64Array, _>>()?))
}
