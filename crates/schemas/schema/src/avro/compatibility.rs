//! Checks whether a reader schema can read all data of a writer schema, by the rules of Java's `SchemaCompatibility`, which ignore logical
//! types.
//!
//! The check builds a graph of (reader type, writer type) pairs, and examines each pair once, without recursion. A pair fails if it has a
//! mismatch of its own, or if its child pairs fail. A pair that no failure propagates to is compatible, which also decides recursive types.

use std::collections::{HashMap, HashSet, VecDeque};

use super::{
    names::split,
    types::{Enum, Kind, Record, Type, TypeId, TypeTable},
};
use crate::{Mismatch, limits::INCOMPATIBILITIES_MAX};

/// The maximum number of fields, symbols and union branches that one compatibility check compares.
const COMPARISON_STEPS_MAX: usize = 1 << 26;
/// The maximum number of graph edges, mismatches and index entries that one compatibility check stores.
const GRAPH_ENTRIES_MAX: usize = 1 << 20;
/// The maximum number of path steps in a reported incompatibility. A longer path is truncated at its start.
const PATH_STEPS_MAX: usize = 50;

pub(super) fn reasons(reader: &TypeTable, writer: &TypeTable) -> Vec<String> {
    let (pairs, pair_indexes, union_branches) = Default::default();
    let mut graph = TypePairGraph { reader, writer, pairs, pair_indexes, union_branches, steps: 0, links: 0 };
    graph.intern_pair(reader.root, writer.root);
    let mut next = 0;
    while next < graph.pairs.len() {
        graph.compare_pair(next);
        if graph.steps > COMPARISON_STEPS_MAX || graph.links > GRAPH_ENTRIES_MAX {
            return vec!["the reader and the writer have too many pairs of types to compare".to_owned()];
        }
        next += 1;
    }
    graph.propagate_failures();
    graph.report()
}

/// One step of the path from a type to a type nested in it. `Branch` (of a union) is not shown in the path.
#[derive(Clone, Copy)]
enum PathStep<'a> {
    Field(&'a str),
    Items,
    Branch,
}

struct TypePair<'a> {
    reader: TypeId,
    writer: TypeId,
    mismatches: Vec<Mismatch>,
    children: Vec<(PathStep<'a>, usize)>,
    /// The indexes of the pairs that have this pair as a child.
    parents: Vec<usize>,
    /// The number of children that may still fail before this pair fails. A reader's union needs only one compatible branch.
    tolerated_failures: usize,
    has_failed: bool,
}

struct TypePairGraph<'a> {
    reader: &'a TypeTable,
    writer: &'a TypeTable,
    pairs: Vec<TypePair<'a>>,
    pair_indexes: HashMap<(TypeId, TypeId), usize>,
    /// For each union of the reader, its branches indexed by simple name and alias. Unnamed branches are under the empty string.
    union_branches: HashMap<TypeId, HashMap<&'a str, Vec<TypeId>>>,
    steps: usize,
    links: usize,
}

impl<'a> TypePairGraph<'a> {
    fn intern_pair(&mut self, reader: TypeId, writer: TypeId) -> usize {
        *self.pair_indexes.entry((reader, writer)).or_insert_with(|| {
            let (mismatches, children, parents) = Default::default();
            self.pairs.push(TypePair {
                reader,
                writer,
                mismatches,
                children,
                parents,
                tolerated_failures: 0,
                has_failed: false,
            });
            self.pairs.len() - 1
        })
    }

    fn add_child(&mut self, parent: usize, step: PathStep<'a>, reader: TypeId, writer: TypeId) {
        let child = self.intern_pair(reader, writer);
        self.pairs[parent].children.push((step, child));
        self.pairs[child].parents.push(parent);
        self.links += 1;
    }

    fn add_mismatch(&mut self, pair_index: usize, mismatch: Mismatch) {
        self.pairs[pair_index].mismatches.push(mismatch);
        self.links += 1;
    }

    /// Returns the branches of a reader's union whose name or alias may match the writer's type. The index avoids a quadratic comparison of
    /// two wide unions.
    fn candidate_branches(&mut self, union: TypeId, branches: &[TypeId], writer: &Type) -> Vec<TypeId> {
        let reader_table = self.reader;
        let by_name = self.union_branches.entry(union).or_insert_with(|| {
            let mut by_name: HashMap<_, Vec<_>> = HashMap::new();
            for &branch in branches {
                let aliases = reader_table[branch].name().into_iter().flat_map(|name| &name.aliases);
                for name in aliases.map(|alias| split(alias).1).chain([simple_name(&reader_table[branch])]) {
                    let listed = by_name.entry(name).or_default();
                    if listed.last() != Some(&branch) {
                        listed.push(branch);
                    }
                    self.links += 1;
                }
            }
            by_name
        });
        by_name.get(simple_name(writer)).cloned().unwrap_or_default()
    }

    fn compare_pair(&mut self, pair_index: usize) {
        let (reader_table, reader_id, writer_id) =
            (self.reader, self.pairs[pair_index].reader, self.pairs[pair_index].writer);
        let (reader, writer) = (&reader_table[reader_id], &self.writer[writer_id]);
        let mut reason = None;
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => branches
                .iter()
                .for_each(|branch| self.add_child(pair_index, PathStep::Branch, reader_id, *branch)),
            (Kind::Union(branches), _) => {
                let branches = self.candidate_branches(reader_id, branches, writer);
                self.steps += branches.len();
                for &branch in branches.iter().filter(|id| {
                    matches_in_java(&reader_table[**id], writer) || reader_table[**id].is_promotion_of(writer)
                }) {
                    self.add_child(pair_index, PathStep::Branch, branch, writer_id);
                }
                match self.pairs[pair_index].children.len() {
                    0 => reason = Some(format!("the reader's union has no branch for the writer's {writer}")),
                    count => self.pairs[pair_index].tolerated_failures = count - 1,
                }
            }
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                self.add_child(pair_index, PathStep::Items, *reader, *writer);
            }
            (Kind::Record(_), Kind::Record(_))
            | (Kind::Enum(_), Kind::Enum(_))
            | (Kind::Fixed(..), Kind::Fixed(..))
                if !matches_in_java(reader, writer) =>
            {
                reason = Some(format!(
                    "the reader's {reader} has neither the name of the writer's {writer} nor an alias for it"
                ));
            }
            (Kind::Record(reader), Kind::Record(writer)) => self.compare_fields(pair_index, reader, writer),
            (Kind::Enum(reader), Kind::Enum(writer)) => reason = self.compare_symbols(reader, writer),
            (Kind::Fixed(_, size), Kind::Fixed(_, written)) if size != written => {
                reason =
                    Some(format!("the reader's {reader} has {size} bytes, and the writer's has {written}"));
            }
            _ if reader.matches(writer) || reader.is_promotion_of(writer) => {}
            _ => reason = Some(format!("the reader's {reader} can't read the writer's {writer}")),
        }
        if let Some(reason) = reason {
            self.add_mismatch(pair_index, Mismatch::new(reason));
        }
    }

    fn compare_fields(&mut self, pair_index: usize, reader: &'a Record, writer: &Record) {
        for (name, field) in reader.named_fields() {
            self.steps += 1 + field.aliases.len();
            match writer.resolve_field(name, field) {
                Ok(Some(_))
                    if field.aliases.iter().any(|alias| **alias == *name)
                        && writer.field_names.position(name).is_some() =>
                {
                    let reason =
                        "the reader has the field's own name as an alias, which Java takes for two matches";
                    self.add_mismatch(pair_index, Mismatch::new(reason).in_field(name));
                }
                Ok(Some(source)) => self.add_child(
                    pair_index,
                    PathStep::Field(name),
                    field.type_id,
                    writer.fields[source].type_id,
                ),
                Ok(None) if field.default.is_some() => {}
                Ok(None) => {
                    self.add_mismatch(
                        pair_index,
                        Mismatch::new("the writer lacks the field, and the reader has no default for it")
                            .in_field(name),
                    );
                }
                Err(error) => self.add_mismatch(pair_index, Mismatch::new(error.to_string()).in_field(name)),
            }
        }
    }

    fn compare_symbols(&mut self, reader: &Enum, writer: &Enum) -> Option<String> {
        if reader.default.is_some() {
            return None;
        }
        self.steps += writer.symbols.list.len();
        let missing = writer.symbols.list.iter().filter(|symbol| reader.symbols.position(symbol).is_none());
        let mut missing: Vec<_> = missing.take(11).map(|symbol| format!("{symbol:.50}")).collect();
        if let Some(more) = missing.get_mut(10) {
            "…".clone_into(more);
        }
        (!missing.is_empty()).then(|| {
            format!(
                "the reader's enum {} has no default, and lacks the writer's symbols {}",
                reader.name.full,
                missing.join(", ")
            )
        })
    }

    fn propagate_failures(&mut self) {
        let mut failed: Vec<_> = (0..self.pairs.len())
            .filter(|pair_index| !self.pairs[*pair_index].mismatches.is_empty())
            .collect();
        while let Some(pair_index) = failed.pop() {
            self.pairs[pair_index].has_failed = true;
            for parent in std::mem::take(&mut self.pairs[pair_index].parents) {
                match &mut self.pairs[parent].tolerated_failures {
                    0 => failed.push(parent),
                    spare => *spare -= 1,
                }
            }
        }
    }

    /// Returns the mismatches that made the root pair fail, each with its path. A record type is reported once, at its shortest path. Other
    /// types are reported at each field that uses them.
    fn report(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        // Each visit is (pair index, step from the parent visit, index of the parent visit).
        let mut visits = vec![(0, PathStep::Branch, 0)];
        let mut queue: VecDeque<usize> = self.pairs[0].has_failed.then_some(0).into_iter().collect();
        let mut seen = HashSet::new();
        while let Some(visit) = queue.pop_front().filter(|_| reasons.len() < INCOMPATIBILITIES_MAX) {
            let pair_index = visits[visit].0;
            let pair = &self.pairs[pair_index];
            let is_record = matches!(self.writer[pair.writer].kind, Kind::Record(_));
            if (is_record && !matches!(self.reader[pair.reader].kind, Kind::Union(_))
                || visits.len() > GRAPH_ENTRIES_MAX)
                && !seen.insert(pair_index)
            {
                continue;
            }
            reasons.extend(
                pair.mismatches
                    .iter()
                    .take(INCOMPATIBILITIES_MAX)
                    .map(|mismatch| format_with_path(mismatch.clone(), &visits, visit)),
            );
            for &(step, child) in pair.children.iter().filter(|(_, child)| self.pairs[*child].has_failed) {
                queue.push_back(visits.len());
                visits.push((child, step, visit));
            }
        }
        reasons
    }
}

fn simple_name(value_type: &Type) -> &str {
    value_type.name().map_or("", |name| split(&name.full).1)
}

/// Like `Type::matches`, except that an alias from a namespaced type to a name without a namespace, such as `.Old`, does not match, because
/// Java's checker ignores such aliases.
fn matches_in_java(reader: &Type, writer: &Type) -> bool {
    reader.matches(writer) && {
        let ((space, simple), (writer_space, writer_simple)) = (split(reader.label()), split(writer.label()));
        simple == writer_simple || space.is_empty() || !writer_space.is_empty()
    }
}

fn format_with_path(
    mut mismatch: Mismatch,
    visits: &[(usize, PathStep<'_>, usize)],
    mut visit: usize,
) -> String {
    for _ in 0..PATH_STEPS_MAX {
        let (_, step, parent) = visits[visit];
        mismatch = match step {
            PathStep::Field(name) => mismatch.in_field(name),
            PathStep::Items => mismatch.in_field("[]"),
            PathStep::Branch => mismatch,
        };
        visit = parent;
    }
    match (visit, mismatch.field.is_empty()) {
        (0, true) => format!("at the top level: {mismatch}"),
        (0, false) => mismatch.to_string(),
        _ => mismatch.in_field("…").to_string(),
    }
}
