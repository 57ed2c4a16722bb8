//! Applies PostgreSQL's rules for types where DataFusion's would give another value.
//!
//! A text literal takes the type of the values that it meets. A float makes the numbers that it meets floats. What `class` calls numeric
//! is divided with a fraction, and its halves are rounded away from zero.

pub(super) mod class;

use std::{cell::LazyCell, sync::Arc};

use datafusion::{
    arrow::datatypes::{DataType, Field, TimeUnit},
    common::{
        DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode as _},
    },
    error::Result,
    functions::math::expr_fn::round,
    logical_expr::{
        BinaryExpr, Cast, Expr, ExprSchemable as _, LogicalPlan, Operator, Projection, Union, cast,
        expr::{InSubquery, Placeholder, SetComparison},
        lit,
    },
};

use self::class::{Class, Classes};
use super::{
    casts::{abbreviated_offset, is_readable_as},
    fractions::{WHOLE_DECIMAL, check_recursion, is_exact, widen_product},
    functions::{FLOAT_DIGITS, Kind, OUTPUT, ROUND_FLOAT},
};
use crate::{
    exact::{COMMON_TYPE_FUNCTIONS, planned, unconstrained_operand},
    legacy::transform_current,
    marker::marker,
    number::{Number, decimal_type},
    rewrite::{columns, is_comparison, rewrite_node},
    zones::TIMEZONE,
};

/// The functions that PostgreSQL computes with doubles, also for a `REAL`.
const DOUBLE_FUNCTIONS: [&str; 24] = [
    "acos", "acosh", "asin", "asinh", "atan", "atan2", "atanh", "cbrt", "ceil", "cos", "cosh", "cot",
    "degrees", "exp", "floor", "ln", "log2", "radians", "round", "sin", "sinh", "sqrt", "tan", "trunc",
];

pub(crate) fn apply(plan: LogicalPlan) -> Result<LogicalPlan> {
    let (mut has_changed, has_parameters) = (false, !plan.get_parameter_names()?.is_empty());
    let applied = transform_current(plan, |node| {
        let inputs: Vec<_> = node.inputs().into_iter().cloned().collect();
        let classes = LazyCell::new(|| Classes::of_inputs(&Vec::from_iter(&inputs)));
        let node = match node {
            LogicalPlan::Union(union) => unify_columns(union)?,
            LogicalPlan::RecursiveQuery(query) => {
                check_recursion(&query)?;
                Transformed::no(LogicalPlan::RecursiveQuery(query))
            }
            node => rewrite_node(node, |mut expr, schema| {
                let has_changed =
                    Rewriter { schema, class: &|expr| classes.of(expr), has_parameters }.rewrite(&mut expr);
                Ok(Transformed::new_transformed(expr, has_changed))
            })?,
        };
        has_changed |= node.transformed;
        if has_changed { node.data.recompute_schema().map(Transformed::yes) } else { Ok(node) }
    });
    Ok(applied?.data)
}

/// Casts a value of a finished plan to the type of the column that it is assigned to. `input` is the plan whose columns it reads.
pub fn assign(value: Expr, to: &DataType, input: &LogicalPlan) -> Result<Expr> {
    let schema = input.schema();
    if value.get_type(schema)? == *to {
        return Ok(value);
    }
    let (mut assigned, classes) = (value.cast_to(to, schema)?, Classes::of_inputs(&[input]));
    Rewriter { schema, class: &|expr| classes.of(expr), has_parameters: false }.rewrite_cast(&mut assigned);
    Ok(assigned)
}

fn unify_columns(mut union: Union) -> Result<Transformed<LogicalPlan>> {
    let values = |input: &Arc<LogicalPlan>| match &**input {
        LogicalPlan::Projection(projection) => (projection.expr.clone(), Arc::clone(&projection.input)),
        _ => (columns(input), Arc::clone(input)),
    };
    let (mut inputs, mut has_changed): (Vec<_>, _) = (union.inputs.iter().map(values).collect(), false);
    for at in 0..union.schema.fields().len() {
        let types: Vec<_> =
            union.inputs.iter().map(|input| input.schema().field(at).data_type().clone()).collect();
        let mut operands: Vec<_> = inputs.iter().map(|(values, _)| values[at].clone().unalias()).collect();
        if unify(operands.iter_mut().collect(), &types, Meeting::Column) {
            for ((values, _), new) in inputs.iter_mut().zip(operands) {
                let (table, name) = values[at].qualified_name();
                (values[at], has_changed) = (new.alias_qualified(table, name), true);
            }
        }
    }
    if has_changed {
        let project =
            |(values, input)| Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(values, input)?)));
        union = Union::try_new_with_loose_types(inputs.into_iter().map(project).collect::<Result<_>>()?)?;
    }
    Ok(Transformed::new_transformed(LogicalPlan::Union(union), has_changed))
}

/// The way in which values meet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meeting {
    /// As the operands of an operator, where a `REAL` and any other number become doubles.
    Operator,
    /// In one column, where a `REAL` stays one.
    Column,
}

/// Casts text literals, and exact numbers beside floats. Returns whether it changed an operand.
fn unify(mut operands: Vec<&mut Expr>, types: &[DataType], meeting: Meeting) -> bool {
    let text_of = |expr: &Expr| Some(expr.as_literal()?.try_as_str()??.to_owned());
    let typed = || {
        operands
            .iter()
            .zip(types)
            .filter(|(expr, found)| text_of(expr).is_none() && !found.is_null())
            .map(|(_, found)| found)
    };
    let Some(first) = typed().next().filter(|_| typed().all(|found| Kind::of(found) != Kind::Text)).cloned()
    else {
        return false;
    };
    let float =
        typed().filter(|found| found.is_floating()).max_by_key(|found| found.primitive_width()).cloned();
    let float = float.filter(|_| typed().all(DataType::is_numeric)).map(|float| match meeting {
        Meeting::Operator if typed().any(|found| *found != float) => DataType::Float64,
        _ => float,
    });
    // DataFusion drops the zone of a timestamp that meets a date.
    let zoned = typed().find_map(|found| match found {
        DataType::Timestamp(_, zone @ Some(_)) if meeting == Meeting::Column => {
            Some(DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))
        }
        _ => None,
    });
    let mut has_changed = false;
    for (operand, found) in operands.iter_mut().zip(types) {
        let to = match text_of(operand) {
            Some(text) => {
                let to = match Number::parse(text.trim()) {
                    _ if float.is_some() => float.clone(),
                    Some(number) if first.is_decimal() => {
                        decimal_type(number.whole_digits().max(1), number.scale())
                    }
                    _ if first.is_integer() => Some(DataType::Int64),
                    // DataFusion finds the unit that a timestamp needs.
                    _ => Some(first.clone()).filter(|first| {
                        !matches!(first, DataType::Timestamp(..)) || meeting == Meeting::Column
                    }),
                };
                to.filter(|to| {
                    (Kind::of(to) != Kind::Any || matches!(to, DataType::List(_)))
                        && is_readable_as(&text, to)
                })
            }
            None if *found == DataType::Date32 => zoned.clone(),
            None => float.clone().filter(|float| found != float && !found.is_null()),
        };
        if let Some(to) = to {
            let exact = operand.as_literal().filter(|_| to == DataType::Float64).and_then(literal_as_double);
            (**operand, has_changed) = (exact.map_or_else(|| cast(std::mem::take(*operand), to), lit), true);
        }
    }
    has_changed
}

fn literal_as_double(literal: &ScalarValue) -> Option<f64> {
    literal.cast_to(&DataType::Utf8).ok()?.try_as_str()??.parse().ok()
}

struct Rewriter<'a> {
    schema: &'a DFSchema,
    class: &'a dyn Fn(&Expr) -> Class,
    /// Whether types may still change, when parameters get their values.
    has_parameters: bool,
}

impl Rewriter<'_> {
    fn type_of(&self, expr: &Expr) -> DataType {
        expr.get_type(self.schema).unwrap_or(DataType::Null)
    }

    fn unify<'e>(&self, operands: impl IntoIterator<Item = &'e mut Expr>, meeting: Meeting) -> bool {
        let operands = Vec::from_iter(operands);
        let types: Vec<_> = operands.iter().map(|operand| self.type_of(operand)).collect();
        unify(operands, &types, meeting)
    }

    /// Makes a parameter a decimal if it has its integer type from what PostgreSQL calls numeric. A driver would cut off its fraction.
    fn widen_parameter(&self, operand: &mut Expr, other: &Expr) -> bool {
        let Expr::Placeholder(Placeholder { field: Some(field), .. }) = operand else { return false };
        let is_narrow = field.data_type().is_integer() && (self.class)(other) == Class::Numeric;
        if is_narrow {
            *field = Arc::new(Field::new(field.name(), DataType::Decimal128(38, 10), true));
        }
        is_narrow
    }

    /// Casts the arguments for whose type `to` returns another.
    fn cast_each(&self, arguments: &mut [Expr], to: impl Fn(&DataType) -> Option<DataType>) -> bool {
        let casts = arguments.iter_mut().filter_map(|argument| {
            to(&self.type_of(argument)).map(|to| *argument = cast(std::mem::take(argument), to))
        });
        casts.count() > 0
    }

    fn rewrite(&self, expr: &mut Expr) -> bool {
        let waits = self.has_parameters
            && expr.exists(|part| Ok(matches!(part, Expr::Placeholder(_)))).unwrap_or(false);
        match expr {
            Expr::BinaryExpr(BinaryExpr { left, op, right })
                if waits && (op.is_numerical_operators() || is_comparison(*op)) =>
            {
                self.widen_parameter(left, right) | self.widen_parameter(right, left)
            }
            // The types are only guesses until the parameters have values.
            _ if waits => false,
            Expr::BinaryExpr(BinaryExpr { left, op, right })
                if op.is_numerical_operators() || is_comparison(*op) =>
            {
                let has_changed = self.unify([&mut **left, &mut **right], Meeting::Operator);
                if *op == Operator::Divide
                    && let Some(quotient) = self.quotient(left, right)
                {
                    *expr = quotient;
                    return true;
                }
                has_changed | (*op == Operator::Multiply && widen_product(left, right, self.schema))
            }
            Expr::Between(test) => {
                self.unify([&mut *test.expr, &mut *test.low, &mut *test.high], Meeting::Operator)
            }
            // Only constants take one type together. Each item with a column is compared by itself.
            Expr::InList(test)
                if test.list.iter().any(Expr::any_column_refs)
                    && test
                        .list
                        .iter()
                        .chain([&*test.expr])
                        .any(|value| self.type_of(value) == DataType::Float32) =>
            {
                let (computed, constants): (Vec<_>, Vec<_>) =
                    test.list.drain(..).partition(Expr::any_column_refs);
                let listed =
                    (!constants.is_empty()).then(|| Expr::clone(&test.expr).in_list(constants, false));
                let mut tests: Vec<_> =
                    computed.into_iter().map(|item| Expr::clone(&test.expr).eq(item)).chain(listed).collect();
                tests.iter_mut().for_each(|test| _ = self.rewrite(test));
                let found = tests.into_iter().reduce(Expr::or).unwrap_or_default();
                *expr = if test.negated { !found } else { found };
                true
            }
            Expr::InList(test) => {
                let meeting = if test.list.len() > 1 { Meeting::Column } else { Meeting::Operator };
                let needle = Some(Expr::clone(&test.expr)).filter(|needle| is_exact(&self.type_of(needle)));
                let has_changed = self.unify(std::iter::once(&mut *test.expr).chain(&mut test.list), meeting);
                // Only the items become `REAL`, and the comparison has doubles.
                if let Some(needle) = needle.filter(|_| self.type_of(&test.expr) == DataType::Float32) {
                    *test.expr = cast(needle, DataType::Float64);
                }
                has_changed
            }
            Expr::Case(case) => {
                let (whens, thens): (Vec<_>, Vec<_>) =
                    case.when_then_expr.iter_mut().map(|(when, then)| (&mut **when, &mut **then)).unzip();
                case.expr.as_deref_mut().is_some_and(|subject| {
                    self.unify(std::iter::once(subject).chain(whens), Meeting::Operator)
                }) | self.unify(thens.into_iter().chain(case.else_expr.as_deref_mut()), Meeting::Column)
            }
            Expr::InSubquery(InSubquery { expr: value, subquery, .. })
            | Expr::SetComparison(SetComparison { expr: value, subquery, .. }) => {
                let listed = subquery.subquery.schema().fields().first().map(|field| field.data_type());
                self.cast_each(std::slice::from_mut(value), |from| {
                    let pair = [from, listed?];
                    (pair.contains(&&DataType::Float32) && pair.into_iter().any(is_exact))
                        .then_some(DataType::Float64)
                })
            }
            // DataFusion takes the value for NOT NULL if the subquery's column is, although it may have no row.
            Expr::ScalarSubquery(query)
                if !query.subquery.schema().fields().iter().all(|field| field.is_nullable()) =>
            {
                let is_total = matches!(query.subquery.inputs()[..], [LogicalPlan::Aggregate(total)] if total.group_expr.is_empty())
                    && matches!(*query.subquery, LogicalPlan::Projection(_));
                if !is_total {
                    *expr = marker("nullable").call(vec![std::mem::take(expr)]);
                }
                !is_total
            }
            Expr::ScalarFunction(_) => self.rewrite_call(expr),
            Expr::Cast(_) => self.rewrite_cast(expr),
            _ => false,
        }
    }

    /// Returns the division of exact numbers that replaces this one.
    fn quotient(&self, dividend: &Expr, divisor: &Expr) -> Option<Expr> {
        if !is_exact(&self.type_of(dividend)) || !is_exact(&self.type_of(divisor)) {
            return None;
        }
        let class = (self.class)(dividend).max((self.class)(divisor));
        if class == Class::Numeric
            || self.type_of(dividend).is_decimal()
            || self.type_of(divisor).is_decimal()
        {
            return Some(planned::quotient(dividend.clone(), divisor.clone()));
        }
        // A sum that a retry makes a decimal must still be divided as an integer.
        let as_integer = |operand: &Expr| match operand {
            Expr::Literal(..) | Expr::Cast(_) => operand.clone(),
            _ if matches!(self.type_of(operand), DataType::Int64 | DataType::UInt64) => {
                cast(operand.clone(), DataType::Int64)
            }
            _ => operand.clone(),
        };
        (!self.has_parameters && class <= Class::Big).then(|| as_integer(dividend) / as_integer(divisor))
    }

    fn rewrite_call(&self, expr: &mut Expr) -> bool {
        let Expr::ScalarFunction(call) = expr else { return false };
        match (call.func.name(), &mut call.args[..]) {
            (name, arguments) if COMMON_TYPE_FUNCTIONS.contains(&name) => {
                self.unify(arguments, Meeting::Column)
            }
            ("concat" | "concat_ws", arguments) => {
                let values = arguments
                    .iter_mut()
                    .filter(|argument| !matches!(Kind::of(&self.type_of(argument)), Kind::Text | Kind::Any));
                values.map(|value| *value = OUTPUT.call(vec![std::mem::take(value)])).count() > 0
            }
            (TIMEZONE, [zone, time]) => {
                let offset = zone.as_literal().and_then(|zone| abbreviated_offset(zone.try_as_str()??));
                let instant = DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into()));
                offset.map(|offset| *zone = lit(offset)).is_some()
                    | self.cast_each(std::slice::from_mut(time), |from| {
                        (*from == DataType::Date32).then(|| instant.clone())
                    })
            }
            ("to_hex", [value]) if self.type_of(value).is_integer() && (self.class)(value) < Class::Big => {
                *value = std::mem::take(value) & lit(i64::from(u32::MAX));
                true
            }
            ("round", [value])
                if self.type_of(value).is_floating() && (self.class)(value) == Class::Float =>
            {
                *expr = ROUND_FLOAT.call(vec![std::mem::take(value)]);
                true
            }
            // Rounding the double itself spares the query a second run with a wider decimal.
            ("round", [value, _])
                if let Some(float) =
                    unconstrained_operand(value).filter(|operand| self.type_of(operand).is_floating()) =>
            {
                *value = float.clone();
                self.make_decimal(expr);
                true
            }
            ("round" | "trunc", [value, ..]) if self.type_of(value).is_integer() => {
                !self.has_parameters && self.cast_each(std::slice::from_mut(value), |_| Some(WHOLE_DECIMAL))
            }
            ("round", [value, _])
                if (self.class)(value) == Class::Numeric || self.type_of(value).is_decimal() =>
            {
                self.make_decimal(expr)
            }
            (name, arguments) if DOUBLE_FUNCTIONS.contains(&name) => {
                self.cast_each(arguments, |from| (*from == DataType::Float32).then_some(DataType::Float64))
            }
            _ => false,
        }
    }

    /// Makes `round(x, n)` a decimal with `n` places, also if `x` is a double.
    fn make_decimal(&self, rounded: &mut Expr) -> bool {
        let Expr::ScalarFunction(call) = &*rounded else { return false };
        let Some(ScalarValue::Int64(Some(places @ 0..=12))) = call.args[1].as_literal() else { return false };
        let to = match self.type_of(rounded) {
            own @ DataType::Decimal128(_, scale) if i64::from(scale) == *places => own,
            DataType::Float64 => DataType::Decimal128(38, *places as i8),
            _ => return false,
        };
        *rounded = Expr::Cast(Cast::new(Box::new(std::mem::take(rounded)), to));
        true
    }

    fn rewrite_cast(&self, expr: &mut Expr) -> bool {
        if let Some(operand) = unconstrained_operand(expr) {
            if self.type_of(operand).is_floating() && (self.class)(operand) == Class::Numeric {
                *expr = operand.clone();
                return true;
            }
            let Expr::Cast(Cast { expr: marked, .. }) = expr else { return false };
            let Expr::ScalarFunction(marked) = &mut **marked else { return false };
            return self.keep_float_digits(&mut marked.args[0]);
        }
        let Expr::Cast(Cast { expr: value, field }) = expr else { return false };
        let from = self.type_of(value);
        // This is a parameter. The cast would round its half like that of a decimal.
        if field.data_type().is_integer()
            && from.is_floating()
            && matches!(value.clone().unalias(), Expr::Literal(..))
        {
            **value = ROUND_FLOAT.call(vec![std::mem::take(value)]);
            return true;
        }
        if field.data_type().is_integer()
            && Kind::of(&from) == Kind::Number
            && value.as_literal().is_none()
            && !matches!(&**value, Expr::ScalarFunction(call) if call.name() == "round" && call.args.len() == 1)
            && (self.class)(value) == Class::Numeric
        {
            **value = round(vec![std::mem::take(value)]);
            return true;
        }
        field.data_type().is_decimal() && self.keep_float_digits(value)
    }

    /// A float becomes a decimal with only the digits that its type always preserves.
    fn keep_float_digits(&self, value: &mut Expr) -> bool {
        let from = self.type_of(value);
        let is_float =
            from.is_floating() && !FLOAT_DIGITS.is_called_by(value) && (self.class)(value) == Class::Float;
        if is_float {
            *value = FLOAT_DIGITS
                .call(vec![std::mem::take(value), lit(if from == DataType::Float32 { 6_i64 } else { 15 })]);
        }
        is_float
    }
}
