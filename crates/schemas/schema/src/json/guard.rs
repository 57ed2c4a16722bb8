//! Refuses schemas in which checking one value never ends, or takes too much time or stack.
//!
//! References and keywords such as `allOf` apply further subschemas to the same value. That graph must have no cycle, no long chain and no
//! large expansion. Recursion through properties or items is free here: it ends with the record, and `meter` bounds its cost.
//! Compiling the validator takes stack, too, for nested subschemas and through some references in a row.

use std::{cmp::Reverse, collections::HashSet};

use super::subschemas::{Subschema, Subschemas};
use crate::{
    InvalidSchema,
    limits::{
        JSON_CHAIN_MAX, JSON_DYNAMIC_ANCHORS_MAX, JSON_EXPANSION_MAX, JSON_EXPANSION_TOTAL_MAX,
        JSON_NESTING_MAX,
    },
};

/// The references in a row that `jsonschema` compiles on the stack before it uses a queue. Unevaluated keywords follow as many again.
const STACKED_REFERENCES: usize = 8;

#[derive(Clone, Copy)]
struct Cost {
    /// The longest chain of subschemas behind this one.
    chain: usize,
    /// The subschemas that apply, each as often as there are ways to it.
    expansion: usize,
}

#[derive(Clone, Copy)]
enum State {
    New,
    Entered,
    Known(Cost),
}

struct Guard<'a> {
    all: &'a [Subschema<'a>],
    /// The subschemas at which a dynamic reference may land.
    anchors: Vec<usize>,
    states: Vec<State>,
}

pub(super) fn check(subschemas: &Subschemas) -> Result<(), InvalidSchema> {
    let all = &subschemas.all[..];
    let has_anchor =
        |schema: &Subschema| schema.get("$dynamicAnchor").or(schema.get("$recursiveAnchor")).is_some();
    let anchors: Vec<_> = (0..all.len()).filter(|index| has_anchor(&all[*index])).collect();
    if let Some(excess) = anchors.get(JSON_DYNAMIC_ANCHORS_MAX) {
        return Err(all[*excess]
            .invalid(format_args!("there are more than {JSON_DYNAMIC_ANCHORS_MAX} dynamic anchors")));
    }
    let mut guard = Guard { all, anchors, states: vec![State::New; all.len()] };
    let mut total = 0;
    for index in 0..all.len() {
        total += guard.cost(index, 0)?.expansion;
    }
    if total > JSON_EXPANSION_TOTAL_MAX {
        return Err(InvalidSchema(format!(
            "$ref, allOf, anyOf and oneOf expand to more than {JSON_EXPANSION_TOTAL_MAX} subschemas in all"
        )));
    }
    guard.check_nesting()
}

impl Guard<'_> {
    fn check_nesting(&self) -> Result<(), InvalidSchema> {
        let references =
            STACKED_REFERENCES * if self.all.iter().any(Subschema::has_unevaluated) { 2 } else { 1 };
        let mut heights = self.heights(&vec![0; self.all.len()]);
        // Without dynamic anchors, no reference is compiled within itself: a row of them is no higher than the highest different ones.
        let mut different = HashSet::from([(0, None)]);
        for schema in self.all {
            for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
                if let Some(reference) = schema.get(keyword) {
                    different.extend(schema.targets.iter().map(|target| (*target, reference.as_str())));
                }
            }
        }
        let mut highest: Vec<_> = different.into_iter().map(|(target, _)| heights[target]).collect();
        highest.sort_by_key(|height| Reverse(*height));
        if self.anchors.is_empty() && highest.iter().take(references + 1).sum::<usize>() <= JSON_NESTING_MAX {
            return Ok(());
        }
        for _ in 0..references {
            heights = self.heights(&heights);
        }
        match heights.iter().position(|height| *height > JSON_NESTING_MAX) {
            Some(index) => Err(self.all[index].invalid(format_args!(
                "subschemas nest deeper than {JSON_NESTING_MAX}, counted through up to {references} uses of $ref in a row"
            ))),
            None => Ok(()),
        }
    }

    /// How deep subschemas nest within each, if the targets of references have the heights `referred`.
    fn heights(&self, referred: &[usize]) -> Vec<usize> {
        let mut heights = vec![0; self.all.len()];
        (0..self.all.len()).map(|index| self.height(index, referred, &mut heights)).collect()
    }

    fn height(&self, index: usize, referred: &[usize], known: &mut [usize]) -> usize {
        if known[index] == 0 {
            let schema = &self.all[index];
            let children = schema
                .in_place
                .iter()
                .chain(&schema.nested)
                .map(|child| self.height(*child, referred, known));
            let targets = self.dynamic_targets(schema).into_iter().chain(schema.targets.iter().copied());
            let below = children.chain(targets.map(|target| referred[target])).max().unwrap_or(0);
            known[index] = below + 1 + usize::from(schema.has_unevaluated());
        }
        known[index]
    }

    fn cost(&mut self, index: usize, depth: usize) -> Result<Cost, InvalidSchema> {
        let schema = &self.all[index];
        let too_long = || {
            schema.invalid(format_args!(
                "a chain of $ref, allOf, anyOf and oneOf is longer than {JSON_CHAIN_MAX}"
            ))
        };
        match self.states[index] {
            State::Known(cost) => return Ok(cost),
            State::Entered => {
                return Err(
                    schema.invalid("a cycle of $ref leads back here without entering a property or an item")
                );
            }
            State::New if depth > JSON_CHAIN_MAX => return Err(too_long()),
            State::New => self.states[index] = State::Entered,
        }
        let mut cost = Cost { chain: 0, expansion: 1 };
        for next in [&schema.in_place[..], &schema.targets, &self.dynamic_targets(schema)].concat() {
            let next = self.cost(next, depth + 1)?;
            cost = Cost { chain: cost.chain.max(next.chain + 1), expansion: cost.expansion + next.expansion };
        }
        if schema.has_unevaluated() {
            cost.expansion *= 2;
        }
        if cost.chain > JSON_CHAIN_MAX {
            return Err(too_long());
        }
        if cost.expansion > JSON_EXPANSION_MAX {
            return Err(schema.invalid(format_args!(
                "$ref, allOf, anyOf and oneOf apply more than {JSON_EXPANSION_MAX} subschemas to one value"
            )));
        }
        self.states[index] = State::Known(cost);
        Ok(cost)
    }

    /// The anchors that may take the place of a dynamic reference's target.
    fn dynamic_targets(&self, schema: &Subschema) -> Vec<usize> {
        let mut targets = Vec::new();
        for (reference, anchor) in [("$dynamicRef", "$dynamicAnchor"), ("$recursiveRef", "$recursiveAnchor")]
        {
            let target = schema.get(reference).and(schema.targets.last());
            if let Some(name) = target.and_then(|target| self.all[*target].get(anchor)) {
                targets
                    .extend(self.anchors.iter().filter(|index| self.all[**index].get(anchor) == Some(name)));
            }
        }
        targets
    }
}
