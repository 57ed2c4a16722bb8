//! Writes out the comparisons of rows, such as `(a, b) < (1, 2)`. DataFusion compares structs, in which NULL is an ordinary value.

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, Query, UnaryOperator};

use super::template::{self, call_of};

fn fields(expr: &Expr) -> Option<Vec<Expr>> {
    match expr {
        Expr::Tuple(fields) => Some(fields.clone()),
        Expr::Nested(inner) => fields(inner),
        _ => call_of(expr)
            .filter(|(name, _)| name == "row")
            .map(|(_, fields)| fields.into_iter().cloned().collect()),
    }
}

fn pairs(left: &Expr, right: &Expr) -> Option<Vec<[Expr; 2]>> {
    let (left, right) = (fields(left)?, fields(right)?);
    (left.len() == right.len()).then(|| left.into_iter().zip(right).map(<[_; 2]>::from).collect())
}

/// Joins tests as a balanced tree, because a long chain would be walked recursively.
pub(super) fn join(op: &BinaryOperator, mut tests: Vec<Expr>) -> Option<Expr> {
    if tests.len() < 2 {
        return tests.pop();
    }
    let right = tests.split_off(tests.len() / 2);
    Some(Expr::BinaryOp {
        left: Box::new(join(op, tests)?),
        op: op.clone(),
        right: Box::new(join(op, right)?),
    })
}

fn all(test: &str, pairs: &[[Expr; 2]]) -> Option<Expr> {
    join(&BinaryOperator::And, pairs.iter().map(|pair| template::expr(test, pair)).collect())
}

fn negate_if(is_negated: bool, test: Expr) -> Expr {
    if is_negated { Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(test) } } else { test }
}

pub(super) fn rewrite(expr: &mut Expr) {
    if let Some(written_out) = write_out(expr) {
        *expr = Expr::Nested(Box::new(written_out));
    }
}

fn write_out(expr: &Expr) -> Option<Expr> {
    use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or, Overlaps};
    match expr {
        Expr::BinaryOp { left, op: op @ (Eq | NotEq), right } => {
            Some(negate_if(*op == NotEq, all("_0 = _1", &pairs(left, right)?)?))
        }
        Expr::BinaryOp { left, op: op @ (Lt | LtEq | Gt | GtEq), right } => {
            let (mut pairs, strictly) =
                (pairs(left, right)?, if matches!(op, Lt | LtEq) { "<" } else { ">" });
            let last = template::expr(&format!("_0 {op} _1"), &pairs.pop()?);
            let step = format!("CASE WHEN _0 = _1 THEN _2 ELSE _0 {strictly} _1 END");
            Some(
                pairs
                    .into_iter()
                    .rev()
                    .fold(last, |rest, [left, right]| template::expr(&step, &[left, right, rest])),
            )
        }
        Expr::BinaryOp { left, op: Overlaps, right } => {
            let ends = <[_; 2]>::try_from(pairs(left, right)?).ok()?.concat();
            // PostgreSQL treats a NULL end as unknown, in a way that depends on the others.
            let test = "CASE WHEN least(_0, _2) > least(_1, _3) THEN CASE WHEN least(_0, _2) < CASE WHEN num_nulls(_1, _3) = 0 THEN greatest(_1, _3) END THEN true \
                WHEN num_nulls(_0, _1, _2, _3) = 0 THEN false END \
                WHEN least(_0, _2) < least(_1, _3) THEN CASE WHEN least(_1, _3) < CASE WHEN num_nulls(_0, _2) = 0 THEN greatest(_0, _2) END THEN true \
                WHEN num_nulls(_0, _1, _2, _3) = 0 THEN false END \
                WHEN num_nulls(_0, _1, _2, _3) = 0 THEN true END";
            Some(template::expr(test, &ends))
        }
        Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => Some(negate_if(
            matches!(expr, Expr::IsDistinctFrom(..)),
            all("_0 IS NOT DISTINCT FROM _1", &pairs(left, right)?)?,
        )),
        Expr::IsNull(row) => {
            join(&And, fields(row)?.into_iter().map(|field| Expr::IsNull(Box::new(field))).collect())
        }
        Expr::IsNotNull(row) => {
            join(&And, fields(row)?.into_iter().map(|field| Expr::IsNotNull(Box::new(field))).collect())
        }
        Expr::InList { expr: row, list, negated } => {
            let tests = list.iter().map(|item| all("_0 = _1", &pairs(row, item)?)).collect::<Option<_>>()?;
            Some(negate_if(*negated, join(&Or, tests)?))
        }
        Expr::InSubquery { expr: row, subquery, negated } => {
            let row = fields(row)?;
            let tests = [has_row(&row, subquery, "")?, has_row(&row, subquery, " IS NULL")?];
            Some(negate_if(
                *negated,
                template::expr("CASE WHEN _0 THEN true WHEN _1 THEN NULL ELSE false END", &tests),
            ))
        }
        _ => None,
    }
}

/// Rewrites `(a, b) IN (SELECT …)` where NULL counts as false, so that it becomes a join.
pub(super) fn rewrite_condition(condition: &mut Expr) {
    if let Expr::InSubquery { expr: row, subquery, negated: false } = condition
        && let Some(test) = fields(row).and_then(|row| has_row(&row, subquery, ""))
    {
        *condition = test;
    }
}

/// Tests whether the query has a row whose equality with `row` is true, or satisfies the postfix `test`.
fn has_row(row: &[Expr], query: &Query, test: &str) -> Option<Expr> {
    let names: Vec<_> = (0..row.len()).map(|at| format!("__field{at}")).collect();
    let equalities: Vec<_> = names.iter().enumerate().map(|(at, name)| format!("_{at} = {name}")).collect();
    let text = format!(
        "EXISTS (SELECT 1 FROM _query AS __rows ({}) WHERE ({}){test})",
        names.join(", "),
        equalities.join(" AND ")
    );
    (!row.is_empty()).then(|| template::expr_with_query(&text, row, Some(query)))
}
