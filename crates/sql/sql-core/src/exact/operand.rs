//! The inputs of the coercion rules in `numbers` and `times`: the operands, and the statement's policy for choosing types.

use datafusion::{
    arrow::datatypes::DataType,
    common::{DFSchema, ScalarValue, tree_node::TreeNode as _},
    logical_expr::{Expr, ExprSchemable as _, cast, lit},
};

use super::{digits::Digits, literal_value, overflow::PrecisionLossReporter};
use crate::number::Number;

/// The properties of a statement that determine how its operands are coerced.
pub(super) struct CoercionContext<'a> {
    pub(super) reporter: &'a PrecisionLossReporter,
    pub(super) rules: crate::legacy::Rules,
    /// Whether the statement is being retried with wider types after an overflow.
    pub(super) is_wide: bool,
    /// Whether the results must have DataFusion's types. The values of an `INSERT` or an `UPDATE` are cast to their columns, so they may
    /// have any type.
    pub(super) keeps_default_types: bool,
    /// Whether the statement is an `INSERT`, an `UPDATE` or a `DELETE`.
    pub(super) writes: bool,
    /// Returns whether an expression derives from a quotient or an average of decimals.
    pub(super) has_quotient: &'a dyn Fn(&Expr) -> bool,
}

/// An expression that needs a common type with other expressions, together with its own type.
pub(super) struct Operand {
    pub(super) expr: Expr,
    pub(super) data_type: DataType,
}

impl Operand {
    pub(super) fn new(expr: &Expr, schema: &DFSchema) -> Option<Self> {
        Some(Self { data_type: expr.get_type(schema).ok()?, expr: expr.clone() })
    }

    pub(super) fn is_constant(&self) -> bool {
        let varies = |expr: &Expr| {
            Ok(matches!(
                expr,
                Expr::Column(_)
                    | Expr::OuterReferenceColumn(..)
                    | Expr::ScalarSubquery(_)
                    | Expr::AggregateFunction(_)
                    | Expr::WindowFunction(_)
            ))
        };
        !self.expr.exists(varies).unwrap_or(true)
    }

    pub(super) fn cast(&self, to: &DataType) -> Expr {
        if self.data_type == *to {
            return self.expr.clone();
        }
        literal_value(&self.expr)
            .and_then(|value| decimal_literal(value, to))
            .unwrap_or_else(|| cast(self.expr.clone(), to.clone()))
    }
}

/// Converts a literal to a decimal literal instead of wrapping it in a cast, so that conditions that use it can be pushed down.
fn decimal_literal(value: &ScalarValue, to: &DataType) -> Option<Expr> {
    let DataType::Decimal128(precision, scale) = *to else { return None };
    let text = value.to_string();
    let number = Number::parse(text.trim()).filter(|number| {
        Digits::of_type(to).is_some_and(|available| available.can_hold(Digits::of(number)))
    })?;
    Some(lit(ScalarValue::Decimal128(Some(number.scaled(scale)?.0.to_i128()?), precision, scale)))
}
