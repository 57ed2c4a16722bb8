//! Gives statements the meaning that they have in PostgreSQL, where DataFusion would give another or none (`docs/adr/0107`).
//!
//! Contract: a statement that PostgreSQL accepts gives its result or an error, but for `docs/reference/sql-differences.md`.
//!
//! A statement passes four stages:
//!
//! 1. On the syntax tree, [`resolve_joins`] writes out `USING` and decides what shadowed names mean, and `syntax` rewrites or refuses forms.
//! 2. While DataFusion plans it, `operators` and `functions` choose among overloads by the types of the operands.
//! 3. On the plan, `types` and `fractions` apply PostgreSQL's rules for types, `sets` writes out `EXCEPT ALL` and `DISTINCT ON`,
//!    `sorted_input` passes on the order of subqueries, and `subqueries` makes joins of them.
//! 4. Just before DataFusion's coercion, `frames` types the keys of `RANGE` frames. After it, `casts` replaces conversions from text,
//!    `ordering` compares intervals by their length, `guards` keeps the optimizer from wrong steps, and `sharing` evaluates only once what
//!    might give other rows the second time.
//!
//! `interval` and `text` are the pure arithmetic and the text forms of values, and `interval_aggregates` adds intervals up. `clock` stops
//! the time for a transaction.

mod casts;
mod clock;
mod fractions;
mod frames;
mod functions;
mod guards;
mod interval;
mod interval_aggregates;
mod joins;
mod operators;
mod ordering;
mod sets;
mod sharing;
mod sorted_input;
mod subqueries;
mod syntax;
mod text;
mod types;

use std::sync::Arc;

use datafusion::{
    common::config::ConfigOptions,
    error::Result,
    execution::SessionStateBuilder,
    functions_aggregate::average::avg_udaf,
    logical_expr::{AggregateUDF, LogicalPlan},
    optimizer::{Analyzer, AnalyzerRule},
    prelude::SessionContext,
};

pub use self::{
    casts::assign_texts,
    clock::fix_time,
    functions::TO_TEXT,
    interval::{format_clock, format_interval},
    joins::{TableColumns, resolve_joins},
    types::assign,
};
pub(crate) use self::{
    syntax::{rewrite_expression, rewrite_syntax},
    types::apply as apply_types,
};
use crate::legacy::Rules;

/// Adds the planner of operators and the last stage to a session.
pub(crate) fn add_rules(builder: &mut SessionStateBuilder) {
    builder.expr_planners().get_or_insert_default().insert(0, Arc::new(operators::OperatorPlanner));
    let rules = &mut builder.analyzer().get_or_insert_with(Analyzer::new).rules;
    let coercion = rules.iter().position(|rule| rule.name() == "type_coercion").unwrap_or(0);
    rules.insert(coercion, Arc::new(frames::RangeFrames));
    rules.push(Arc::new(AfterCoercion));
    guards::add_to(builder);
    let parser = &mut builder.config().get_or_insert_default().options_mut().sql_parser;
    (parser.parse_float_as_decimal, parser.enable_subquery_sort_elimination) = (true, false);
}

/// Adds PostgreSQL's functions to a session. Some replace DataFusion's of the same name.
pub(crate) fn register_functions(context: &SessionContext) {
    functions::register(context);
    interval_aggregates::register(context);
}

/// Returns a session to DataFusion's operators, literals and functions.
pub(crate) fn remove_rules(context: &SessionContext) {
    functions::deregister(context);
    context.register_udaf(AggregateUDF::clone(&avg_udaf()));
    let mut builder = SessionStateBuilder::new_from_existing(context.state());
    builder
        .expr_planners()
        .get_or_insert_default()
        .retain(|planner| !operators::is_operator_planner(&**planner));
    let parser = &mut builder.config().get_or_insert_default().options_mut().sql_parser;
    (parser.parse_float_as_decimal, parser.enable_subquery_sort_elimination) = (false, true);
    *context.state_ref().write() = builder.build();
}

/// Applies the third stage to a new plan. It is no analyzer rule, because it must not mistake the analyzer's casts for the user's.
pub(crate) fn correct_plan(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = fractions::widen_new_columns(types::apply(interval_aggregates::choose_averages(plan)?)?)?;
    subqueries::unnest(sorted_input::inherit_order(sets::write_out(plan)?)?)
}

#[derive(Debug)]
struct AfterCoercion;

impl AnalyzerRule for AfterCoercion {
    fn name(&self) -> &str {
        "postgres"
    }

    fn analyze(&self, plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
        if Rules::of(options) != Rules::Postgres {
            return Ok(plan);
        }
        sharing::share(guards::protect(ordering::use_true_order(casts::replace(plan)?)?)?)
    }
}
