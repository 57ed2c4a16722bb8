//! The compatibility rules for terms that are not combinations of other terms: types, bounds, and the content models of objects and arrays.
//!
//! The results match Confluent's registry, even where it is permissive. A newly required property is compatible if it has a default. These
//! are not compared: `format`, `contains`, `propertyNames`, `patternProperties` with each other, the branches of `if`, and required names
//! that are not declared properties. Some harmless changes that Confluent rejects are accepted, such as a new `minLength` of 0.

use std::cmp::Ordering;

use super::{
    goals::{Policy, ProofRule, SchemaComparison, SubtypeGoal},
    model::{Array, Bound, Kind, Model, NumberConstraints, Object, TermId, Text},
    numbers, syntax,
};

/// The cost, in comparison steps, of matching a pattern, comparing two numbers or formatting a failure message.
const SLOW_OPERATION_COST_STEPS: usize = 20;
const TEXT_BYTES_PER_STEP: usize = 32;

pub(super) fn rule(comparison: &mut SchemaComparison, goal: SubtypeGoal) -> ProofRule {
    let (reader, writer) = comparison.reader_and_writer_models(goal.is_swapped);
    ConstraintCheck { comparison, goal, reader, writer, faults: Vec::new(), goals: Vec::new() }.run()
}

struct ConstraintCheck<'r, 'a> {
    comparison: &'r mut SchemaComparison<'a>,
    goal: SubtypeGoal,
    reader: &'a Model,
    writer: &'a Model,
    faults: Vec<String>,
    goals: Vec<SubtypeGoal>,
}

impl<'a> ConstraintCheck<'_, 'a> {
    fn run(mut self) -> ProofRule {
        let SubtypeGoal { reader, writer, .. } = self.goal;
        match (self.reader.kind(reader), self.writer.kind(writer)) {
            (Kind::Null, Kind::Null)
            | (Kind::Boolean, Kind::Boolean)
            | (Kind::Conditional, Kind::Conditional) => {}
            (Kind::Number(reader), Kind::Number(writer)) => self.compare_numbers(reader, writer),
            (Kind::String(reader), Kind::String(writer)) => self.compare_strings(reader, writer),
            (Kind::Array(reader), Kind::Array(writer)) => self.compare_arrays(reader, writer),
            (Kind::Object(reader), Kind::Object(writer)) => self.compare_objects(reader, writer),
            (Kind::Values(reader, _), Kind::Values(writer, _)) => {
                if let Some(value) = writer.iter().find(|value| !reader.contains(self.charge_lookup(value))) {
                    self.add_incompatibility(
                        "",
                        format_args!("the reader's enum or const lacks the writer's value {value:.200}"),
                    );
                }
            }
            _ if self.reader.origin(reader).is_connect_bytes
                && self.writer.origin(writer).is_connect_bytes => {}
            (reader, writer) => {
                self.add_incompatibility(
                    "",
                    format_args!(
                        "the reader wants {}, and the writer allows {}",
                        reader.name(),
                        writer.name()
                    ),
                );
            }
        }
        ProofRule::All { faults: self.faults, goals: self.goals }
    }

    /// Charges the cost of looking up `text` to the comparison's step count, and returns `text`.
    fn charge_lookup<'t>(&mut self, text: &'t str) -> &'t str {
        self.comparison.steps += 1 + text.len() / TEXT_BYTES_PER_STEP;
        text
    }

    /// Records an incompatibility. Its location is the JSON pointer of the reader's term, followed by `pointer_suffix`.
    fn add_incompatibility(&mut self, pointer_suffix: &str, reason: impl std::fmt::Display) {
        self.comparison.steps += SLOW_OPERATION_COST_STEPS;
        self.faults
            .push(format!("{}{pointer_suffix:.200}: {reason}", self.reader.origin(self.goal.reader).pointer));
    }

    fn add_subgoal(&mut self, reader: TermId, writer: TermId) {
        self.goals.push(self.comparison.goal(reader, writer, self.goal.is_swapped));
    }

    fn compare_bounds(&mut self, reader: &[Bound], writer: &[Bound]) {
        for bound in reader {
            self.comparison.steps += SLOW_OPERATION_COST_STEPS;
            let is_lower = bound.family.starts_with("min");
            let implies = |other: &Bound| match numbers::compare(&other.limit, &bound.limit) {
                Ordering::Equal => other.is_exclusive || !bound.is_exclusive,
                order => order.is_gt() == is_lower,
            };
            let is_trivial = is_lower && bound.family != "minimum" && bound.limit.as_u64() == Some(0);
            let mut writer_bounds = writer.iter().filter(|other| other.family == bound.family);
            if !is_trivial && !writer_bounds.clone().any(implies) {
                let show = |bound: &Bound| {
                    let flag =
                        if bound.is_exclusive && bound.keyword == bound.family { " (exclusive)" } else { "" };
                    format!("{} {}{flag}", bound.keyword, bound.limit)
                };
                let writer_bounds = writer_bounds.next().map_or_else(|| "no such limit".to_owned(), show);
                let reason = format!("the reader has {}, and the writer has {writer_bounds}", show(bound));
                self.add_incompatibility(&format!("/{}", bound.keyword), reason);
            }
        }
    }

    fn compare_numbers(&mut self, reader: &NumberConstraints, writer: &NumberConstraints) {
        if reader.is_integer && !writer.is_integer {
            self.add_incompatibility(
                "/type",
                "the reader wants an integer, and the writer allows any number",
            );
        }
        self.compare_bounds(&reader.bounds, &writer.bounds);
        if let Some(divisor) = &reader.multiple_of
            && !writer.multiple_of.as_ref().is_some_and(|step| numbers::is_multiple(step, divisor))
        {
            let reason =
                format!("the reader wants multiples of {divisor}, and the writer allows other numbers");
            self.add_incompatibility("/multipleOf", reason);
        }
    }

    fn compare_strings(&mut self, reader: &Text, writer: &Text) {
        self.compare_bounds(&reader.bounds, &writer.bounds);
        if let Some(pattern) = &reader.pattern
            && writer.pattern.as_deref() != Some(self.charge_lookup(pattern))
        {
            self.add_incompatibility(
                "/pattern",
                format_args!("the reader has the pattern '{pattern:.200}', and the writer does not"),
            );
        }
    }

    fn compare_arrays(&mut self, reader: &Array, writer: &Array) {
        self.compare_bounds(&reader.bounds, &writer.bounds);
        if reader.is_unique && !writer.is_unique {
            self.add_incompatibility(
                "/uniqueItems",
                "the reader wants unique items, and the writer allows duplicates",
            );
        }
        // The index `last` represents all items beyond the end of both tuples.
        let last = reader.tuple.len().max(writer.tuple.len());
        for index in 0..=last {
            self.comparison.steps += 1;
            let item = |array: &Array| array.tuple.get(index).copied().or(array.rest);
            let items = match index {
                _ if index < last => format_args!("the item at index {index}"),
                0 => format_args!("items"),
                _ => format_args!("the items from index {index} on"),
            };
            match (term_if_restrictive(self.reader, item(reader)), item(writer)) {
                (None, _) => {}
                (Some(reader_term), Some(writer_term))
                    if accepts_no_value(self.reader, reader_term)
                        && !accepts_no_value(self.writer, writer_term) =>
                {
                    self.add_incompatibility(
                        "",
                        format_args!("the reader forbids {items}, which the writer allows"),
                    );
                }
                (Some(reader_term), Some(writer_term)) => self.add_subgoal(reader_term, writer_term),
                (Some(_), None) => self.add_incompatibility(
                    "",
                    format_args!("the reader restricts {items}, and the writer allows anything there"),
                ),
            }
        }
    }

    fn compare_objects(&mut self, reader: &'a Object, writer: &'a Object) {
        self.compare_bounds(&reader.bounds, &writer.bounds);
        self.compare_declared_properties(reader, writer);
        self.compare_undeclared_properties(reader, writer);
        for pair @ (name, needed) in &reader.dependent_names {
            if !writer.required.contains(self.charge_lookup(needed)) && !writer.dependent_names.contains(pair)
            {
                self.add_incompatibility(
                    "",
                    format_args!(
                        "the reader requires '{needed:.200}' beside '{name:.200}', and the writer does not"
                    ),
                );
            }
        }
        for (name, reader_term) in &reader.dependent_schemas {
            match writer.dependent_schemas.get(self.charge_lookup(name)) {
                Some(writer_term) => self.add_subgoal(*reader_term, *writer_term),
                None => self.add_incompatibility(
                    "",
                    format_args!(
                        "the reader has a schema that depends on '{name:.200}', and the writer does not"
                    ),
                ),
            }
        }
    }

    fn compare_declared_properties(&mut self, reader: &'a Object, writer: &'a Object) {
        for (name, reader_property) in &reader.properties {
            let pointer_suffix = || format!("/properties/{}", syntax::pointer_segment(name));
            if reader.required.contains(self.charge_lookup(name))
                && !writer.required.contains(name)
                && !reader_property.has_default
            {
                let reason = "the reader requires this property, and the writer may leave it out: make it optional, or give it a default";
                self.add_incompatibility(&pointer_suffix(), reason);
            }
            let declared = writer.properties.get(name).map(|written| written.term);
            match declared.or_else(|| self.undeclared_property_term(self.writer, writer, name)) {
                Some(written) => self.add_subgoal(reader_property.term, written),
                // A writer with `patternProperties` is partially open: it is assumed to write no undeclared properties except those that
                // match a pattern.
                None if self.comparison.policy == Policy::Lenient || !writer.patterns.is_empty() => {}
                None if term_if_restrictive(self.reader, Some(reader_property.term)).is_none() => {}
                None => self.add_incompatibility(
                    &pointer_suffix(),
                    "the reader adds this property to an open content model, in which the writer may have given it any value. \
                     Properties can be added once the writer has \"additionalProperties\": false (register that version under the \
                     level NONE), or with the compatibility policy LENIENT",
                ),
            }
        }
    }

    fn compare_undeclared_properties(&mut self, reader: &'a Object, writer: &'a Object) {
        let is_strict = self.comparison.policy == Policy::Strict;
        for (name, written) in &writer.properties {
            if reader.properties.contains_key(self.charge_lookup(name))
                || accepts_no_value(self.writer, written.term)
            {
                continue;
            }
            match self.undeclared_property_term(self.reader, reader, name) {
                Some(reader_term) if !accepts_no_value(self.reader, reader_term) => {
                    self.add_subgoal(reader_term, written.term)
                }
                Some(_) if is_strict => self.add_incompatibility(
                    "",
                    format_args!(
                        "the reader has a closed content model without the writer's property '{name:.200}'"
                    ),
                ),
                _ => {}
            }
        }
        let reason = match (
            term_if_restrictive(self.reader, reader.rest),
            term_if_restrictive(self.writer, writer.rest),
        ) {
            (None, _) => return,
            (_, Some(written)) if accepts_no_value(self.writer, written) => return,
            (Some(reader_term), _) if accepts_no_value(self.reader, reader_term) => {
                "the reader forbids additional properties, which the writer allows"
            }
            (Some(reader_term), Some(written)) => return self.add_subgoal(reader_term, written),
            (Some(_), None) => "the reader restricts additional properties, and the writer allows any",
        };
        if is_strict {
            self.add_incompatibility("", reason);
        }
    }

    /// Returns the term that constrains a property that `object` does not declare, or `None` if any value is allowed.
    fn undeclared_property_term(
        &mut self,
        model: &'a Model,
        object: &'a Object,
        name: &str,
    ) -> Option<TermId> {
        for (pattern, term) in &object.patterns {
            self.comparison.steps += SLOW_OPERATION_COST_STEPS + name.len() + pattern.len();
            if self.comparison.is_over_step_limit() {
                break;
            }
            let matcher =
                self.comparison.matchers.entry(pattern).or_insert_with(|| model.patterns.matcher(pattern));
            if matcher.as_ref().is_some_and(|matcher| matcher.is_match(name)) {
                return Some(*term);
            }
        }
        term_if_restrictive(model, object.rest)
    }
}

/// Returns `id`, or `None` if that term allows every value.
fn term_if_restrictive(model: &Model, id: Option<TermId>) -> Option<TermId> {
    id.filter(|id| !matches!(model.kind(*id), Kind::Any))
}

fn accepts_no_value(model: &Model, id: TermId) -> bool {
    matches!(model.kind(id), Kind::Never)
}
