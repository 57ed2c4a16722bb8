//! The analyzer rule that runs before DataFusion's type coercion. It finds the operands that need a common type, and casts them by the
//! rules in `numbers` and `times`.

use std::{cell::Cell, sync::Arc};

use datafusion::{
    arrow::datatypes::{DataType, Schema},
    common::{
        DFSchema, DFSchemaRef,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion, TreeNodeRewriter as _},
    },
    config::ConfigOptions,
    error::Result,
    logical_expr::{
        AggregateUDF, Between, BinaryExpr, Expr, ExprSchemable as _, LogicalPlan, Operator, Projection,
        Union, Values, WindowFunctionDefinition, WriteOp, cast, expr_rewriter::coerce_plan_expr_for_schema,
        expr_schema::cast_subquery,
    },
    optimizer::{AnalyzerRule, analyzer::type_coercion::TypeCoercionRewriter},
};

use super::{
    average,
    division::DivisionRewriter,
    literal_value, numbers,
    operand::{CoercionContext, Operand},
    operation::{CheckedOperation, OperationKind},
    overflow::{PrecisionLossReporter, precision_and_scale},
    rewrite_node, times,
};
use crate::legacy::Rules;

/// The functions that return one of their arguments or a list of them, so that all arguments need a common type.
pub(crate) const COMMON_TYPE_FUNCTIONS: [&str; 6] =
    ["coalesce", "nvl", "nullif", "greatest", "least", "make_array"];

#[derive(Debug)]
pub(super) struct ExactCoercionRule(pub(super) PrecisionLossReporter);

impl AnalyzerRule for ExactCoercionRule {
    fn name(&self) -> &str {
        "exact_coercion"
    }

    fn analyze(&self, plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
        let is_wide = self.0.widening.is_wide();
        let writes = plan.exists(|node| Ok(matches!(node, LogicalPlan::Dml(_))))?;
        let division = (Rules::of(options) != Rules::LabelledZones).then(DivisionRewriter::default);
        let has_changed = Cell::new(false);
        let changed = transform_inputs_first(plan, &|node: LogicalPlan| {
            let context = CoercionContext {
                reporter: &self.0,
                rules: Rules::of(options),
                is_wide,
                keeps_default_types: !is_wide && !writes,
                writes,
                has_quotient: &|expr| division.as_ref().is_some_and(|division| division.has_quotient(expr)),
            };
            let rewrite = |mut expr, schema: &DFSchema| match division
                .as_ref()
                .is_some_and(|division| division.rewrite(&mut expr, schema, &context))
            {
                true => Ok(Transformed::yes(expr)),
                false => context.expr(expr, schema),
            };
            let node = rewrite_node(node, rewrite)?.transform_data(|node| context.node(node))?;
            division.iter().for_each(|division| division.record_columns(&node.data));
            has_changed.set(has_changed.get() || node.transformed);
            if has_changed.get() { node.data.recompute_schema().map(Transformed::yes) } else { Ok(node) }
        });
        Ok(changed?.data)
    }
}

/// Applies `rule` bottom-up. A node's inputs come before its subqueries, whose outer references need the inputs' new types.
fn transform_inputs_first(
    plan: LogicalPlan,
    rule: &dyn Fn(LogicalPlan) -> Result<Transformed<LogicalPlan>>,
) -> Result<Transformed<LogicalPlan>> {
    let transform_subquery =
        |subquery: LogicalPlan, outer: &[DFSchemaRef]| -> Result<Transformed<LogicalPlan>> {
            retype_outer_references(subquery, outer)?
                .transform_data(|subquery| transform_inputs_first(subquery, rule))
        };
    plan.transform_down_up(
        |node| {
            if !matches!(&node, LogicalPlan::Join(join) if is_lateral(&join.right)) {
                return Ok(Transformed::no(node));
            }
            let mut earlier: Vec<DFSchemaRef> = Vec::new();
            let join = node.map_children(|input| {
                let input = transform_subquery(input, earlier.as_slice())?;
                earlier.push(Arc::clone(input.data.schema()));
                Ok(input)
            })?;
            Ok(Transformed::new(join.data, join.transformed, TreeNodeRecursion::Jump))
        },
        |node| {
            let inputs: Vec<DFSchemaRef> =
                node.inputs().into_iter().map(|input| Arc::clone(input.schema())).collect();
            node.map_subqueries(|subquery| transform_subquery(subquery, inputs.as_slice()))?
                .transform_data(rule)
        },
    )
}

/// Returns whether the right input of a join is a subquery that refers to the left one.
fn is_lateral(input: &LogicalPlan) -> bool {
    match input {
        LogicalPlan::SubqueryAlias(alias) => is_lateral(&alias.input),
        other => matches!(other, LogicalPlan::Subquery(_)),
    }
}

/// Gives a subquery's references to numeric columns of `outer` the types that those columns have now.
fn retype_outer_references(subquery: LogicalPlan, outer: &[DFSchemaRef]) -> Result<Transformed<LogicalPlan>> {
    subquery.transform_up_with_subqueries(|node| {
        rewrite_node(node, |expr, _| {
            let Expr::OuterReferenceColumn(planned, column) = &expr else { return Ok(Transformed::no(expr)) };
            let current =
                outer.iter().find_map(|schema| schema.fields().get(schema.maybe_index_of_column(column)?));
            let retyped = current
                .filter(|current| planned.data_type().is_numeric() && current.data_type().is_numeric())
                .filter(|current| current.data_type() != planned.data_type())
                .map(|current| Expr::OuterReferenceColumn(Arc::clone(current), column.clone()));
            Ok(retyped.map_or(Transformed::no(expr), Transformed::yes))
        })
    })
}

/// Replaces the expressions with those that `rule` returns for them. Returns false if the rule does not apply.
fn coerce_operands<'e>(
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

impl CoercionContext<'_> {
    fn coerce_for_comparison(&self, operands: &[Operand]) -> Option<Vec<Expr>> {
        numbers::coerce_for_comparison(operands).or_else(|| times::coerce_for_comparison(operands, self))
    }

    fn coerce_to_common_type(&self, operands: &[Operand]) -> Option<Vec<Expr>> {
        numbers::coerce_to_common_type(operands, self)
            .or_else(|| times::coerce_to_common_type(operands, self))
    }

    fn expr(&self, mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
        use Operator::{
            Divide, Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, Minus, Modulo, Multiply,
            NotEq, Plus,
        };
        let widen_arguments = |args: &mut Vec<Expr>, name: &str| {
            coerce_operands(args, schema, |operands| {
                operands.iter().map(|operand| numbers::widen_aggregate_argument(operand, name)).collect()
            })
        };
        let is_average = |function: &AggregateUDF, args: &[Expr]| {
            function.name() == "avg"
                && !average::is_decimal_average(function)
                && self.reporter.widening.is_query()
                && matches!(args, [arg] if arg.get_type(schema).is_ok_and(|data_type| data_type == DataType::Int64))
        };
        let rounded = || super::rounding::replace(&expr, schema).filter(|_| self.rules == Rules::Postgres);
        if let Some(number) = super::unconstrained::replace(&expr, schema, self).or_else(rounded) {
            return Ok(Transformed::yes(number));
        }
        let has_changed = match &mut expr {
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match *op {
                Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom => {
                    coerce_operands([&mut **left, &mut **right], schema, |operands| {
                        self.coerce_for_comparison(operands)
                    })
                }
                Plus | Minus | Multiply | Divide | Modulo => {
                    coerce_operands([&mut **left, &mut **right], schema, |operands| {
                        numbers::coerce_for_arithmetic(operands, *op, self)
                            .or_else(|| times::coerce_to_common_type(operands, self).filter(|_| *op == Minus))
                    })
                }
                _ => false,
            },
            Expr::InList(list) => {
                coerce_operands(std::iter::once(&mut *list.expr).chain(&mut list.list), schema, |operands| {
                    self.coerce_for_comparison(operands)
                })
            }
            Expr::Between(between) => {
                return Ok(self
                    .split_between(between, schema)
                    .map_or(Transformed::no(expr), Transformed::yes));
            }
            Expr::Case(case) => {
                if let Some(subject) = &mut case.expr {
                    let whens = case.when_then_expr.iter_mut().map(|(when, _)| &mut **when);
                    coerce_operands(std::iter::once(&mut **subject).chain(whens), schema, |operands| {
                        self.coerce_for_comparison(operands)
                    });
                }
                let thens = case.when_then_expr.iter_mut().map(|(_, then)| &mut **then);
                coerce_operands(thens.chain(case.else_expr.as_deref_mut()), schema, |operands| {
                    self.coerce_to_common_type(operands)
                });
                // Coerce the `CASE` now, because until it is coerced it reports the type of its first branch.
                return TypeCoercionRewriter::new(schema).f_up(expr);
            }
            Expr::ScalarFunction(call) if COMMON_TYPE_FUNCTIONS.contains(&call.func.name()) => {
                coerce_operands(&mut call.args, schema, |operands| self.coerce_to_common_type(operands))
            }
            Expr::InSubquery(test) => {
                let rows = test.subquery.subquery.schema();
                let column =
                    rows.columns().into_iter().next().and_then(|column| Operand::new(&column.into(), rows));
                let pair = Operand::new(&test.expr, schema).zip(column).map(<[_; 2]>::from);
                if let Some([value, column]) =
                    pair.and_then(|pair| self.coerce_for_comparison(&pair)).as_deref()
                {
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
                if !call.params.distinct && is_average(&call.func, &call.params.args) =>
            {
                call.func = average::exact_average_udaf();
                true
            }
            Expr::WindowFunction(call)
                if let WindowFunctionDefinition::AggregateUDF(function) = &call.fun
                    && !call.params.distinct
                    && is_average(function, &call.params.args) =>
            {
                call.fun = WindowFunctionDefinition::AggregateUDF(average::exact_average_udaf());
                true
            }
            Expr::AggregateFunction(call) if self.is_wide => {
                widen_arguments(&mut call.params.args, call.func.name())
            }
            Expr::WindowFunction(call) if self.is_wide => {
                widen_arguments(&mut call.params.args, call.fun.name())
            }
            Expr::Cast(old) if matches!(old.field.data_type(), DataType::Timestamp(..)) => {
                let new = Operand::new(&old.expr, schema).and_then(|operand| {
                    times::cast_within_timestamp_range(&operand, old.field.data_type(), self)
                });
                return Ok(new.map_or(Transformed::no(expr), Transformed::yes));
            }
            _ => false,
        };
        Ok(Transformed::new_transformed(expr, has_changed))
    }

    /// Splits `BETWEEN` into two comparisons, since each may need its own type. Returns `None` if neither needs a cast.
    fn split_between(&self, between: &Between, schema: &DFSchema) -> Option<Expr> {
        let [mut low, mut high] =
            [&between.low, &between.high].map(|bound| [(*between.expr).clone(), (**bound).clone()]);
        let changes = [&mut low, &mut high]
            .map(|pair| coerce_operands(pair, schema, |operands| self.coerce_for_comparison(operands)));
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
                        pair.and_then(|pair| self.coerce_for_comparison(&<[_; 2]>::from(pair))).as_deref()
                    {
                        (*left, *right, has_changed) = (new_left.clone(), new_right.clone(), true);
                    }
                }
            }
            // The recursive term was planned to read the first term's planned types.
            LogicalPlan::RecursiveQuery(query) => {
                let first = query.static_term.schema();
                if first.columns().into_iter().any(|column| (self.has_quotient)(&column.into())) {
                    let first =
                        coerce_plan_expr_for_schema(LogicalPlan::clone(&query.static_term), &query.schema)?;
                    has_changed = first.schema() != query.static_term.schema();
                    query.static_term = Arc::new(first);
                }
                if has_changed {
                    self.reporter.warnings.note(
                        "a quotient that starts a recursion is rounded; CAST it to DOUBLE or to a DECIMAL",
                    );
                }
            }
            LogicalPlan::Values(values) => {
                has_changed = !self.writes && self.make_quotient_columns_doubles(values)?;
                for row in &mut values.values {
                    for (value, field) in row.iter_mut().zip(values.schema.fields()) {
                        has_changed |= cast_to_column_type(value, field.data_type(), &DFSchema::empty());
                        has_changed |= self.writes && self.check_assignment(value, &DFSchema::empty());
                    }
                }
            }
            LogicalPlan::Dml(write) if matches!(write.op, WriteOp::Insert(_) | WriteOp::Update) => {
                if let LogicalPlan::Projection(rows) = &*write.input {
                    let (target, mut values) = (write.target.schema(), rows.expr.clone());
                    for (value, field) in values.iter_mut().zip(rows.schema.fields()) {
                        if let Ok(column) = target.field_with_name(field.name())
                            && cast_to_column_type(value, column.data_type(), rows.input.schema())
                                | self.check_assignment(value, rows.input.schema())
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

    /// Gives the decimal columns of `VALUES` that have a quotient the type `DOUBLE`, and returns whether there was any.
    fn make_quotient_columns_doubles(&self, values: &mut Values) -> Result<bool> {
        let is_quotient = |value: &Expr| {
            (self.has_quotient)(value)
                && value.get_type(&DFSchema::empty()).is_ok_and(|from| from.is_floating())
        };
        let mut fields = values.schema.fields().to_vec();
        for (index, field) in
            fields.iter_mut().enumerate().filter(|(_, field)| field.data_type().is_decimal())
        {
            if values.values.iter().any(|row| is_quotient(&row[index])) {
                Arc::make_mut(field).set_data_type(DataType::Float64);
            }
        }
        let has_changed = fields[..] != values.schema.fields()[..];
        if has_changed {
            values.schema = Arc::new(Schema::new(fields).try_into()?);
        }
        Ok(has_changed)
    }

    /// Adds a warning for changed values to a cast from whole numbers to a floating-point column, and returns whether the value is one.
    fn check_assignment(&self, value: &mut Expr, schema: &DFSchema) -> bool {
        let is_whole =
            |from: DataType| from.is_integer() || matches!(precision_and_scale(&from), Some((_, 0)));
        match value {
            Expr::Alias(alias) => self.check_assignment(&mut alias.expr, schema),
            Expr::Cast(cast)
                if cast.field.data_type().is_floating() && cast.expr.get_type(schema).is_ok_and(is_whole) =>
            {
                let number = Expr::clone(&cast.expr);
                *value = CheckedOperation::call(
                    OperationKind::Assign,
                    vec![number],
                    cast.field.data_type(),
                    self.reporter,
                );
                true
            }
            _ => false,
        }
    }

    fn union(&self, mut union: Union) -> Result<LogicalPlan> {
        let columns =
            |input: &Arc<LogicalPlan>| input.schema().columns().into_iter().map(Expr::Column).collect();
        let mut rows: Vec<Vec<Expr>> = union.inputs.iter().map(columns).collect();
        let mut has_changed = false;
        for index in 0..union.schema.fields().len() {
            let operand = |(input, row): (&Arc<LogicalPlan>, &Vec<Expr>)| {
                let value = match &**input {
                    LogicalPlan::Projection(projection) => {
                        projection.expr.get(index).filter(|expr| literal_value(expr).is_some())
                    }
                    _ => None,
                };
                Operand::new(&value.or(row.get(index))?.clone().unalias(), input.schema())
            };
            let operands: Option<Vec<_>> = union.inputs.iter().zip(&rows).map(operand).collect();
            for (row, new) in rows.iter_mut().zip(
                operands
                    .and_then(|column_operands| self.coerce_to_common_type(&column_operands))
                    .unwrap_or_default(),
            ) {
                let (table, name) = row[index].qualified_name();
                (row[index], has_changed) = (new.alias_qualified(table, name), true);
            }
        }
        if has_changed {
            for (input, row) in union.inputs.iter_mut().zip(rows) {
                *input = Arc::new(LogicalPlan::Projection(Projection::try_new(row, Arc::clone(input))?));
            }
        }
        // Coerce the union now, because until it is coerced it reports the types of its first input. Its planned types
        // are dropped, because an input's may have changed since.
        TypeCoercionRewriter::coerce_union(Union::try_new_with_loose_types(union.inputs)?)
    }
}

/// Casts a numeric or temporal value to its column's type, and returns whether it did. DataFusion omits that cast if the types were equal
/// before this rule ran.
fn cast_to_column_type(value: &mut Expr, to: &DataType, schema: &DFSchema) -> bool {
    let differs =
        (to.is_numeric() || to.is_temporal()) && value.get_type(schema).is_ok_and(|from| from != *to);
    if differs {
        *value = cast(value.clone().unalias(), to.clone());
    }
    differs
}
