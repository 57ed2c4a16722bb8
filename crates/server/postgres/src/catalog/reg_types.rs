//! Translates casts to `regclass` and its relatives. In PostgreSQL such a value is an OID that is shown as a name, and DataFusion has no
//! such type.
//!
//! Contract: the cast gives the name. It gives the OID where it is compared, cast to a number or passed to a catalog function.

use datafusion::sql::sqlparser::ast::{BinaryOperator, DataType, Expr, SelectItem, SetExpr};

use super::{
    expression::{arguments, call, called_name, take, text},
    functions::{self, TO_FUNCTION_NAME, TO_NAME, TO_OID},
};

const KINDS: [&str; 4] = ["regclass", "regtype", "regnamespace", "regrole"];

/// Translates one expression, whose operands are already translated. Returns true if it looks up a relation.
pub(super) fn translate(expr: &mut Expr) -> bool {
    let name = called_name(expr);
    match expr {
        Expr::Cast { expr: operand, data_type, .. } => {
            let kind = data_type.to_string().to_lowercase();
            if KINDS.contains(&&*kind) {
                use_oid(operand);
                *expr = named(call(TO_OID, vec![take(operand), text(&kind)]), &kind);
                return kind == "regclass";
            } else if kind == "regproc" {
                *expr = call(TO_FUNCTION_NAME, vec![take(operand)]);
            } else if matches!(
                data_type,
                DataType::Int(_)
                    | DataType::Integer(_)
                    | DataType::Int4(_)
                    | DataType::BigInt(_)
                    | DataType::Int8(_)
            ) {
                use_oid(operand);
            }
        }
        Expr::BinaryOp { left, op, right } if *op != BinaryOperator::StringConcat => {
            use_oids(vec![left, right])
        }
        Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. } => use_oids(vec![left, right]),
        Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => {
            use_oids(vec![left, right])
        }
        Expr::InList { expr, list, .. } => use_oids([&mut **expr].into_iter().chain(list).collect()),
        Expr::InSubquery { expr, subquery, .. } => {
            use_oids([&mut **expr].into_iter().chain(only_result(&mut subquery.body)).collect())
        }
        Expr::Function(_) if name.as_deref().and_then(functions::find).is_some() => {
            use_oids(arguments(expr));
            if let Some(kind) = name.as_deref().and_then(|name| name.strip_prefix("to_")) {
                *expr = named(take(expr), kind);
            }
        }
        _ => {}
    }
    false
}

fn named(oid: Expr, kind: &str) -> Expr {
    call(TO_NAME, vec![oid, text(kind)])
}

fn use_oids(operands: Vec<&mut Expr>) {
    operands.into_iter().for_each(use_oid);
}

/// Replaces the name that a translated cast gives by its OID.
fn use_oid(expr: &mut Expr) {
    let is_name = called_name(expr).is_some_and(|name| name == TO_NAME) && !arguments(expr).is_empty();
    match expr {
        Expr::Nested(inner) => use_oid(inner),
        Expr::Subquery(query) => only_result(&mut query.body).into_iter().for_each(use_oid),
        Expr::Array(array) => array.elem.iter_mut().for_each(use_oid),
        _ if is_name => *expr = take(arguments(expr).swap_remove(0)),
        _ => {}
    }
}

fn only_result(query: &mut SetExpr) -> Option<&mut Expr> {
    let SetExpr::Select(select) = query else { return None };
    let [SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }] = &mut select.projection[..]
    else {
        return None;
    };
    Some(expr)
}
