//! The rules of compatibility for terms that combine no others: types, limits, and the content models of objects and arrays.
//!
//! The verdicts are those of Confluent's registry, also where it is generous. A default excuses a newly required property. These are not
//! compared: `format`, `contains`, `propertyNames`, `patternProperties` with each other, the branches of `if`, and required names that are
//! no declared properties. Some harmless changes that it refuses are accepted, such as a new `minLength` of 0.

use std::cmp::Ordering;

use super::{
    goals::{Comparison, Goal, Policy, Rule},
    model::{Array, Bound, Kind, Model, Numeric, Object, TermId, Text},
    numbers, syntax,
};

/// The steps that it costs to match a pattern, compare two numbers or word a fault.
const SLOW_STEPS: usize = 20;
const STEP_BYTES: usize = 32;

pub(super) fn rule(comparison: &mut Comparison, goal: Goal) -> Rule {
    let (reader, writer) = comparison.sides(goal.is_swapped);
    Check { comparison, goal, reader, writer, faults: Vec::new(), goals: Vec::new() }.run()
}

struct Check<'r, 'a> {
    comparison: &'r mut Comparison<'a>,
    goal: Goal,
    reader: &'a Model,
    writer: &'a Model,
    faults: Vec<String>,
    goals: Vec<Goal>,
}

impl<'a> Check<'_, 'a> {
    fn run(mut self) -> Rule {
        let Goal { reader, writer, .. } = self.goal;
        match (self.reader.kind(reader), self.writer.kind(writer)) {
            (Kind::Null, Kind::Null)
            | (Kind::Boolean, Kind::Boolean)
            | (Kind::Conditional, Kind::Conditional) => {}
            (Kind::Number(reader), Kind::Number(writer)) => self.numbers(reader, writer),
            (Kind::String(reader), Kind::String(writer)) => self.strings(reader, writer),
            (Kind::Array(reader), Kind::Array(writer)) => self.arrays(reader, writer),
            (Kind::Object(reader), Kind::Object(writer)) => self.objects(reader, writer),
            (Kind::Values(reader, _), Kind::Values(writer, _)) => {
                if let Some(value) = writer.iter().find(|value| !reader.contains(self.read(value))) {
                    self.fault(
                        "",
                        format_args!("the reader's enum or const lacks the writer's value {value:.200}"),
                    );
                }
            }
            _ if self.reader.origin(reader).is_connect_bytes
                && self.writer.origin(writer).is_connect_bytes => {}
            (reader, writer) => {
                self.fault(
                    "",
                    format_args!(
                        "the reader wants {}, and the writer allows {}",
                        reader.name(),
                        writer.name()
                    ),
                );
            }
        }
        Rule::All { faults: self.faults, goals: self.goals }
    }

    /// Counts the work of looking a text up.
    fn read<'t>(&mut self, text: &'t str) -> &'t str {
        self.comparison.steps += 1 + text.len() / STEP_BYTES;
        text
    }

    /// `place` continues the pointer of the reader's term.
    fn fault(&mut self, place: &str, why: impl std::fmt::Display) {
        self.comparison.steps += SLOW_STEPS;
        self.faults.push(format!("{}{place:.200}: {why}", self.reader.origin(self.goal.reader).pointer));
    }

    fn require(&mut self, reader: TermId, writer: TermId) {
        self.goals.push(self.comparison.goal(reader, writer, self.goal.is_swapped));
    }

    fn bounds(&mut self, reader: &[Bound], writer: &[Bound]) {
        for bound in reader {
            self.comparison.steps += SLOW_STEPS;
            let is_lower = bound.family.starts_with("min");
            let implies = |other: &Bound| match numbers::compare(&other.limit, &bound.limit) {
                Ordering::Equal => other.is_exclusive || !bound.is_exclusive,
                order => order.is_gt() == is_lower,
            };
            let is_void = is_lower && bound.family != "minimum" && bound.limit.as_u64() == Some(0);
            let mut theirs = writer.iter().filter(|other| other.family == bound.family);
            if !is_void && !theirs.clone().any(implies) {
                let show = |bound: &Bound| {
                    let flag =
                        if bound.is_exclusive && bound.keyword == bound.family { " (exclusive)" } else { "" };
                    format!("{} {}{flag}", bound.keyword, bound.limit)
                };
                let theirs = theirs.next().map_or_else(|| "no such limit".to_owned(), show);
                let why = format!("the reader has {}, and the writer has {theirs}", show(bound));
                self.fault(&format!("/{}", bound.keyword), why);
            }
        }
    }

    fn numbers(&mut self, reader: &Numeric, writer: &Numeric) {
        if reader.is_integer && !writer.is_integer {
            self.fault("/type", "the reader wants an integer, and the writer allows any number");
        }
        self.bounds(&reader.bounds, &writer.bounds);
        if let Some(divisor) = &reader.multiple_of
            && !writer.multiple_of.as_ref().is_some_and(|step| numbers::is_multiple(step, divisor))
        {
            let why = format!("the reader wants multiples of {divisor}, and the writer allows other numbers");
            self.fault("/multipleOf", why);
        }
    }

    fn strings(&mut self, reader: &Text, writer: &Text) {
        self.bounds(&reader.bounds, &writer.bounds);
        if let Some(pattern) = &reader.pattern
            && writer.pattern.as_deref() != Some(self.read(pattern))
        {
            self.fault(
                "/pattern",
                format_args!("the reader has the pattern '{pattern:.200}', and the writer does not"),
            );
        }
    }

    fn arrays(&mut self, reader: &Array, writer: &Array) {
        self.bounds(&reader.bounds, &writer.bounds);
        if reader.is_unique && !writer.is_unique {
            self.fault("/uniqueItems", "the reader wants unique items, and the writer allows duplicates");
        }
        // The last index stands for all items behind both tuples.
        let last = reader.tuple.len().max(writer.tuple.len());
        for index in 0..=last {
            self.comparison.steps += 1;
            let item = |array: &Array| array.tuple.get(index).copied().or(array.rest);
            let items = match index {
                _ if index < last => format_args!("the item at index {index}"),
                0 => format_args!("items"),
                _ => format_args!("the items from index {index} on"),
            };
            match (limiting(self.reader, item(reader)), item(writer)) {
                (None, _) => {}
                (Some(ours), Some(theirs))
                    if is_never(self.reader, ours) && !is_never(self.writer, theirs) =>
                {
                    self.fault("", format_args!("the reader forbids {items}, which the writer allows"));
                }
                (Some(ours), Some(theirs)) => self.require(ours, theirs),
                (Some(_), None) => self.fault(
                    "",
                    format_args!("the reader restricts {items}, and the writer allows anything there"),
                ),
            }
        }
    }

    fn objects(&mut self, reader: &'a Object, writer: &'a Object) {
        self.bounds(&reader.bounds, &writer.bounds);
        self.declared_by_reader(reader, writer);
        self.undeclared_by_reader(reader, writer);
        for pair @ (name, needed) in &reader.dependent_names {
            if !writer.required.contains(self.read(needed)) && !writer.dependent_names.contains(pair) {
                self.fault(
                    "",
                    format_args!(
                        "the reader requires '{needed:.200}' beside '{name:.200}', and the writer does not"
                    ),
                );
            }
        }
        for (name, ours) in &reader.dependent_schemas {
            match writer.dependent_schemas.get(self.read(name)) {
                Some(theirs) => self.require(*ours, *theirs),
                None => self.fault(
                    "",
                    format_args!(
                        "the reader has a schema that depends on '{name:.200}', and the writer does not"
                    ),
                ),
            }
        }
    }

    fn declared_by_reader(&mut self, reader: &'a Object, writer: &'a Object) {
        for (name, ours) in &reader.properties {
            let place = || format!("/properties/{}", syntax::segment(name));
            if reader.required.contains(self.read(name))
                && !writer.required.contains(name)
                && !ours.has_default
            {
                let why = "the reader requires this property, and the writer may leave it out: make it optional, or give it a default";
                self.fault(&place(), why);
            }
            let declared = writer.properties.get(name).map(|theirs| theirs.term);
            match declared.or_else(|| self.undeclared(self.writer, writer, name)) {
                Some(theirs) => self.require(ours.term, theirs),
                // An object with patterns is partially open: it is taken to have no properties besides those that they match.
                None if self.comparison.policy == Policy::Lenient || !writer.patterns.is_empty() => {}
                None if limiting(self.reader, Some(ours.term)).is_none() => {}
                None => self.fault(
                    &place(),
                    "the reader adds this property to an open content model, in which the writer may have given it any value. \
                     Properties can be added once the writer has \"additionalProperties\": false (register that version under the \
                     level NONE), or with the compatibility policy LENIENT",
                ),
            }
        }
    }

    fn undeclared_by_reader(&mut self, reader: &'a Object, writer: &'a Object) {
        let is_strict = self.comparison.policy == Policy::Strict;
        for (name, theirs) in &writer.properties {
            if reader.properties.contains_key(self.read(name)) || is_never(self.writer, theirs.term) {
                continue;
            }
            match self.undeclared(self.reader, reader, name) {
                Some(ours) if !is_never(self.reader, ours) => self.require(ours, theirs.term),
                Some(_) if is_strict => self.fault(
                    "",
                    format_args!(
                        "the reader has a closed content model without the writer's property '{name:.200}'"
                    ),
                ),
                _ => {}
            }
        }
        let why = match (limiting(self.reader, reader.rest), limiting(self.writer, writer.rest)) {
            (None, _) => return,
            (_, Some(theirs)) if is_never(self.writer, theirs) => return,
            (Some(ours), _) if is_never(self.reader, ours) => {
                "the reader forbids additional properties, which the writer allows"
            }
            (Some(ours), Some(theirs)) => return self.require(ours, theirs),
            (Some(_), None) => "the reader restricts additional properties, and the writer allows any",
        };
        if is_strict {
            self.fault("", why);
        }
    }

    /// What restricts a property that the object does not declare.
    fn undeclared(&mut self, model: &'a Model, object: &'a Object, name: &str) -> Option<TermId> {
        for (pattern, term) in &object.patterns {
            self.comparison.steps += SLOW_STEPS + name.len() + pattern.len();
            if self.comparison.is_exhausted() {
                break;
            }
            let matcher =
                self.comparison.matchers.entry(pattern).or_insert_with(|| model.patterns.matcher(pattern));
            if matcher.as_ref().is_some_and(|matcher| matcher.is_match(name)) {
                return Some(*term);
            }
        }
        limiting(model, object.rest)
    }
}

/// The term, unless it allows every value.
fn limiting(model: &Model, id: Option<TermId>) -> Option<TermId> {
    id.filter(|id| !matches!(model.kind(*id), Kind::Any))
}

fn is_never(model: &Model, id: TermId) -> bool {
    matches!(model.kind(id), Kind::Never)
}
