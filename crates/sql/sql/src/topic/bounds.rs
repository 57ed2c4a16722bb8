//! Derives from a query's filters the partitions, offsets, timestamps and keys that a scan has to read. It performs no I/O.
//!
//! Contract: every record that passes the filters lies within the bounds. Partition and offset bounds are exact. Timestamp and key bounds
//! may also include other records, so DataFusion applies those filters again.

use datafusion::{
    common::ScalarValue,
    logical_expr::{
        Between, BinaryExpr, Expr, Operator, TableProviderFilterPushDown, expr::InList,
        utils::split_conjunction,
    },
};
use klamm_client::Filter;
use klamm_sql_core::bytes::from_text;

use super::hidden;

/// The part of a topic that a scan has to read. `None` in any field means unbounded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ScanBounds {
    /// The lowest and highest partition, inclusive.
    pub(crate) partitions: (Option<i64>, Option<i64>),
    /// The lowest and highest offset, inclusive.
    pub(crate) offsets: (Option<i64>, Option<i64>),
    /// The earliest timestamp, in milliseconds. There is no upper bound, because records are not ordered by timestamp.
    pub(crate) since_ms: Option<i64>,
    /// The wanted keys in their text form, from which the broker's fetch filter is built.
    pub(crate) keys: Option<Vec<String>>,
}

impl ScanBounds {
    pub(crate) fn of<'a>(conditions: impl IntoIterator<Item = &'a Expr>) -> Self {
        let mut bounds = Self::default();
        conditions.into_iter().flat_map(split_conjunction).for_each(|one| bounds.narrow(one));
        bounds
    }

    /// Returns a fetch filter that makes the broker send only the wanted keys. Filters compare text, so it returns `None` if a key is not
    /// UTF-8, and also if there are too many keys.
    pub(crate) fn filter(&self) -> Option<Filter> {
        let literal =
            |key: &String| Some(format!("'{}'", str::from_utf8(&from_text(key)).ok()?.replace('\'', "''")));
        let keys = self.keys.as_ref()?.iter().map(literal).collect::<Option<Vec<_>>>()?;
        format!("key in ({})", keys.join(", ")).parse().ok()
    }

    /// Returns whether the bounds enforce a condition exactly, partially or not at all.
    pub(crate) fn pushdown_support(condition: &Expr) -> TableProviderFilterPushDown {
        let is_comparison =
            matches!(condition, Expr::BinaryExpr(BinaryExpr { op, .. }) if *op != Operator::And);
        match Self::of([condition]) {
            bounds if bounds == Self::default() => TableProviderFilterPushDown::Unsupported,
            Self { since_ms: None, keys: None, .. } if is_comparison => TableProviderFilterPushDown::Exact,
            _ => TableProviderFilterPushDown::Inexact,
        }
    }

    fn narrow(&mut self, condition: &Expr) {
        if let Some(keys) = keys(condition) {
            self.keys = Some(keys);
        }
        match condition {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match (&**left, &**right) {
                (Expr::Column(column), Expr::Literal(value, _)) => {
                    self.narrow_by_comparison(&column.name, *op, value)
                }
                (Expr::Literal(value, _), Expr::Column(column)) => {
                    if let Some(op) = op.swap() {
                        self.narrow_by_comparison(&column.name, op, value);
                    }
                }
                _ => {}
            },
            Expr::Between(Between { expr, negated: false, low, high }) => {
                if let (Expr::Column(column), Expr::Literal(low, _), Expr::Literal(high, _)) =
                    (&**expr, &**low, &**high)
                {
                    self.narrow_by_comparison(&column.name, Operator::GtEq, low);
                    self.narrow_by_comparison(&column.name, Operator::LtEq, high);
                }
            }
            _ => {}
        }
    }

    fn narrow_by_comparison(&mut self, column: &str, op: Operator, value: &ScalarValue) {
        let at_least = |old: &mut Option<i64>, new| *old = Some(old.map_or(new, |old| old.max(new)));
        let at_most = |old: &mut Option<i64>, new| *old = Some(old.map_or(new, |old| old.min(new)));
        match (column, op) {
            (hidden::PARTITION | hidden::OFFSET, op) => {
                let Some(value) = as_integer(value) else { return };
                let (min, max) =
                    if column == hidden::OFFSET { &mut self.offsets } else { &mut self.partitions };
                match op {
                    Operator::Eq => {
                        at_least(min, value);
                        at_most(max, value);
                    }
                    Operator::GtEq => at_least(min, value),
                    Operator::Gt => at_least(min, value.saturating_add(1)),
                    Operator::LtEq => at_most(max, value),
                    Operator::Lt => at_most(max, value.saturating_sub(1)),
                    _ => {}
                }
            }
            (hidden::TIMESTAMP, Operator::Eq | Operator::Gt | Operator::GtEq) => {
                if let Some(ms) = as_timestamp_ms(value) {
                    at_least(&mut self.since_ms, ms);
                }
            }
            _ => {}
        }
    }
}

/// Extracts the keys from `_key = …`, from `_key IN (…)`, and from an `OR` of such conditions.
fn keys(condition: &Expr) -> Option<Vec<String>> {
    let is_key = |expr: &Expr| matches!(expr, Expr::Column(column) if column.name == hidden::KEY);
    let text = |expr: &Expr| Some(expr.as_literal()?.try_as_str()??.to_owned());
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            Some([keys(left)?, keys(right)?].concat())
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) if is_key(left) => {
            Some(vec![text(right)?])
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) if is_key(right) => {
            Some(vec![text(left)?])
        }
        Expr::InList(InList { expr, list, negated: false }) if is_key(expr) => {
            list.iter().map(text).collect()
        }
        _ => None,
    }
}

fn as_integer(value: &ScalarValue) -> Option<i64> {
    match value {
        ScalarValue::Int64(value) => *value,
        ScalarValue::Int32(value) => value.map(i64::from),
        _ => None,
    }
}

fn as_timestamp_ms(value: &ScalarValue) -> Option<i64> {
    match value {
        ScalarValue::TimestampSecond(value, _) => value.map(|value| value.saturating_mul(1000)),
        ScalarValue::TimestampMillisecond(value, _) => *value,
        ScalarValue::TimestampMicrosecond(value, _) => value.map(|value| value.div_euclid(1000)),
        ScalarValue::TimestampNanosecond(value, _) => value.map(|value| value.div_euclid(1_000_000)),
        _ => None,
    }
}

#[cfg(test)]
#[test]
fn conditions_narrow_the_bounds() {
    use datafusion::prelude::{col, lit};
    let offset = || col(hidden::OFFSET);
    let bounds =
        ScanBounds::of([&offset().gt(lit(5_i64)).and(offset().lt(lit(9_i64))), &offset().gt_eq(lit(2_i64))]);
    assert_eq!(bounds.offsets, (Some(6), Some(8)));
    assert_eq!(ScanBounds::of([&lit(5_i64).eq(offset())]).offsets, (Some(5), Some(5)));
    assert_eq!(ScanBounds::of([&offset().between(lit(1_i64), lit(2_i64))]).offsets, (Some(1), Some(2)));
    assert_eq!(ScanBounds::of([&col(hidden::KEY).eq(lit("a"))]).keys.unwrap(), ["a"]);
    let several = col(hidden::KEY).in_list(vec![lit("a"), lit("b")], false).or(lit("c").eq(col(hidden::KEY)));
    assert_eq!(ScanBounds::of([&several]).keys.unwrap(), ["a", "b", "c"]);
    assert_eq!(ScanBounds::of([&several.or(offset().eq(lit(1_i64)))]).keys, None);
    let since = lit(ScalarValue::TimestampNanosecond(Some(5_999_999), None));
    assert_eq!(ScanBounds::of([&col(hidden::TIMESTAMP).gt_eq(since)]).since_ms, Some(5));
    let support = |condition: Expr| format!("{:?}", ScanBounds::pushdown_support(&condition));
    assert_eq!(support(col(hidden::PARTITION).lt(lit(2))), "Exact");
    assert_eq!(support(offset().eq(lit(1_i64)).and(col("a").eq(lit(1)))), "Inexact");
    assert_eq!(support(offset().eq(lit(1_i64)).or(offset().eq(lit(2_i64)))), "Unsupported");
}
