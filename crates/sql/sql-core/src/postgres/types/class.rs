//! Works out the type that a number has in PostgreSQL, where that is not its type here.
//!
//! A literal such as 1 is a `BIGINT` here, and an `INT` there. The sum of a `BIGINT` is one here, and a root a double, but both are
//! `NUMERIC` there.

use datafusion::{
    arrow::datatypes::DataType,
    common::{DFSchema, ScalarValue},
    logical_expr::{Distinct, Expr, ExprSchemable as _, LogicalPlan, Operator, utils::merge_schema},
};

use crate::{exact::planned, postgres::functions::is_overloaded};

/// A type of PostgreSQL. The result of an operator has the greater one of its operands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::postgres) enum Class {
    /// An integer of up to 32 bits, or no number.
    Narrow,
    /// A product of those. Here it may grow beyond 32 bits, where PostgreSQL fails.
    Product,
    Big,
    Numeric,
    Float,
}

impl Class {
    fn of_type(data_type: &DataType) -> Self {
        match data_type {
            DataType::Int64 | DataType::UInt64 => Self::Big,
            decimal if decimal.is_decimal() => Self::Numeric,
            float if float.is_floating() => Self::Float,
            DataType::List(item) => Self::of_type(item.data_type()),
            _ => Self::Narrow,
        }
    }
}

/// The classes of the columns that a plan node reads.
pub(super) struct Classes {
    schema: DFSchema,
    columns: Vec<Class>,
}

impl Classes {
    pub(super) fn of_inputs(inputs: &[&LogicalPlan]) -> Self {
        Self {
            schema: merge_schema(inputs),
            columns: inputs.iter().flat_map(|input| of_plan(input)).collect(),
        }
    }

    pub(super) fn of(&self, expr: &Expr) -> Class {
        let greatest = |exprs: &mut dyn Iterator<Item = &Expr>| {
            exprs.map(|expr| self.of(expr)).max().unwrap_or(Class::Narrow)
        };
        let declared = || expr.get_type(&self.schema).map_or(Class::Narrow, |found| Class::of_type(&found));
        let (name, arguments) = match expr {
            _ if let Some(operands) = planned::quotient_operands(expr) => {
                return greatest(&mut operands.iter()).max(Class::Numeric);
            }
            Expr::Alias(alias) => return self.of(&alias.expr),
            Expr::Negative(value) => return self.of(value),
            Expr::Column(column) => {
                return self
                    .schema
                    .maybe_index_of_column(column)
                    .and_then(|at| self.columns.get(at).copied())
                    .unwrap_or_else(declared);
            }
            Expr::Literal(ScalarValue::Int64(Some(value)), _) if i32::try_from(*value).is_ok() => {
                return Class::Narrow;
            }
            Expr::BinaryExpr(pair) if !pair.op.supports_propagation() => {
                let grows = matches!(pair.op, Operator::Multiply | Operator::BitwiseShiftLeft);
                return self.of(&pair.left).max(self.of(&pair.right)).max(if grows {
                    Class::Product
                } else {
                    Class::Narrow
                });
            }
            Expr::Case(case) => {
                return greatest(
                    &mut case.when_then_expr.iter().map(|(_, then)| &**then).chain(case.else_expr.as_deref()),
                );
            }
            Expr::ScalarSubquery(query) => {
                return of_plan(&query.subquery).first().copied().unwrap_or(Class::Narrow);
            }
            Expr::ScalarFunction(call) => (call.name(), &call.args),
            Expr::AggregateFunction(call) => (call.func.name(), &call.params.args),
            Expr::WindowFunction(call) => (call.fun.name(), &call.params.args),
            _ => return declared(),
        };
        let first = || greatest(&mut arguments.iter().take(1));
        match name {
            "abs" | "coalesce" | "gcd" | "generate_series" | "greatest" | "lcm" | "least" | "make_array"
            | "nullif" => greatest(&mut arguments.iter()),
            "__named_cast" | "array_agg" | "array_element" | "nullable" | "first_value" | "lag"
            | "last_value" | "lead" | "max" | "min" | "nth_value" => first(),
            "sum" => match first() {
                Class::Narrow | Class::Product => Class::Big,
                other => other.max(Class::Numeric),
            },
            "avg" | "stddev" | "stddev_pop" | "var" | "var_pop" => first().max(Class::Numeric),
            "extract" => Class::Numeric,
            "log" | "round" | "trunc" if arguments.len() == 2 => Class::Numeric,
            "ceil" | "exp" | "floor" | "ln" | "log" | "power" | "round" | "sign" | "sqrt" | "trunc" => {
                match greatest(&mut arguments.iter()) {
                    Class::Numeric => Class::Numeric,
                    _ => Class::Float,
                }
            }
            _ if matches!(expr, Expr::ScalarFunction(call) if is_overloaded(&call.func))
                && declared() == Class::Big =>
            {
                Class::Narrow
            }
            _ => declared(),
        }
    }
}

pub(in crate::postgres) fn of_plan(plan: &LogicalPlan) -> Vec<Class> {
    let inputs = || Classes::of_inputs(&plan.inputs());
    let of_exprs =
        |exprs: &[Expr], inputs: &Classes| exprs.iter().map(|expr| inputs.of(expr)).collect::<Vec<_>>();
    let greatest = |a: Vec<Class>, b: Vec<Class>| a.into_iter().zip(b).map(|(a, b)| a.max(b)).collect();
    let classes = match plan {
        LogicalPlan::Projection(projection) => of_exprs(&projection.expr, &inputs()),
        LogicalPlan::Distinct(Distinct::On(distinct)) => of_exprs(&distinct.select_expr, &inputs()),
        LogicalPlan::Aggregate(aggregate) => {
            let (inputs, keys) = (inputs(), plan.schema().fields().len() - aggregate.aggr_expr.len());
            let mut classes = of_exprs(&aggregate.group_expr, &inputs);
            if matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) {
                classes = plan.schema().fields()[..keys]
                    .iter()
                    .map(|field| Class::of_type(field.data_type()))
                    .collect();
            }
            [classes, of_exprs(&aggregate.aggr_expr, &inputs)].concat()
        }
        LogicalPlan::Window(window) => {
            let inputs = inputs();
            [inputs.columns.clone(), of_exprs(&window.window_expr, &inputs)].concat()
        }
        LogicalPlan::Union(_) | LogicalPlan::RecursiveQuery(_) => {
            plan.inputs().into_iter().map(of_plan).reduce(greatest).unwrap_or_default()
        }
        LogicalPlan::Values(values) => {
            let inputs = inputs();
            // DataFusion gives a bare NULL the type of its column.
            let of = |value: &Expr| match value {
                Expr::Literal(ScalarValue::Int64(None), _) => Class::Narrow,
                value => inputs.of(value),
            };
            values.values.iter().map(|row| row.iter().map(of).collect()).reduce(greatest).unwrap_or_default()
        }
        LogicalPlan::Subquery(query) => of_plan(&query.subquery),
        LogicalPlan::Unnest(unnest) if unnest.struct_type_columns.is_empty() => {
            let inputs = inputs().columns;
            unnest.dependency_indices.iter().map(|at| inputs[*at]).collect()
        }
        LogicalPlan::Unnest(_) => Vec::new(),
        _ => inputs().columns,
    };
    let declared = plan.schema().fields().iter().map(|field| Class::of_type(field.data_type()));
    declared.enumerate().map(|(at, declared)| classes.get(at).copied().unwrap_or(declared)).collect()
}
