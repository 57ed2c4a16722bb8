//! Evaluates a plan that refers to outer columns for all their values at once.
//!
//! Contract: the result has the plan's columns under their names, and a key for each outer column. Its rows with certain keys are those that
//! the plan has if the outer columns have these values.

use std::{cell::Cell, sync::Arc};

use datafusion::{
    common::{
        Column, NullEquality, not_impl_err,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    functions::core::expr_fn::coalesce,
    functions_window::expr_fn::row_number,
    logical_expr::{
        Aggregate, Expr, ExprFunctionExt as _, Join, JoinConstraint, JoinType, Limit, LogicalPlan,
        LogicalPlanBuilder, Operator, Projection, SubqueryAlias, Union, binary_expr, cast, lit,
        utils::conjunction,
    },
};

use super::references::{free, is_lateral, replace_free, replace_in_node, unless};
use crate::{postgres::functions::Kind, rewrite::columns};

/// The maximum depth of the nodes above a reference, which are walked recursively.
const DEPTH_MAX: usize = 40;

/// Makes the names of helper columns and tables.
#[derive(Default)]
pub(super) struct Names(Cell<usize>);

impl Names {
    pub(super) fn fresh(&self, purpose: &str) -> String {
        format!("__{purpose}{}", self.0.replace(self.0.get() + 1))
    }
}

/// A plan, and the names of its keys.
pub(super) struct Keyed {
    pub(super) plan: LogicalPlan,
    pub(super) keys: Vec<String>,
}

impl Keyed {
    pub(super) fn columns(plan: &LogicalPlan, keys: &[String]) -> Result<Vec<Expr>> {
        keys.iter().map(|key| column(plan, key)).collect()
    }
}

/// Returns the column with a unique name, with its qualifier.
pub(super) fn column(plan: &LogicalPlan, name: &str) -> Result<Expr> {
    plan.schema().qualified_field_with_unqualified_name(name).map(Expr::from)
}

pub(super) fn join(
    left: LogicalPlan,
    right: LogicalPlan,
    kind: JoinType,
    conditions: impl IntoIterator<Item = Expr>,
) -> Result<LogicalPlan> {
    let condition = conjunction(conditions).or((kind != JoinType::Inner).then(|| lit(true)));
    let (left, right) = (Arc::new(left), Arc::new(right));
    Join::try_new(
        left,
        right,
        Vec::new(),
        condition,
        kind,
        JoinConstraint::On,
        NullEquality::NullEqualsNothing,
        false,
    )
    .map(LogicalPlan::Join)
}

fn same(left: &Keyed, right: &Keyed) -> Result<Vec<Expr>> {
    let pairs =
        Keyed::columns(&left.plan, &left.keys)?.into_iter().zip(Keyed::columns(&right.plan, &right.keys)?);
    Ok(pairs.map(|(left, right)| binary_expr(left, Operator::IsNotDistinctFrom, right)).collect())
}

fn project(plan: LogicalPlan, results: impl IntoIterator<Item = Expr>) -> Result<LogicalPlan> {
    Projection::try_new(Vec::from_iter(results), Arc::new(plan)).map(LogicalPlan::Projection)
}

/// Whether a plan only computes and names columns from the rows of a sort.
fn is_above_sort(plan: &LogicalPlan) -> bool {
    let (LogicalPlan::Projection(Projection { input, .. })
    | LogicalPlan::SubqueryAlias(SubqueryAlias { input, .. })) = plan
    else {
        return false;
    };
    matches!(**input, LogicalPlan::Sort(_)) || is_above_sort(input)
}

pub(super) struct Domain<'a> {
    outer: &'a LogicalPlan,
    referenced: &'a [Column],
    names: &'a Names,
    depth: Cell<usize>,
}

impl<'a> Domain<'a> {
    pub(super) fn new(outer: &'a LogicalPlan, referenced: &'a [Column], names: &'a Names) -> Self {
        Self { outer, referenced, names, depth: Cell::new(0) }
    }

    /// Returns the distinct values of the outer columns, under new names.
    fn values(&self) -> Result<Keyed> {
        let keys: Vec<_> = self.referenced.iter().map(|_| self.names.fresh("outer")).collect();
        let values =
            self.referenced.iter().zip(&keys).map(|(column, key)| Expr::Column(column.clone()).alias(key));
        let plan = LogicalPlanBuilder::from(project(self.outer.clone(), values)?)
            .distinct()?
            .alias(self.names.fresh("domain"))?
            .build()?;
        Ok(Keyed { plan, keys })
    }

    pub(super) fn evaluate(&self, plan: LogicalPlan) -> Result<Keyed> {
        if self.depth.replace(self.depth.get() + 1) > DEPTH_MAX {
            return not_impl_err!("a correlated subquery is nested too deeply");
        }
        let evaluated = match plan {
            plan if free(&plan)?.is_empty() && !is_lateral(&plan) => self.for_all_values(plan),
            LogicalPlan::Subquery(query) => self.evaluate(Arc::unwrap_or_clone(query.subquery)),
            LogicalPlan::Sort(sort) => self.evaluate(Arc::unwrap_or_clone(sort.input)),
            LogicalPlan::Limit(limit) => self.limit(limit),
            LogicalPlan::Join(join) => self.join(join),
            LogicalPlan::Union(union) => self.union(union.schema.columns(), union.inputs),
            LogicalPlan::Values(values) => {
                let select = |row: Vec<Expr>| {
                    let named = row
                        .into_iter()
                        .zip(values.schema.fields())
                        .map(|(value, field)| value.alias(field.name()));
                    project(LogicalPlanBuilder::empty(true).build()?, named).map(Arc::new)
                };
                self.union(
                    values.schema.columns(),
                    values.values.into_iter().map(select).collect::<Result<_>>()?,
                )
            }
            plan @ (LogicalPlan::Aggregate(_)
            | LogicalPlan::Distinct(_)
            | LogicalPlan::Filter(_)
            | LogicalPlan::Projection(_))
            | plan @ (LogicalPlan::SubqueryAlias(_) | LogicalPlan::Unnest(_) | LogicalPlan::Window(_)) => {
                self.single_input(plan)
            }
            _ => not_impl_err!("a recursive query can't refer to an outer one"),
        };
        self.depth.update(|depth| depth - 1);
        evaluated
    }

    fn for_all_values(&self, plan: LogicalPlan) -> Result<Keyed> {
        let values = self.values()?;
        Ok(match plan {
            LogicalPlan::EmptyRelation(empty) if empty.produce_one_row => values,
            plan => Keyed { plan: join(values.plan, plan, JoinType::Inner, [])?, keys: values.keys },
        })
    }

    /// Replaces the references in a node's expressions with the keys of its new input.
    fn redirect(&self, node: LogicalPlan, input: &Keyed) -> Result<LogicalPlan> {
        replace_in_node(node, &|outer| self.key(input, outer), &|outer| self.outer_key(input, outer))
    }

    fn key(&self, input: &Keyed, outer: &Column) -> Option<Expr> {
        column(&input.plan, &input.keys[self.referenced.iter().position(|known| known == outer)?]).ok()
    }

    /// Returns the reference to a key from a subquery.
    fn outer_key(&self, input: &Keyed, outer: &Column) -> Option<Expr> {
        let key = self.key(input, outer)?.try_as_col()?.clone();
        Some(Expr::OuterReferenceColumn(
            Arc::clone(input.plan.schema().qualified_field_from_column(&key).ok()?.1),
            key,
        ))
    }

    fn single_input(&self, node: LogicalPlan) -> Result<Keyed> {
        if let LogicalPlan::Aggregate(aggregate) = &node {
            if aggregate.aggr_expr.iter().any(|call| call.contains_outer() && !call.any_column_refs()) {
                return not_impl_err!("an aggregate of only outer columns is not supported in a subquery");
            }
            if matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) {
                return not_impl_err!("a correlated subquery can't have grouping sets");
            }
        }
        let input = self.evaluate(node.inputs()[0].clone())?;
        let keys = Keyed::columns(&input.plan, &input.keys)?;
        let mut node =
            self.redirect(node, &input)?.map_children(|_| Ok(Transformed::yes(input.plan.clone())))?.data;
        match &mut node {
            LogicalPlan::Projection(projection) => projection.expr.extend(keys),
            LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => {
                return self.whole_aggregate(aggregate, &input);
            }
            LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.extend(keys),
            LogicalPlan::Window(window) => {
                for call in &mut window.window_expr {
                    let (table, name) = call.qualified_name();
                    let mut partitioned = std::mem::take(call).unalias_nested().data;
                    if let Expr::WindowFunction(function) = &mut partitioned {
                        function.params.partition_by.extend(keys.clone());
                    }
                    *call = partitioned.alias_qualified(table, name);
                }
            }
            _ => {}
        }
        Ok(Keyed { plan: node.recompute_schema()?, keys: input.keys })
    }

    /// An aggregate without `GROUP BY` has a row also for the keys that have none.
    fn whole_aggregate(&self, aggregate: &Aggregate, input: &Keyed) -> Result<Keyed> {
        let grouped = Aggregate::try_new(
            Arc::clone(&aggregate.input),
            Keyed::columns(&input.plan, &input.keys)?,
            aggregate.aggr_expr.clone(),
        )?;
        let (values, grouped) =
            (self.values()?, Keyed { plan: LogicalPlan::Aggregate(grouped), keys: input.keys.clone() });
        let mut results = Keyed::columns(&values.plan, &values.keys)?;
        for (call, (table, field)) in aggregate.aggr_expr.iter().zip(aggregate.schema.iter()) {
            let result = Expr::from((table, field));
            results.push(match call.clone().unalias_nested().data {
                Expr::AggregateFunction(call)
                    if ["approx_distinct", "count", "regr_count"].contains(&call.func.name()) =>
                {
                    coalesce(vec![result, cast(lit(0), field.data_type().clone())])
                        .alias_qualified(table.cloned(), field.name())
                }
                _ => result,
            });
        }
        let same_keys = same(&values, &grouped)?;
        Ok(Keyed {
            plan: project(join(values.plan, grouped.plan, JoinType::Left, same_keys)?, results)?,
            keys: values.keys,
        })
    }

    /// Numbers the rows of each key in their order, and keeps those within the limit.
    fn limit(&self, limit: Limit) -> Result<Keyed> {
        let mut input = Arc::unwrap_or_clone(limit.input);
        // A projection may drop the sort keys, so the limit moves down to the sort.
        if is_above_sort(&input) {
            let below = |input| {
                let (skip, fetch) = (limit.skip.clone(), limit.fetch.clone());
                Ok(Transformed::yes(LogicalPlan::Limit(Limit { skip, fetch, input: Arc::new(input) })))
            };
            return self.evaluate(input.map_children(below)?.data);
        }
        let (result, name) = (columns(&input), self.names.fresh("number"));
        let number = match input {
            LogicalPlan::Sort(sort) => {
                input = Arc::unwrap_or_clone(sort.input);
                row_number().order_by(sort.expr).build()?
            }
            _ => row_number(),
        };
        let numbered = LogicalPlanBuilder::from(input).window([number.alias(&name)])?.build()?;
        let number = cast(column(&numbered, &name)?, Kind::Integer.data_type());
        let skip = coalesce(vec![limit.skip.map_or(lit(0_i64), |skip| *skip), lit(0_i64)]);
        let is_within = limit.fetch.map(|fetch| (number.clone() - skip.clone()).lt_eq(*fetch).is_not_false());
        let kept = LogicalPlanBuilder::from(numbered)
            .filter(is_within.into_iter().fold(number.gt(skip), Expr::and))?
            .build()?;
        self.evaluate(project(kept, result)?)
    }

    fn union(&self, result: Vec<Column>, inputs: Vec<Arc<LogicalPlan>>) -> Result<Keyed> {
        let keys: Vec<_> = self.referenced.iter().map(|_| self.names.fresh("outer")).collect();
        let evaluate = |input: Arc<LogicalPlan>| {
            let (own, rows) = (columns(&input), self.evaluate(Arc::unwrap_or_clone(input))?);
            let values = own.into_iter().chain(Keyed::columns(&rows.plan, &rows.keys)?);
            let names = result.iter().map(|column| &column.name).chain(&keys);
            project(rows.plan, values.zip(names).map(|(value, name)| value.alias(name))).map(Arc::new)
        };
        let plan = match inputs.into_iter().map(evaluate).collect::<Result<Vec<_>>>()? {
            inputs if inputs.len() == 1 => LogicalPlan::clone(&inputs[0]),
            inputs => LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?),
        };
        Ok(Keyed { plan, keys })
    }

    fn join(&self, mut node: Join) -> Result<Keyed> {
        let result = node.schema.columns();
        let left = self.evaluate(LogicalPlan::clone(&node.left))?;
        let mut keys = Keyed::columns(&left.plan, &left.keys)?;
        let keeps_right = matches!(
            node.join_type,
            JoinType::Right | JoinType::Full | JoinType::RightSemi | JoinType::RightAnti
        );
        let (right, same_keys) = if is_lateral(&node.right) {
            let to_key = |outer: &Column| self.outer_key(&left, outer);
            (
                replace_free(
                    LogicalPlan::clone(&node.right),
                    &unless(|outer| node.left.schema().has_column(outer), &to_key),
                )?,
                Vec::new(),
            )
        } else if keeps_right || !free(&node.right)?.is_empty() {
            let right = self.evaluate(LogicalPlan::clone(&node.right))?;
            let right_keys = Keyed::columns(&right.plan, &right.keys)?;
            match node.join_type {
                JoinType::Full => {
                    keys = keys
                        .into_iter()
                        .zip(right_keys)
                        .map(|(left, right)| coalesce(vec![left, right]))
                        .collect()
                }
                _ if keeps_right => keys = right_keys,
                _ => {}
            }
            let same_keys = same(&left, &right)?;
            (right.plan, same_keys)
        } else {
            (LogicalPlan::clone(&node.right), Vec::new())
        };
        if let LogicalPlan::Join(redirected) = self.redirect(LogicalPlan::Join(node.clone()), &left)? {
            node = redirected;
        }
        let equality = if node.null_equality == NullEquality::NullEqualsNull {
            Operator::IsNotDistinctFrom
        } else {
            Operator::Eq
        };
        let conditions = node
            .on
            .into_iter()
            .map(|(left, right)| binary_expr(left, equality, right))
            .chain(node.filter)
            .chain(same_keys);
        let names: Vec<_> = keys.iter().map(|_| self.names.fresh("outer")).collect();
        let results = result
            .into_iter()
            .map(Expr::Column)
            .chain(keys.into_iter().zip(&names).map(|(key, name)| key.alias(name)));
        Ok(Keyed {
            plan: project(join(left.plan, right, node.join_type, conditions)?, results)?,
            keys: names,
        })
    }
}
