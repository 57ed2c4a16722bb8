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
    EQUALS_ANY, excerpt, json,
    number::{Number, parse_non_finite},
};

use crate::{
    Description,
    plan::{PlannedStatement, is_query},
};

impl PlannedStatement {
    /// Binds `values` to the parameters `$1`, `$2`, … of the statement.
    pub(crate) fn bind(self, mut values: Vec<ScalarValue>) -> Result<Self> {
        match self {
            action if values.is_empty() => Ok(action),
            Self::Run(plan) => {
                let types = parameter_types(&plan)?;
                for (number, value) in (1..).zip(&mut values) {
                    if let Some(Some(list @ DataType::List(_))) = types.get(&format!("${number}"))
                        && let Some(Some(text)) = value.try_as_str()
                    {
                        *value = parse_list_parameter(number, text, list)?;
                    }
                }
                reject_truncating_assignments(&plan, &values)?;
                let mut plan = substitute_parameters(*plan, values)?;
                // Bound values keep their own types, so cast the inserted rows to the target's column types.
                if let LogicalPlan::Dml(DmlStatement { op: WriteOp::Insert(_), target, input, .. }) =
                    &mut plan
                {
                    let schema = target.schema();
                    let columns = schema.fields().iter().map(|field| {
                        cast(ident(field.name()), field.data_type().clone()).alias(field.name())
                    });
                    *input = Arc::new(LogicalPlanBuilder::from(Arc::clone(input)).project(columns)?.build()?);
                }
                Ok(Self::Run(Box::new(plan)))
            }
            _ => plan_err!("only SELECT, INSERT, UPDATE and DELETE take parameters"),
        }
    }

    pub(crate) fn describe(
        self,
        state: &SessionState,
        mut parameters: Vec<Option<DataType>>,
    ) -> Result<Description> {
        let plan = match self {
            Self::Run(plan) => *plan,
            Self::Show(show) => return Ok(Description { parameters, columns: Some(show.schema()) }),
            _ => return Ok(Description::default()),
        };
        for (name, inferred) in parameter_types(&plan)? {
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
        let plan = substitute_parameters(plan, nulls.collect::<Result<Vec<_>>>()?)?;
        let plan = klamm_sql_core::exact::analyze(state, plan)?;
        Ok(Description { parameters, columns: is_query(&plan).then(|| Arc::clone(plan.schema().inner())) })
    }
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
    match expr {
        Expr::Cast(cast) => vec![(&cast.expr, Some(cast.field.data_type().clone()))],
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
    plan.data.with_param_values(values)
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
