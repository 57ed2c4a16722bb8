//! Implements `x op ANY(list)` with SQL's three-valued logic, which DataFusion has only for `ALL`.
//!
//! Contract: the result is true if the comparison is true for any item. Otherwise it is NULL if the comparison is NULL for any item, or if
//! the list is NULL. So it is false for an empty list, whatever `x` is. `= ANY` of a constant list becomes `IN`, which can use indexes and
//! filters.

use std::{
    mem::{replace, take},
    ops::ControlFlow,
    sync::Arc,
};

use datafusion::{
    arrow::{
        array::{Array, AsArray as _, BooleanArray, make_comparator},
        compute::{SortOptions, cast},
        datatypes::DataType,
    },
    common::{ScalarValue, tree_node::TreeNode as _, utils::take_function_args},
    error::Result,
    logical_expr::{
        BinaryExpr, ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        Volatility, binary_expr, lit,
        simplify::{ExprSimplifyResult, SimplifyContext},
    },
    sql::sqlparser::ast::{self, BinaryOperator, UnaryOperator, Value, VisitorMut},
};

use crate::operators::call;

/// The name of the function that `x = ANY(list)` is planned as. Its first argument is the list.
pub const EQUALS_ANY: &str = "equals_any";

/// Rewrites `ANY` over a list to `equals_any` or to a negated `ALL`. `ANY` over a subquery is unchanged.
pub(crate) struct AnyRewriter;

impl VisitorMut for AnyRewriter {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let ast::Expr::AnyOp { left, compare_op, right, .. } = expr else { return ControlFlow::Continue(()) };
        if matches!(**right, ast::Expr::Subquery(_)) {
            return ControlFlow::Continue(());
        }
        let opposite = match compare_op {
            Eq => None,
            NotEq => Some(Eq),
            Lt => Some(GtEq),
            LtEq => Some(Gt),
            Gt => Some(LtEq),
            GtEq => Some(Lt),
            _ => return ControlFlow::Continue(()),
        };
        let [left, right] = [left, right].map(|side| replace(&mut **side, ast::Expr::value(Value::Null)));
        *expr = match opposite {
            None => call(EQUALS_ANY, vec![right, left]),
            Some(compare_op) => {
                let all = ast::Expr::AllOp { left: Box::new(left), compare_op, right: Box::new(right) };
                ast::Expr::Nested(Box::new(ast::Expr::UnaryOp {
                    op: UnaryOperator::Not,
                    expr: Box::new(all),
                }))
            }
        };
        ControlFlow::Continue(())
    }
}

/// Builds an `IN` test with the NULL items moved out of the list. DataFusion merges the lists of one column as sets, and would treat NULL
/// as an ordinary value.
pub(crate) fn in_list(needle: Expr, mut items: Vec<Expr>, is_negated: bool) -> Expr {
    let count = items.len();
    items.retain(|item| !is_null(item));
    let has_null = items.len() < count;
    let test = if items.is_empty() { lit(is_negated) } else { needle.in_list(items, is_negated) };
    let unknown = lit(ScalarValue::Boolean(None));
    match (has_null, is_negated) {
        (false, _) => test,
        (true, false) => test.or(unknown),
        (true, true) => test.and(unknown),
    }
}

/// Inserts a neutral operand between two list tests of the same `x` in an `AND` or an `OR`, and returns whether it did. DataFusion would
/// intersect the lists, and simplify an empty result to true or false even where `x` is NULL.
pub(crate) fn prevent_in_list_merge(BinaryExpr { left, op, right }: &mut BinaryExpr) -> bool {
    let (Some((needle, is_negated)), Some((other, is_other_negated))) =
        (in_list_candidate(left), in_list_candidate(right))
    else {
        return false;
    };
    let neutral = match op {
        Operator::And => Operator::IsNotDistinctFrom,
        Operator::Or if is_negated || is_other_negated => Operator::IsDistinctFrom,
        _ => return false,
    };
    // The neutral operand copies `x`, so an `x` with nested conditions is skipped: its copies would multiply.
    let is_condition =
        |expr: &Expr| Ok(matches!(expr, Expr::BinaryExpr(both) if both.op.is_logic_operator()));
    if needle != other || needle.is_volatile() || needle.exists(is_condition).unwrap_or(true) {
        return false;
    }
    let neutral = binary_expr(needle.clone(), neutral, needle.clone());
    **left = binary_expr(take(&mut **left), *op, neutral);
    true
}

/// If the optimizer may turn the test into an `IN` list, returns the tested expression and whether the test is negated.
fn in_list_candidate(mut test: &Expr) -> Option<(&Expr, bool)> {
    let (mut is_negated, mut is_in_or) = (false, false);
    loop {
        match test {
            Expr::Not(inner) => (test, is_negated) = (&**inner, !is_negated),
            Expr::BinaryExpr(BinaryExpr { op: Operator::Or, right, .. }) => {
                (test, is_in_or) = (&**right, true)
            }
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) if is_in_or => {
                return Some((if left.as_literal().is_some() { &**right } else { &**left }, is_negated));
            }
            Expr::InList(list) => return Some((&*list.expr, list.negated != is_negated)),
            Expr::ScalarFunction(call) if call.name() == EQUALS_ANY => {
                return Some((call.args.get(1)?, is_negated));
            }
            _ => return None,
        }
    }
}

/// Returns whether the expression is a NULL of any type, as a literal or a bound parameter.
pub(crate) fn is_null(expr: &Expr) -> bool {
    match expr {
        Expr::Alias(alias) => is_null(&alias.expr),
        Expr::Cast(cast) => is_null(&cast.expr),
        _ => expr.as_literal().is_some_and(ScalarValue::is_null),
    }
}

pub(crate) fn equals_any() -> ScalarUDF {
    EqualsAny(Signature::array_and_element(Volatility::Immutable)).into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct EqualsAny(Signature);

impl ScalarUDFImpl for EqualsAny {
    fn name(&self) -> &str {
        EQUALS_ANY
    }

    /// Returns DataFusion's name for `= ANY`, because stored views rely on it for columns without an alias.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let names: Vec<_> = args.iter().map(|arg| arg.schema_name().to_string()).collect();
        Ok(format!("array_has({})", names.join(",")))
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn simplify(&self, args: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        let [list, needle] = take_function_args(EQUALS_ANY, args)?;
        let items = match list {
            Expr::Literal(list, _) if list.is_null() => {
                return Ok(ExprSimplifyResult::Simplified(lit(ScalarValue::Boolean(None))));
            }
            Expr::Literal(ScalarValue::List(list), _) => {
                let items = list.value(0);
                (0..items.len())
                    .map(|at| ScalarValue::try_from_array(&items, at).map(lit))
                    .collect::<Result<_>>()?
            }
            Expr::ScalarFunction(list) if list.name() == "make_array" => list.args,
            list => return Ok(ExprSimplifyResult::Original(vec![list, needle])),
        };
        Ok(ExprSimplifyResult::Simplified(in_list(needle, items, false)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [lists, needle] = take_function_args(EQUALS_ANY, call.args)?;
        let needle = needle.into_array(call.number_rows)?;
        // Convert a constant list to one row, instead of repeating it for each row.
        let lists = cast(&lists.into_array(1)?, &DataType::new_large_list(needle.data_type().clone(), true))?;
        let lists = lists.as_list::<i64>();
        let compare = make_comparator(lists.values(), &needle, SortOptions::default())?;
        let (null_items, null_needles) = (lists.values().logical_nulls(), needle.logical_nulls());
        let result = |row: usize| {
            let list = row % lists.len();
            if lists.is_null(list) {
                return None;
            }
            let mut result = Some(false);
            for item in lists.value_offsets()[list] as usize..lists.value_offsets()[list + 1] as usize {
                if null_needles.as_ref().is_some_and(|nulls| nulls.is_null(row))
                    || null_items.as_ref().is_some_and(|nulls| nulls.is_null(item))
                {
                    result = None;
                } else if compare(item, row).is_eq() {
                    return Some(true);
                }
            }
            result
        };
        Ok(ColumnarValue::Array(Arc::new((0..needle.len()).map(result).collect::<BooleanArray>())))
    }
}
