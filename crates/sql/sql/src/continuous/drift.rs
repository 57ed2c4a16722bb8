//! What a wider type of a column changes: in stored values, and in the operations of a plan. Pure.
//!
//! Contract: only whole numbers convert, to doubles. An operation is described alike for all types that give it the same result.

use datafusion::{
    arrow::{
        array::{ArrayRef, AsArray as _},
        datatypes::{DataType, Int64Type, TimeUnit},
    },
    common::{
        DFSchema,
        tree_node::{TreeNode as _, TreeNodeRecursion::Continue},
    },
    error::Result,
    logical_expr::{ExprSchemable as _, LogicalPlan, Operator, utils::merge_schema},
    prelude::Expr,
};

/// Doubles hold all whole numbers up to this.
pub(super) const EXACT_MAX: i64 = 1 << 53;

/// Functions that don't look at the type of their argument, or read all its forms alike.
const OF_ANY_TYPE: [&str; 4] = ["checked_cast", "count", "event_time", "get_field"];
/// Functions whose result for a number does not depend on the number's type.
const OF_ANY_NUMBER: [&str; 12] =
    ["abs", "avg", "ceil", "coalesce", "floor", "greatest", "least", "max", "min", "nullif", "round", "sum"];

/// The functions that stand for operators on exact numbers.
const CHECKED: [(&str, &str); 5] = [
    ("checked_add", "+"),
    ("checked_sub", "-"),
    ("checked_mul", "*"),
    ("checked_rem", "%"),
    ("checked_neg", "Negative"),
];

/// Whether a stored value can take the new type.
pub(super) fn can_convert(old: &DataType, new: &DataType) -> bool {
    old == new || (old, new) == (&DataType::Int64, &DataType::Float64)
}

/// Whether doubles hold all of its whole numbers.
pub(super) fn is_exact(column: &ArrayRef) -> bool {
    let numbers = column.as_primitive_opt::<Int64Type>().into_iter().flatten().flatten();
    numbers.into_iter().all(|number| (-EXACT_MAX..=EXACT_MAX).contains(&number))
}

/// The operations of an analyzed plan, each with as much of its operands' types as its result depends on.
pub(super) fn operations(plan: &LogicalPlan) -> Result<Vec<String>> {
    let mut all = Vec::new();
    plan.apply_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        if let LogicalPlan::Join(join) = node {
            all.extend(join.on.iter().map(|(key, _)| kind(&type_of(key, &schema)).to_string()));
        }
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                all.extend(operation(expr, &schema)?);
                Ok(Continue)
            })
        })
    })?;
    Ok(all)
}

fn operation(expr: &Expr, schema: &DFSchema) -> Result<Option<String>> {
    use Operator::{
        Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, Minus, Modulo, Multiply, NotEq, Plus,
    };
    let mut operands = Vec::new();
    expr.apply_children(|operand| {
        operands.push(type_of(operand, schema));
        Ok(Continue)
    })?;
    let function = |name: &str| match CHECKED.iter().find(|(checked, _)| *checked == name) {
        Some((_, operator)) => ((*operator).to_owned(), true),
        None => (name.to_owned(), OF_ANY_NUMBER.contains(&name)),
    };
    let is_cast = match expr {
        Expr::ScalarFunction(call) => ["checked_cast", "clamped_nanoseconds"].contains(&call.name()),
        other => matches!(other, Expr::Cast(_) | Expr::TryCast(_)),
    };
    let (name, takes_any_number) = match expr {
        Expr::Column(_) | Expr::Alias(_) | Expr::Literal(..) | Expr::IsNull(_) | Expr::IsNotNull(_) => {
            return Ok(None);
        }
        _ if is_cast => match kind(&type_of(expr, schema)) {
            to if to == kind(&operands[0]) || operands[0].is_null() => return Ok(None),
            to => (to.to_string(), false),
        },
        Expr::BinaryExpr(binary) => {
            let compares =
                matches!(binary.op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom);
            (binary.op.to_string(), compares || matches!(binary.op, Plus | Minus | Multiply | Modulo))
        }
        Expr::ScalarFunction(call) => function(call.name()),
        Expr::AggregateFunction(call) => function(call.func.name()),
        Expr::Between(_) | Expr::InList(_) | Expr::InSubquery(_) | Expr::Case(_) | Expr::Negative(_) => {
            (expr.variant_name().to_owned(), true)
        }
        other => (other.variant_name().to_owned(), false),
    };
    if takes_any_number {
        operands = operands.iter().map(kind).collect();
    }
    Ok((!OF_ANY_TYPE.contains(&&*name)).then(|| format!("{name} {operands:?}")))
}

fn type_of(expr: &Expr, schema: &DFSchema) -> DataType {
    expr.get_type(schema).unwrap_or(DataType::Null)
}

/// One type stands for all numbers, and one for all units of time.
fn kind(data_type: &DataType) -> DataType {
    match data_type {
        number if number.is_numeric() => DataType::Float64,
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Nanosecond, zone.clone()),
        other => other.clone(),
    }
}
