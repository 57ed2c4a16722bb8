//! Turns subqueries into joins. DataFusion does that only for some forms, and gives wrong rows for others.
//!
//! A subquery is evaluated once for its *domain*: the distinct values that the outer rows have in the columns to which it refers. Its rows
//! then have those values as *keys*, by which they are joined to the outer rows (Neumann and Kemper, "Unnesting Arbitrary Queries").
//!
//! `domain` evaluates a plan for a domain, `references` finds and replaces references to outer queries, and `simple` names the forms that
//! are left to DataFusion, which needs no domain for them.

mod domain;
mod references;
mod simple;

use std::{cell::RefCell, sync::Arc};

use datafusion::{
    common::{
        Column, ScalarValue, not_impl_err,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    functions_aggregate::expr_fn::{count, first_value, max, min},
    logical_expr::{
        Expr, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Operator, Subquery, binary_expr,
        expr::{Exists, InSubquery, SetComparison, SetQuantifier},
        lit, scalar_subquery,
        utils::{conjunction, split_conjunction_owned},
        when,
    },
};

use self::domain::{Domain, Keyed, Names, column, join};
use super::{functions::SINGLE_ROW, sharing};
use crate::rewrite::{columns, rewrite_node};

/// The maximum number of nodes of a plan that is copied into a domain. Nested queries would multiply the copies.
const COPIED_NODES_MAX: usize = 1000;

pub(super) fn unnest(plan: LogicalPlan) -> Result<LogicalPlan> {
    Unnester::default().plan(plan)
}

#[derive(Default)]
struct Unnester {
    names: Names,
}

impl Unnester {
    /// Unnests a plan that refers to no outer query, or only in a form of `simple`.
    fn plan(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let lateral = |node| match node {
            LogicalPlan::Join(join) if references::is_lateral(&join.right) => {
                Ok(Transformed::new(self.lateral(join)?, true, TreeNodeRecursion::Jump))
            }
            other => Ok(Transformed::no(other)),
        };
        Ok(plan.transform_down_up(lateral, |node| self.node(node).map(Transformed::yes))?.data)
    }

    fn lateral(&self, lateral: Join) -> Result<LogicalPlan> {
        if !matches!(lateral.join_type, JoinType::Inner | JoinType::Left) {
            return not_impl_err!("LATERAL is supported in inner and left joins");
        }
        let left = self.repeatable(self.plan(Arc::unwrap_or_clone(lateral.left))?)?;
        let (rows, same_keys) = self.evaluate(&lateral.right, &left)?;
        let conditions = same_keys
            .into_iter()
            .chain(lateral.filter)
            .chain(lateral.on.into_iter().map(|(left, right)| left.eq(right)));
        let joined = self.node(join(left, rows.plan, lateral.join_type, conditions)?)?;
        LogicalPlanBuilder::from(joined)
            .project(lateral.schema.columns().into_iter().map(Expr::Column))?
            .build()
    }

    /// Prepares a plan for being evaluated several times.
    fn repeatable(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let mut budget = 0..COPIED_NODES_MAX;
        if plan.exists(|_| Ok(budget.next().is_none()))? {
            return not_impl_err!(
                "the statement has too many correlated subqueries; write some of them as joins"
            );
        }
        sharing::mark(plan, &self.names.fresh("shared"))
    }

    /// Evaluates a subquery for the rows of `outer`. Also returns the conditions that join its rows to them.
    fn evaluate(&self, query: &LogicalPlan, outer: &LogicalPlan) -> Result<(Keyed, Vec<Expr>)> {
        let referenced = references::free(query)?;
        if let Some(missing) = referenced.iter().find(|column| !outer.schema().has_column(column)) {
            return not_impl_err!(
                "a subquery can't refer to {missing} here; in a grouped query, it must be in GROUP BY"
            );
        }
        let mut rows = match referenced.is_empty() {
            true => Keyed { plan: query.clone(), keys: Vec::new() },
            false => Domain::new(outer, &referenced, &self.names).evaluate(query.clone())?,
        };
        rows.plan = self.plan(rows.plan)?;
        let same_keys = same_keys(&referenced, &rows)?;
        Ok((rows, same_keys))
    }

    /// Replaces the subqueries of one node, whose inputs have none left.
    fn node(&self, node: LogicalPlan) -> Result<LogicalPlan> {
        let node = match node {
            LogicalPlan::Filter(filter) if needs_join(&filter.predicate) => {
                return self.filter(filter.predicate, Arc::unwrap_or_clone(filter.input));
            }
            node if !node.expressions().iter().any(needs_join) => node,
            LogicalPlan::Join(join) => return self.join(join),
            node @ (LogicalPlan::Projection(_)
            | LogicalPlan::Aggregate(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Window(_)) => return self.extend_input(node),
            _ => return not_impl_err!("this subquery is not supported in VALUES or LIMIT; use SELECT"),
        };
        self.inside_subqueries(node)
    }

    fn inside_subqueries(&self, node: LogicalPlan) -> Result<LogicalPlan> {
        Ok(node.map_subqueries(|query| self.plan(query).map(Transformed::yes))?.data)
    }

    /// Applies the conditions without subqueries first, which makes the domains smaller.
    fn filter(&self, predicate: Expr, mut input: LogicalPlan) -> Result<LogicalPlan> {
        let (nested, plain): (Vec<_>, Vec<_>) =
            split_conjunction_owned(predicate).into_iter().partition(needs_join);
        let (simple, general): (Vec<_>, Vec<_>) = nested.into_iter().partition(simple::is_simple_condition);
        let filter = |input, conditions| {
            conjunction(conditions)
                .map(|all| LogicalPlanBuilder::from(input).filter(all)?.build())
                .transpose()
        };
        if let Some(filtered) = filter(input.clone(), plain)? {
            input = self.inside_subqueries(filtered)?;
        }
        if let Some(filtered) = filter(input.clone(), general)? {
            input = self.extend_input(filtered)?;
        }
        filter(input.clone(), simple)?.map_or(Ok(input), |filtered| self.inside_subqueries(filtered))
    }

    /// Joins the subqueries of a node with one input to that input.
    fn extend_input(&self, node: LogicalPlan) -> Result<LogicalPlan> {
        let (result, outer) = (columns(&node), self.repeatable(node.inputs()[0].clone())?);
        let input = RefCell::new(outer.clone());
        let node = rewrite_node(node, |expr, _| self.replace(expr, &outer, &mut input.borrow_mut()))?.data;
        let node = self
            .inside_subqueries(node)?
            .map_children(|_| Ok(Transformed::yes(input.take())))?
            .data
            .recompute_schema()?;
        if columns(&node).len() == result.len() {
            Ok(node)
        } else {
            LogicalPlanBuilder::from(node).project(result)?.build()
        }
    }

    /// Joins each subquery in the condition of a join to the side to which it refers.
    fn join(&self, mut join: Join) -> Result<LogicalPlan> {
        let (result, Some(condition)) = (columns(&LogicalPlan::Join(join.clone())), join.filter.take())
        else {
            return not_impl_err!("this subquery is not supported in a join");
        };
        if join.join_type == JoinType::Inner {
            return self.filter(condition, LogicalPlan::Join(join));
        }
        let outer = [
            self.repeatable(Arc::unwrap_or_clone(join.left))?,
            self.repeatable(Arc::unwrap_or_clone(join.right))?,
        ];
        let mut sides = outer.clone();
        let condition = condition.transform_up(|expr| {
            let Some(query) = references::subquery_of(&expr) else { return Ok(Transformed::no(expr)) };
            let mut needed = references::free(&query.subquery)?;
            needed.extend(expr.column_refs().into_iter().cloned());
            match (0..2).find(|side| needed.iter().all(|column| sides[*side].schema().has_column(column))) {
                Some(side) => self.replace(expr, &outer[side], &mut sides[side]),
                None => {
                    not_impl_err!("a subquery in the ON of an outer join can refer to only one of its sides")
                }
            }
        })?;
        let [left, right] = sides.map(Arc::new);
        let join = LogicalPlan::Join(Join { left, right, filter: Some(condition.data), ..join })
            .recompute_schema()?;
        LogicalPlanBuilder::from(self.inside_subqueries(join)?).project(result)?.build()
    }

    /// Replaces a subquery with an expression of columns that it joins to `input`. `outer` is the input without such columns.
    fn replace(&self, expr: Expr, outer: &LogicalPlan, input: &mut LogicalPlan) -> Result<Transformed<Expr>> {
        let negate_if = |is_negated, test: Expr| if is_negated { !test } else { test };
        Ok(Transformed::yes(match expr {
            Expr::Exists(Exists { subquery, negated })
                if references::free(&subquery.subquery)?.is_empty() =>
            {
                let first = LogicalPlanBuilder::from(subquery.subquery).limit(0, Some(1))?;
                let rows = first.aggregate(Vec::<Expr>::new(), [count(lit(1))])?.build()?;
                negate_if(negated, scalar_subquery(Arc::new(rows)).gt(lit(0_i64)))
            }
            Expr::Exists(Exists { subquery, negated }) => {
                let (rows, referenced) = self.values(&subquery, outer, false)?;
                let [count] = self.join_aggregates(input, &rows, &referenced, [count(lit(1))])?;
                negate_if(negated, count.is_not_null())
            }
            Expr::ScalarSubquery(subquery) if needs_join(&Expr::ScalarSubquery(subquery.clone())) => {
                let (rows, referenced) = self.values(&subquery, outer, true)?;
                let aggregates = [count(lit(1)), first_value(value_of(&rows), Vec::new())];
                let [count, value] = self.join_aggregates(input, &rows, &referenced, aggregates)?;
                when(SINGLE_ROW.call(vec![count]), value).end()?
            }
            Expr::InSubquery(InSubquery { expr, subquery, negated }) => {
                negate_if(negated, self.any(*expr, Operator::Eq, &subquery, outer, input)?)
            }
            Expr::SetComparison(SetComparison { expr, subquery, op, quantifier }) => {
                match (quantifier, op.negate()) {
                    (SetQuantifier::Any, _) => self.any(*expr, op, &subquery, outer, input)?,
                    (SetQuantifier::All, Some(opposite)) => {
                        !self.any(*expr, opposite, &subquery, outer, input)?
                    }
                    (SetQuantifier::All, None) => return not_impl_err!("{op} ALL takes no subquery"),
                }
            }
            other => return Ok(Transformed::no(other)),
        }))
    }

    /// Evaluates a subquery to its keys, after its value if `has_value`. Also returns the outer columns for which the keys stand.
    fn values(&self, query: &Subquery, outer: &LogicalPlan, has_value: bool) -> Result<(Keyed, Vec<Column>)> {
        let (Keyed { plan, keys }, _) = self.evaluate(&query.subquery, outer)?;
        let value = columns(&query.subquery)
            .into_iter()
            .take(has_value.into())
            .map(|value| value.alias(self.names.fresh("value")));
        let results: Vec<_> = value.chain(Keyed::columns(&plan, &keys)?).collect();
        let plan = LogicalPlanBuilder::from(plan).project(results)?.build()?;
        Ok((Keyed { plan, keys }, references::free(&query.subquery)?))
    }

    /// Joins aggregates over the rows of each key to `input`, and returns them. They are NULL for an outer row that has no rows.
    fn join_aggregates<const N: usize>(
        &self,
        input: &mut LogicalPlan,
        rows: &Keyed,
        referenced: &[Column],
        aggregates: [Expr; N],
    ) -> Result<[Expr; N]> {
        let names = [(); N].map(|()| self.names.fresh("aggregate"));
        let aggregates = aggregates.into_iter().zip(&names).map(|(aggregate, name)| aggregate.alias(name));
        let plan = LogicalPlanBuilder::from(rows.plan.clone())
            .aggregate(Keyed::columns(&rows.plan, &rows.keys)?, aggregates)?
            .alias(self.names.fresh("subquery"))?
            .build()?;
        let (results, rows) =
            (names.each_ref().map(|name| column(&plan, name)), Keyed { plan, keys: rows.keys.clone() });
        let same_keys = same_keys(referenced, &rows)?;
        *input = join(
            std::mem::take(input),
            rows.plan,
            if referenced.is_empty() { JoinType::Inner } else { JoinType::Left },
            same_keys,
        )?;
        Ok(results.into_iter().collect::<Result<Vec<_>>>()?.try_into().expect("there is one for each name"))
    }

    /// Builds `needle op ANY (query)`: true if the comparison is for any row, or else NULL if it is for any row.
    fn any(
        &self,
        needle: Expr,
        op: Operator,
        query: &Subquery,
        outer: &LogicalPlan,
        input: &mut LogicalPlan,
    ) -> Result<Expr> {
        let (mut rows, referenced) = self.values(query, outer, true)?;
        if op == Operator::Eq {
            rows.plan = self.repeatable(rows.plan)?;
        }
        let value = value_of(&rows);
        let counts = [count(lit(1)), count(value.clone())];
        let ([all, known], is_found) = match op {
            Operator::Eq => {
                let counts = self.join_aggregates(input, &rows, &referenced, counts)?;
                let name = self.names.fresh("subquery");
                rows.plan = LogicalPlanBuilder::from(rows.plan).alias(&*name)?.build()?;
                let mut conditions = same_keys(&referenced, &rows)?;
                conditions.push(needle.clone().eq(value_of(&rows)));
                *input = join(std::mem::take(input), rows.plan, JoinType::LeftMark, conditions)?;
                (counts, Expr::Column(Column::new(Some(name), "mark")))
            }
            Operator::NotEq | Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq => {
                let [all, known] = counts;
                let [all, known, least, greatest] = self.join_aggregates(
                    input,
                    &rows,
                    &referenced,
                    [all, known, min(value.clone()), max(value)],
                )?;
                (
                    [all, known],
                    binary_expr(needle.clone(), op, least).or(binary_expr(needle.clone(), op, greatest)),
                )
            }
            _ => return not_impl_err!("{op} ANY takes no subquery"),
        };
        let is_unknown = all.clone().gt(lit(0_i64)).and(needle.is_null().or(known.lt(all)));
        when(is_found, lit(true)).when(is_unknown, lit(ScalarValue::Boolean(None))).otherwise(lit(false))
    }
}

fn value_of(rows: &Keyed) -> Expr {
    Expr::from(rows.plan.schema().qualified_field(0))
}

fn same_keys(referenced: &[Column], rows: &Keyed) -> Result<Vec<Expr>> {
    let pairs = referenced.iter().zip(Keyed::columns(&rows.plan, &rows.keys)?);
    Ok(pairs
        .map(|(outer, key)| binary_expr(Expr::Column(outer.clone()), Operator::IsNotDistinctFrom, key))
        .collect())
}

/// Returns whether an expression has a subquery other than a value that is the same for all rows.
fn needs_join(expr: &Expr) -> bool {
    let is_constant = |query: &Subquery| references::free(&query.subquery).is_ok_and(|free| free.is_empty());
    let needs_join = |expr: &Expr| match expr {
        Expr::ScalarSubquery(query) => !is_constant(query),
        other => references::subquery_of(other).is_some(),
    };
    expr.exists(|expr| Ok(needs_join(expr))).unwrap_or(true)
}
