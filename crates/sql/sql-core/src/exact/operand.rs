//! What the rules in `numbers` and `times` are given: the expressions that meet, and how their statement picks its types.

use datafusion::{
    arrow::datatypes::DataType,
    common::{DFSchema, ScalarValue, tree_node::TreeNode as _},
    logical_expr::{Expr, ExprSchemable as _, cast, lit},
};

use super::{digits::Digits, literal, overflow::Reporter};
use crate::number::Number;

/// How a statement picks its types.
pub(super) struct Context<'a> {
    pub(super) reporter: &'a Reporter,
    /// It runs again after an overflow.
    pub(super) is_wide: bool,
    /// Its results have DataFusion's types. Those of an `INSERT` or an `UPDATE` are cast to their columns, so they may have any.
    pub(super) keeps_types: bool,
    /// It is the condition of an `UPDATE` or a `DELETE`. Delta's log has that as text, and no text for decimals beyond 38 digits.
    pub(super) is_logged: bool,
}

/// An expression that meets others.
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
        literal(&self.expr)
            .and_then(|value| decimal_literal(value, to))
            .unwrap_or_else(|| cast(self.expr.clone(), to.clone()))
    }
}

/// A literal as a decimal literal, so that conditions with it are pushed down.
fn decimal_literal(value: &ScalarValue, to: &DataType) -> Option<Expr> {
    let DataType::Decimal128(precision, scale) = *to else { return None };
    let text = value.to_string();
    let number = Number::parse(text.trim())
        .filter(|number| Digits::of_type(to).is_some_and(|held| held.hold(Digits::of(number))))?;
    Some(lit(ScalarValue::Decimal128(Some(number.scaled(scale)?.0.to_i128()?), precision, scale)))
}
