//! The rule before DataFusion's type coercion: it finds the places where values meet, and casts them as `numbers` and `times` say.

use std::sync::Arc;

use datafusion::{
    arrow::datatypes::DataType,
    common::{
        DFSchema,
        tree_node::{Transformed, TreeNode as _, TreeNodeRewriter as _},
    },
    config::ConfigOptions,
    error::Result,
    logical_expr::{
        Between, BinaryExpr, Expr, ExprSchemable as _, LogicalPlan, Operator, Projection, Union,
        WindowFunctionDefinition, WriteOp, cast, expr_schema::cast_subquery,
    },
    optimizer::{AnalyzerRule, analyzer::type_coercion::TypeCoercionRewriter},
};

use super::{
    average, literal, numbers,
    operand::{Context, Operand},
    overflow::Reporter,
    rewrite_node, times,
};

/// The functions whose result is one of their arguments, or a list of them.
const MERGING: [&str; 6] = ["coalesce", "nvl", "nullif", "greatest", "least", "make_array"];

#[derive(Debug)]
pub(super) struct Coercion(pub(super) Reporter);

impl AnalyzerRule for Coercion {
    fn name(&self) -> &str {
        "exact_coercion"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let is_wide = self.0.widening.is_wide();
        let writes = plan.exists(|node| Ok(matches!(node, LogicalPlan::Dml(_))))?;
        let changes =
            matches!(&plan, LogicalPlan::Dml(write) if matches!(write.op, WriteOp::Update | WriteOp::Delete));
        let mut has_changed = false;
        let changed = plan.transform_up_with_subqueries(|node| {
            let is_logged = changes && matches!(node, LogicalPlan::Filter(_));
            let context = Context { reporter: &self.0, is_wide, keeps_types: !is_wide && !writes, is_logged };
            let node = rewrite_node(node, |expr, schema| context.expr(expr, schema))?
                .transform_data(|node| context.node(node))?;
            has_changed |= node.transformed;
            if has_changed { node.data.recompute_schema().map(Transformed::yes) } else { Ok(node) }
        });
        Ok(changed?.data)
    }
}

/// Replaces the expressions by what `rule` gives. False if that is nothing new.
fn adjust<'e>(
    exprs: impl IntoIterator<Item = &'e mut Expr>,
    schema: &DFSchema,
    rule: impl FnOnce(&[Operand]) -> Option<Vec<Expr>>,
) -> bool {
    let exprs = Vec::from_iter(exprs);
    let operands: Option<Vec<_>> = exprs.iter().map(|expr| Operand::new(expr, schema)).collect();
    let Some(new) = operands.filter(|operands| !operands.is_empty()).and_then(|operands| rule(&operands))
    else {
        return false;
    };
    exprs.into_iter().zip(new).for_each(|(old, new)| *old = new);
    true
}

impl Context<'_> {
    fn compare(&self, operands: &[Operand]) -> Option<Vec<Expr>> {
        numbers::compare(operands, self).or_else(|| times::compare(operands, self))
    }

    fn merge(&self, operands: &[Operand]) -> Option<Vec<Expr>> {
        numbers::merge(operands, self).or_else(|| times::merge(operands, self))
    }

    fn expr(&self, mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
        use Operator::{
            Divide, Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, Minus, Modulo, Multiply,
            NotEq, Plus,
        };
        let accumulate = |args: &mut Vec<Expr>, name: &str| {
            adjust(args, schema, |all| all.iter().map(|one| numbers::accumulate(one, name)).collect())
        };
        let is_average = |name: &str, args: &[Expr]| {
            name == "avg"
                && self.reporter.widening.is_query()
                && matches!(args, [arg] if arg.get_type(schema).is_ok_and(|of| of == DataType::Int64))
        };
        let has_changed = match &mut expr {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match *op {
                Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom => {
                    adjust([&mut **left, &mut **right], schema, |all| self.compare(all))
                }
                Plus | Minus | Multiply | Divide | Modulo => {
                    adjust([&mut **left, &mut **right], schema, |all| {
                        numbers::calculate(all, *op, self)
                            .or_else(|| times::merge(all, self).filter(|_| *op == Minus))
                    })
                }
                _ => false,
            },
            Expr::InList(list) => {
                adjust(std::iter::once(&mut *list.expr).chain(&mut list.list), schema, |all| {
                    self.compare(all)
                })
            }
            Expr::Between(between) => {
                return Ok(self.between(between, schema).map_or(Transformed::no(expr), Transformed::yes));
            }
            Expr::Case(case) => {
                if let Some(subject) = &mut case.expr {
                    let whens = case.when_then_expr.iter_mut().map(|(when, _)| &mut **when);
                    adjust(std::iter::once(&mut **subject).chain(whens), schema, |all| self.compare(all));
                }
                let thens = case.when_then_expr.iter_mut().map(|(_, then)| &mut **then);
                adjust(thens.chain(case.else_expr.as_deref_mut()), schema, |all| self.merge(all));
                // Until then it has the type of its first branch.
                return TypeCoercionRewriter::new(schema).f_up(expr);
            }
            Expr::ScalarFunction(call) if MERGING.contains(&call.func.name()) => {
                adjust(&mut call.args, schema, |all| self.merge(all))
            }
            Expr::InSubquery(test) => {
                let rows = test.subquery.subquery.schema();
                let column =
                    rows.columns().into_iter().next().and_then(|column| Operand::new(&column.into(), rows));
                let pair = Operand::new(&test.expr, schema).zip(column).map(<[_; 2]>::from);
                if let Some([value, column]) = pair.and_then(|pair| self.compare(&pair)).as_deref() {
                    if let Expr::Cast(column) = column {
                        test.subquery = cast_subquery(test.subquery.clone(), column.field.data_type())?;
                    }
                    *test.expr = value.clone();
                    true
                } else {
                    false
                }
            }
            Expr::AggregateFunction(call)
                if !call.params.distinct && is_average(call.func.name(), &call.params.args) =>
            {
                call.func = average::function();
                true
            }
            Expr::WindowFunction(call)
                if !call.params.distinct && is_average(call.fun.name(), &call.params.args) =>
            {
                call.fun = WindowFunctionDefinition::AggregateUDF(average::function());
                true
            }
            Expr::AggregateFunction(call) if self.is_wide => {
                accumulate(&mut call.params.args, call.func.name())
            }
            Expr::WindowFunction(call) if self.is_wide => accumulate(&mut call.params.args, call.fun.name()),
            Expr::Cast(old) if matches!(old.field.data_type(), DataType::Timestamp(..)) => {
                let new = Operand::new(&old.expr, schema)
                    .and_then(|one| times::convert(&one, old.field.data_type(), self));
                return Ok(new.map_or(Transformed::no(expr), Transformed::yes));
            }
            _ => false,
        };
        Ok(Transformed::new_transformed(expr, has_changed))
    }

    /// Two comparisons, since each may need its own type.
    fn between(&self, between: &Between, schema: &DFSchema) -> Option<Expr> {
        let [mut low, mut high] =
            [&between.low, &between.high].map(|bound| [(*between.expr).clone(), (**bound).clone()]);
        let changes = [&mut low, &mut high].map(|pair| adjust(pair, schema, |all| self.compare(all)));
        let ([above, low], [below, high]) = (low, high);
        let within = above.gt_eq(low).and(below.lt_eq(high));
        changes.contains(&true).then(|| if between.negated { !within } else { within })
    }

    fn node(&self, mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let mut has_changed = false;
        match &mut node {
            LogicalPlan::Union(union) => return Ok(Transformed::yes(self.union(union.clone())?)),
            LogicalPlan::Join(join) if !join.on.is_empty() => {
                for (left, right) in &mut join.on {
                    let pair =
                        Operand::new(left, join.left.schema()).zip(Operand::new(right, join.right.schema()));
                    if let Some([new_left, new_right]) =
                        pair.and_then(|pair| self.compare(&<[_; 2]>::from(pair))).as_deref()
                    {
                        (*left, *right, has_changed) = (new_left.clone(), new_right.clone(), true);
                    }
                }
            }
            LogicalPlan::Values(values) => {
                for row in &mut values.values {
                    for (value, field) in row.iter_mut().zip(values.schema.fields()) {
                        has_changed |= conform(value, field.data_type(), &DFSchema::empty());
                    }
                }
            }
            LogicalPlan::Dml(write) if matches!(write.op, WriteOp::Insert(_) | WriteOp::Update) => {
                if let LogicalPlan::Projection(rows) = &*write.input {
                    let (target, mut values) = (write.target.schema(), rows.expr.clone());
                    for (value, field) in values.iter_mut().zip(rows.schema.fields()) {
                        if let Ok(column) = target.field_with_name(field.name())
                            && conform(value, column.data_type(), rows.input.schema())
                        {
                            (*value, has_changed) = (value.clone().alias(field.name()), true);
                        }
                    }
                    if has_changed {
                        write.input = Arc::new(LogicalPlan::Projection(Projection::try_new(
                            values,
                            Arc::clone(&rows.input),
                        )?));
                    }
                }
            }
            _ => {}
        }
        Ok(Transformed::new_transformed(node, has_changed))
    }

    fn union(&self, mut union: Union) -> Result<LogicalPlan> {
        let columns =
            |input: &Arc<LogicalPlan>| input.schema().columns().into_iter().map(Expr::Column).collect();
        let mut rows: Vec<Vec<Expr>> = union.inputs.iter().map(columns).collect();
        let mut has_changed = false;
        for at in 0..union.schema.fields().len() {
            let operand = |(input, row): (&Arc<LogicalPlan>, &Vec<Expr>)| {
                let value = match &**input {
                    LogicalPlan::Projection(projection) => {
                        projection.expr.get(at).filter(|expr| literal(expr).is_some())
                    }
                    _ => None,
                };
                Operand::new(&value.or(row.get(at))?.clone().unalias(), input.schema())
            };
            let operands: Option<Vec<_>> = union.inputs.iter().zip(&rows).map(operand).collect();
            for (row, new) in
                rows.iter_mut().zip(operands.and_then(|all| self.merge(&all)).unwrap_or_default())
            {
                let (table, name) = row[at].qualified_name();
                (row[at], has_changed) = (new.alias_qualified(table, name), true);
            }
        }
        if has_changed {
            for (input, row) in union.inputs.iter_mut().zip(rows) {
                *input = Arc::new(LogicalPlan::Projection(Projection::try_new(row, Arc::clone(input))?));
            }
        }
        // Until then it has the types of its first input.
        TypeCoercionRewriter::coerce_union(union)
    }
}

/// Casts a number or a time to the type of its column. DataFusion leaves that out if the types were the same before this rule.
fn conform(value: &mut Expr, to: &DataType, schema: &DFSchema) -> bool {
    let differs =
        (to.is_numeric() || to.is_temporal()) && value.get_type(schema).is_ok_and(|from| from != *to);
    if differs {
        *value = cast(value.clone().unalias(), to.clone());
    }
    differs
}
