//! Gives `round`, `trunc`, `ceil` and `floor` of a decimal as many places as were asked for, and room for a carry. DataFusion's keep the
//! places of their argument, and fail if the result has a further digit.

use datafusion::{
    common::{DFSchema, ScalarValue},
    logical_expr::{Expr, cast},
};

use super::{digits::Digits, literal_value, operand::Operand};
use crate::marker::marker;

/// Marks an argument that has been widened, since a statement may be analyzed twice.
const WITH_ROOM: &str = "with_room";

/// Returns the expression that replaces a call of one of these functions.
pub(super) fn replace(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let places: i64 = match (call.name(), &call.args[..]) {
        (_, [Expr::ScalarFunction(inner), ..]) if inner.name() == WITH_ROOM => return None,
        ("ceil" | "floor" | "round" | "trunc", [_]) => 0,
        ("round" | "trunc", [_, places])
            if let ScalarValue::Int64(Some(places @ -38..=38)) = literal_value(places)? =>
        {
            *places
        }
        _ => return None,
    };
    let value = Operand::new(&call.args[0], schema).filter(|value| value.data_type.is_decimal())?;
    let digits = Digits::of_type(&value.data_type)?;
    let drops_digits = places < digits.scale.into();
    let rounded =
        Digits { whole: digits.whole + u32::from(drops_digits), scale: places.max(0) as u32 }.data_type();
    if call.name() == "round" && places >= 0 || !drops_digits {
        return Some(value.cast(&rounded));
    }
    let mut call = call.clone();
    call.args[0] =
        marker(WITH_ROOM).call(vec![value.cast(&Digits { whole: digits.whole + 1, ..digits }.data_type())]);
    Some(cast(Expr::ScalarFunction(call), rounded))
}
