//! Rejects JSON Schemas for which validating a single value would never finish, or would need too much time or stack.
//!
//! References and keywords such as `allOf` apply further subschemas to the same value. That graph must have no cycle, no long chain and no
//! large expansion. Recursion through properties or items is not limited here: the record's depth bounds it, and `meter` bounds its cost.
//! Compiling the validator also uses stack, for nested subschemas and for a limited number of consecutive references.

use std::{cmp::Reverse, collections::HashSet};

use super::subschemas::{Subschema, Subschemas};
use crate::{
    InvalidSchema,
    limits::{
        JSON_DYNAMIC_ANCHORS_MAX, JSON_EXPANDED_SUBSCHEMAS_MAX, JSON_KEYWORD_CHAIN_MAX, JSON_NESTING_MAX,
        JSON_SUBSCHEMAS_PER_VALUE_MAX,
    },
};

/// The number of consecutive references that `jsonschema` compiles recursively before it switches to a queue. The `unevaluated*` keywords
/// follow the same number again.
const RECURSIVELY_COMPILED_REFERENCES_MAX: usize = 8;

#[derive(Clone, Copy)]
struct ExpansionCost {
    /// The length of the longest chain of subschemas that this one applies to the same value.
    chain: usize,
    /// The number of subschemas that apply to the value. Each is counted once for every path that reaches it.
    expansion: usize,
}

#[derive(Clone, Copy)]
enum VisitState {
    New,
    InProgress,
    Done(ExpansionCost),
}

struct CostChecker<'a> {
    all: &'a [Subschema<'a>],
    /// The indexes of the subschemas with a dynamic anchor, to which a dynamic reference may resolve.
    anchors: Vec<usize>,
    states: Vec<VisitState>,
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
    let mut guard = CostChecker { all, anchors, states: vec![VisitState::New; all.len()] };
    let mut total = 0;
    for index in 0..all.len() {
        total += guard.cost(index, 0)?.expansion;
    }
    if total > JSON_EXPANDED_SUBSCHEMAS_MAX {
        return Err(InvalidSchema(format!(
            "$ref, allOf, anyOf and oneOf expand to more than {JSON_EXPANDED_SUBSCHEMAS_MAX} subschemas in all"
        )));
    }
    guard.check_nesting()
}

impl CostChecker<'_> {
    fn check_nesting(&self) -> Result<(), InvalidSchema> {
        let references = RECURSIVELY_COMPILED_REFERENCES_MAX
            * if self.all.iter().any(Subschema::has_unevaluated_keyword) { 2 } else { 1 };
        let mut heights = self.nesting_heights(&vec![0; self.all.len()]);
        // Without dynamic anchors, a reference is never compiled inside itself. The height of a chain of references is then at most the sum
        // of the highest distinct targets.
        let mut distinct_references = HashSet::from([(0, None)]);
        for schema in self.all {
            for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
                if let Some(reference) = schema.get(keyword) {
                    distinct_references
                        .extend(schema.targets.iter().map(|target| (*target, reference.as_str())));
                }
            }
        }
        let mut highest: Vec<_> =
            distinct_references.into_iter().map(|(target, _)| heights[target]).collect();
        highest.sort_by_key(|height| Reverse(*height));
        if self.anchors.is_empty() && highest.iter().take(references + 1).sum::<usize>() <= JSON_NESTING_MAX {
            return Ok(());
        }
        for _ in 0..references {
            heights = self.nesting_heights(&heights);
        }
        match heights.iter().position(|height| *height > JSON_NESTING_MAX) {
            Some(index) => Err(self.all[index].invalid(format_args!(
                "subschemas nest deeper than {JSON_NESTING_MAX}, counted through up to {references} uses of $ref in a row"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the nesting height of each subschema, given that the targets of references have the heights in `target_heights`.
    fn nesting_heights(&self, target_heights: &[usize]) -> Vec<usize> {
        let mut heights = vec![0; self.all.len()];
        (0..self.all.len()).map(|index| self.height(index, target_heights, &mut heights)).collect()
    }

    fn height(&self, index: usize, target_heights: &[usize], computed: &mut [usize]) -> usize {
        if computed[index] == 0 {
            let schema = &self.all[index];
            let children = schema
                .in_place
                .iter()
                .chain(&schema.nested)
                .map(|child| self.height(*child, target_heights, computed));
            let targets = self.dynamic_targets(schema).into_iter().chain(schema.targets.iter().copied());
            let below = children.chain(targets.map(|target| target_heights[target])).max().unwrap_or(0);
            computed[index] = below + 1 + usize::from(schema.has_unevaluated_keyword());
        }
        computed[index]
    }

    fn cost(&mut self, index: usize, depth: usize) -> Result<ExpansionCost, InvalidSchema> {
        let schema = &self.all[index];
        let too_long = || {
            schema.invalid(format_args!(
                "a chain of $ref, allOf, anyOf and oneOf is longer than {JSON_KEYWORD_CHAIN_MAX}"
            ))
        };
        match self.states[index] {
            VisitState::Done(cost) => return Ok(cost),
            VisitState::InProgress => {
                return Err(
                    schema.invalid("a cycle of $ref leads back here without entering a property or an item")
                );
            }
            VisitState::New if depth > JSON_KEYWORD_CHAIN_MAX => return Err(too_long()),
            VisitState::New => self.states[index] = VisitState::InProgress,
        }
        let mut cost = ExpansionCost { chain: 0, expansion: 1 };
        for next in [&schema.in_place[..], &schema.targets, &self.dynamic_targets(schema)].concat() {
            let next = self.cost(next, depth + 1)?;
            cost = ExpansionCost {
                chain: cost.chain.max(next.chain + 1),
                expansion: cost.expansion + next.expansion,
            };
        }
        if schema.has_unevaluated_keyword() {
            cost.expansion *= 2;
        }
        if cost.chain > JSON_KEYWORD_CHAIN_MAX {
            return Err(too_long());
        }
        if cost.expansion > JSON_SUBSCHEMAS_PER_VALUE_MAX {
            return Err(schema.invalid(format_args!(
                "$ref, allOf, anyOf and oneOf apply more than {JSON_SUBSCHEMAS_PER_VALUE_MAX} subschemas to one value"
            )));
        }
        self.states[index] = VisitState::Done(cost);
        Ok(cost)
    }

    /// Returns the dynamic anchors that may replace the static target of a dynamic reference in `schema`.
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
