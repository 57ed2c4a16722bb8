//! The effects of widening a column's type, on stored values and on the operations of a plan. No I/O.
//!
//! Contract: the only conversion is from integers and decimals to doubles. An operation has the same description for all operand types that give it the
//! same result.

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _},
        datatypes::{DataType, Decimal128Type, Int64Type, TimeUnit},
    },
    common::{
        DFSchema,
        tree_node::{TreeNode as _, TreeNodeRecursion::Continue},
    },
    error::Result,
    logical_expr::{ExprSchemable as _, LogicalPlan, Operator, utils::merge_schema},
    prelude::Expr,
};

/// A double represents every integer up to this magnitude exactly.
pub(super) const EXACT_INTEGER_MAX: i64 = 1 << 53;

/// Functions that ignore the type of their argument, or that give the same result for all its types.
const TYPE_AGNOSTIC_FUNCTIONS: [&str; 4] = ["checked_cast", "count", "event_time", "get_field"];
/// Functions whose result for a number does not depend on its numeric type.
const NUMERIC_TYPE_AGNOSTIC_FUNCTIONS: [&str; 12] =
    ["abs", "avg", "ceil", "coalesce", "floor", "greatest", "least", "max", "min", "nullif", "round", "sum"];

/// The overflow-checked functions that replace arithmetic on exact numbers, each with the name of its operator.
const CHECKED_OPERATORS: [(&str, &str); 5] = [
    ("checked_add", "+"),
    ("checked_sub", "-"),
    ("checked_mul", "*"),
    ("checked_rem", "%"),
    ("checked_neg", "Negative"),
];

/// Returns true if a stored value of type `old` can be converted to type `new`.
pub(super) fn can_convert(old: &DataType, new: &DataType) -> bool {
    old == new || matches!((old, new), (DataType::Int64 | DataType::Decimal128(..), DataType::Float64))
}

/// Like [`can_convert`], for a part of an aggregate's state. The average of doubles has an unsigned count.
pub(super) fn can_convert_state(old: &DataType, new: &DataType) -> bool {
    can_convert(old, new) || (old, new) == (&DataType::Int64, &DataType::UInt64)
}

/// Returns true if a double has all whole digits of each number in the column.
pub(super) fn fits_in_doubles(column: &ArrayRef) -> bool {
    if let (Some(decimals), DataType::Decimal128(_, scale)) =
        (column.as_primitive_opt::<Decimal128Type>(), column.data_type())
    {
        let unit = 10_i128.pow(*scale.max(&0) as u32);
        return decimals.iter().flatten().all(|number| (number / unit).abs() <= EXACT_INTEGER_MAX.into());
    }
    let numbers = column.as_primitive_opt::<Int64Type>().into_iter().flatten().flatten();
    numbers.into_iter().all(|number| (-EXACT_INTEGER_MAX..=EXACT_INTEGER_MAX).contains(&number))
}

/// Describes each operation of an analyzed plan by its name and by those aspects of its operand types that affect its result. Equal lists
/// mean that widening has not changed what the plan computes.
pub(super) fn describe_operations(plan: &LogicalPlan) -> Result<Vec<String>> {
    let mut descriptions = Vec::new();
    plan.apply_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        if let LogicalPlan::Join(join) = node {
            descriptions
                .extend(join.on.iter().map(|(key, _)| type_class(&type_of(key, &schema)).to_string()));
        }
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                descriptions.extend(describe_operation(expr, &schema)?);
                Ok(Continue)
            })
        })
    })?;
    Ok(descriptions)
}

fn describe_operation(expr: &Expr, schema: &DFSchema) -> Result<Option<String>> {
    use Operator::{
        Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, Minus, Modulo, Multiply, NotEq, Plus,
    };
    let mut operands = Vec::new();
    expr.apply_children(|operand| {
        operands.push(type_of(operand, schema));
        Ok(Continue)
    })?;
    let function = |name: &str| match CHECKED_OPERATORS.iter().find(|(checked, _)| *checked == name) {
        Some((_, operator)) => ((*operator).to_owned(), true),
        None => (name.to_owned(), NUMERIC_TYPE_AGNOSTIC_FUNCTIONS.contains(&name)),
    };
    let is_cast = match expr {
        Expr::ScalarFunction(call) => ["checked_cast", "clamped_nanoseconds"].contains(&call.name()),
        other => matches!(other, Expr::Cast(_) | Expr::TryCast(_)),
    };
    let (name, takes_any_number) = match expr {
        Expr::Column(_) | Expr::Alias(_) | Expr::Literal(..) | Expr::IsNull(_) | Expr::IsNotNull(_) => {
            return Ok(None);
        }
        _ if is_cast => match type_class(&type_of(expr, schema)) {
            to if to == type_class(&operands[0]) || operands[0].is_null() => return Ok(None),
            to => (to.to_string(), false),
        },
        Expr::BinaryExpr(binary) => {
            let compares =
                matches!(binary.op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom);
            (binary.op.to_string(), compares || matches!(binary.op, Plus | Minus | Multiply | Modulo))
        }
        Expr::ScalarFunction(call) if call.name() == "numeric_quotient" => {
            (Operator::Divide.to_string(), true)
        }
        // Rounding a decimal is a cast.
        Expr::ScalarFunction(call) if call.name() == "round" && call.args.len() == 2 => return Ok(None),
        Expr::ScalarFunction(call) => function(call.name()),
        Expr::AggregateFunction(call) => function(call.func.name()),
        Expr::Between(_) | Expr::InList(_) | Expr::InSubquery(_) | Expr::Case(_) | Expr::Negative(_) => {
            (expr.variant_name().to_owned(), true)
        }
        other => (other.variant_name().to_owned(), false),
    };
    if takes_any_number {
        operands = operands.iter().map(type_class).collect();
    }
    Ok((!TYPE_AGNOSTIC_FUNCTIONS.contains(&&*name)).then(|| format!("{name} {operands:?}")))
}

fn type_of(expr: &Expr, schema: &DFSchema) -> DataType {
    expr.get_type(schema).unwrap_or(DataType::Null)
}

/// Maps all numeric types to one type, and all timestamp units to one unit. Other types are unchanged.
fn type_class(data_type: &DataType) -> DataType {
    match data_type {
        number if number.is_numeric() => DataType::Float64,
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Nanosecond, zone.clone()),
        other => other.clone(),
    }
}
