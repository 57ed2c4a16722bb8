//! The array functions and operators that catalog queries use. They know that the subscripts of a vector, such as `pg_index.indkey`,
//! start at 0.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{Array as _, ArrayRef, AsArray as _, Int32Array, ListArray, StructArray},
        datatypes::{DataType, Field, Fields},
    },
    common::{DFSchema, ScalarValue, exec_err, plan_datafusion_err, plan_err},
    error::Result,
    logical_expr::{
        ColumnarValue, Expr, ExprSchemable as _, GetFieldAccess, ScalarFunctionArgs, ScalarUDF,
        ScalarUDFImpl, Signature, Volatility, lit,
        planner::{ExprPlanner, PlannerResult, RawBinaryExpr, RawFieldAccessExpr},
    },
    sql::sqlparser::ast::BinaryOperator,
};

use super::cell::Cell;
use crate::{decode, types};

/// The functions whose results `syntax` unnests for `generate_subscripts` and `information_schema._pg_expandarray`.
pub(super) const SUBSCRIPTS: &str = "__subscripts";
pub(super) const NUMBERED_ITEMS: &str = "__numbered_items";
/// The functions that `syntax` calls for `array_lower` and `array_upper`.
pub(super) const LOWER_BOUND: &str = "__lower_bound";
pub(super) const UPPER_BOUND: &str = "__upper_bound";

pub(super) fn functions() -> [ScalarUDF; 4] {
    [(LOWER_BOUND, 2), (UPPER_BOUND, 2), (SUBSCRIPTS, 2), (NUMBERED_ITEMS, 1)].map(|(name, arity)| {
        ArrayFunction { name, signature: Signature::any(arity, Volatility::Immutable) }.into()
    })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ArrayFunction {
    name: &'static str,
    signature: Signature,
}

/// Returns the fields of an item `x` with its number `n`, which starts at 1 even in a vector.
fn numbered_item(item: &DataType) -> Fields {
    [Field::new("x", item.clone(), true), Field::new("n", DataType::Int32, true)].into_iter().collect()
}

impl ScalarUDFImpl for ArrayFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        let DataType::List(item) = &given[0] else {
            return plan_err!("expected an array, and got {}", given[0]);
        };
        Ok(match self.name {
            SUBSCRIPTS => DataType::new_list(DataType::Int32, true),
            NUMBERED_ITEMS => DataType::new_list(DataType::Struct(numbered_item(item.data_type())), true),
            _ => DataType::Int32,
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let lists = call.args[0].to_array(call.number_rows)?;
        let first = i64::from(types::vector_type(lists.data_type()).is_none());
        let lists = lists.as_list::<i32>();
        let Some(dimensions) = call.args.get(1) else {
            return numbered_items(lists).map(ColumnarValue::Array);
        };
        let mut results = Vec::new();
        for (list, dimension) in lists.iter().zip(Cell::from_array(&dimensions.to_array(call.number_rows)?)?)
        {
            let length = match (list, dimension.int()) {
                (Some(list), Some(1)) => list.len() as i64,
                (Some(list), Some(2..)) if list.data_type().is_nested() => {
                    return exec_err!("only the first dimension has bounds");
                }
                _ => 0,
            };
            results.push(match self.name {
                SUBSCRIPTS => Cell::list(first..first + length),
                _ if length == 0 => Cell::Null,
                LOWER_BOUND => first.into(),
                _ => (first + length - 1).into(),
            });
        }
        Cell::to_array(&results.iter().collect::<Vec<_>>(), call.return_type()).map(ColumnarValue::Array)
    }
}

fn numbered_items(lists: &ListArray) -> Result<ArrayRef> {
    let mut numbers = vec![0; lists.values().len()];
    for bounds in lists.value_offsets().windows(2) {
        numbers[bounds[0] as usize..bounds[1] as usize]
            .iter_mut()
            .zip(1..)
            .for_each(|(slot, number)| *slot = number);
    }
    let columns = vec![Arc::clone(lists.values()), Arc::new(Int32Array::from(numbers))];
    let items = StructArray::try_new(numbered_item(&lists.value_type()), columns, None)?;
    let field = Arc::new(Field::new_list_field(items.data_type().clone(), true));
    Ok(Arc::new(ListArray::try_new(field, lists.offsets().clone(), Arc::new(items), lists.nulls().cloned())?))
}

/// Returns the items of an array literal such as `{a,b}`, or `None` if the text is not one.
pub(super) fn literal_items(text: &str) -> Option<Vec<Cell>> {
    let items = decode::text_array_elements(text.as_bytes())?;
    Some(
        items
            .into_iter()
            .map(|item| item.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).into())
            .collect(),
    )
}

/// Plans the subscripts of vectors, and comparisons of arrays with literals such as `'{0}'`.
#[derive(Debug)]
pub(super) struct ArrayPlanner;

impl ExprPlanner for ArrayPlanner {
    fn plan_field_access(
        &self,
        mut access: RawFieldAccessExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawFieldAccessExpr>> {
        if access.expr.get_type(schema).is_ok_and(|data_type| types::vector_type(&data_type).is_some()) {
            match &mut access.field_access {
                GetFieldAccess::ListIndex { key } => **key = (**key).clone() + lit(1_i64),
                _ => return plan_err!("a vector takes only a single subscript"),
            }
        }
        Ok(PlannerResult::Original(access))
    }

    fn plan_binary_op(
        &self,
        mut binary: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if matches!(binary.op, BinaryOperator::Eq | BinaryOperator::NotEq)
            && let Expr::Literal(literal, _) = &binary.right
            && let Some(Some(text)) = literal.try_as_str()
            && text.starts_with('{')
            && let Ok(list @ DataType::List(_)) = binary.left.get_type(schema)
        {
            let items = literal_items(text)
                .ok_or_else(|| plan_datafusion_err!("{text:.200} is not a valid array"))?;
            let texts = Cell::to_array(&[&Cell::List(items)], &DataType::new_list(DataType::Utf8, true))?;
            binary.right = lit(ScalarValue::try_from_array(&texts, 0)?.cast_to(&list)?);
        }
        Ok(PlannerResult::Original(binary))
    }
}
