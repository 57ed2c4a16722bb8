//! Whether a reader can read all that a writer can write, by the rules of Java's `SchemaCompatibility`: logical types do not count.
//!
//! Each pair of a reader's and a writer's type is looked at once, without recursion. A pair fails by a fault of its own, or through the pairs
//! that it consists of; what no failure reaches is compatible, which settles recursive types.

use std::collections::{HashMap, HashSet, VecDeque};

use super::{
    names::split,
    types::{Enum, Kind, Record, Table, Type, TypeId},
};
use crate::{Mismatch, limits::REASONS_MAX};

/// The fields, symbols and branches that one check may compare.
const STEPS_MAX: usize = 1 << 26;
/// The pairs and faults that one check may keep.
const LINKS_MAX: usize = 1 << 20;
/// The steps of a path that a reason shows, from its end.
const PATH_STEPS_MAX: usize = 50;

pub(super) fn reasons(reader: &Table, writer: &Table) -> Vec<String> {
    let (pairs, known, unions) = Default::default();
    let mut graph = Graph { reader, writer, pairs, known, unions, steps: 0, links: 0 };
    graph.pair(reader.root, writer.root);
    let mut next = 0;
    while next < graph.pairs.len() {
        graph.expand(next);
        if graph.steps > STEPS_MAX || graph.links > LINKS_MAX {
            return vec!["the reader and the writer have too many pairs of types to compare".to_owned()];
        }
        next += 1;
    }
    graph.spread_failures();
    graph.report()
}

/// The way from a type to one inside it. The branch of a union adds nothing to a path.
#[derive(Clone, Copy)]
enum Step<'a> {
    Field(&'a str),
    Items,
    Branch,
}

struct Pair<'a> {
    reader: TypeId,
    writer: TypeId,
    faults: Vec<Mismatch>,
    parts: Vec<(Step<'a>, usize)>,
    /// The pairs that have this one as a part.
    wholes: Vec<usize>,
    /// The failures among its parts that it survives: a reader's union needs only one branch that fits.
    spare_parts: usize,
    has_failed: bool,
}

struct Graph<'a> {
    reader: &'a Table,
    writer: &'a Table,
    pairs: Vec<Pair<'a>>,
    known: HashMap<(TypeId, TypeId), usize>,
    /// The branches of the reader's unions by their simple names and aliases. Those without a name are under the empty one.
    unions: HashMap<TypeId, HashMap<&'a str, Vec<TypeId>>>,
    steps: usize,
    links: usize,
}

impl<'a> Graph<'a> {
    fn pair(&mut self, reader: TypeId, writer: TypeId) -> usize {
        *self.known.entry((reader, writer)).or_insert_with(|| {
            let (faults, parts, wholes) = Default::default();
            self.pairs.push(Pair {
                reader,
                writer,
                faults,
                parts,
                wholes,
                spare_parts: 0,
                has_failed: false,
            });
            self.pairs.len() - 1
        })
    }

    fn link(&mut self, whole: usize, step: Step<'a>, reader: TypeId, writer: TypeId) {
        let part = self.pair(reader, writer);
        self.pairs[whole].parts.push((step, part));
        self.pairs[part].wholes.push(whole);
        self.links += 1;
    }

    fn fault(&mut self, at: usize, why: Mismatch) {
        self.pairs[at].faults.push(why);
        self.links += 1;
    }

    /// The branches of a reader's union whose names may fit the writer's, so that two wide unions are not compared branch by branch.
    fn candidates(&mut self, union: TypeId, branches: &[TypeId], writer: &Type) -> Vec<TypeId> {
        let readers = self.reader;
        let by_name = self.unions.entry(union).or_insert_with(|| {
            let mut by_name: HashMap<_, Vec<_>> = HashMap::new();
            for &branch in branches {
                let aliases = readers[branch].name().into_iter().flat_map(|name| &name.aliases);
                for name in aliases.map(|alias| split(alias).1).chain([simple_name(&readers[branch])]) {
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

    fn expand(&mut self, at: usize) {
        let (readers, reader_id, writer_id) = (self.reader, self.pairs[at].reader, self.pairs[at].writer);
        let (reader, writer) = (&readers[reader_id], &self.writer[writer_id]);
        let mut why = None;
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                branches.iter().for_each(|branch| self.link(at, Step::Branch, reader_id, *branch))
            }
            (Kind::Union(branches), _) => {
                let branches = self.candidates(reader_id, branches, writer);
                self.steps += branches.len();
                for &branch in branches
                    .iter()
                    .filter(|id| matches(&readers[**id], writer) || readers[**id].promotes(writer))
                {
                    self.link(at, Step::Branch, branch, writer_id);
                }
                match self.pairs[at].parts.len() {
                    0 => why = Some(format!("the reader's union has no branch for the writer's {writer}")),
                    count => self.pairs[at].spare_parts = count - 1,
                }
            }
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                self.link(at, Step::Items, *reader, *writer);
            }
            (Kind::Record(_), Kind::Record(_))
            | (Kind::Enum(_), Kind::Enum(_))
            | (Kind::Fixed(..), Kind::Fixed(..))
                if !matches(reader, writer) =>
            {
                why = Some(format!(
                    "the reader's {reader} has neither the name of the writer's {writer} nor an alias for it"
                ));
            }
            (Kind::Record(reader), Kind::Record(writer)) => self.fields(at, reader, writer),
            (Kind::Enum(reader), Kind::Enum(writer)) => why = self.symbols(reader, writer),
            (Kind::Fixed(_, size), Kind::Fixed(_, written)) if size != written => {
                why = Some(format!("the reader's {reader} has {size} bytes, and the writer's has {written}"));
            }
            _ if reader.matches(writer) || reader.promotes(writer) => {}
            _ => why = Some(format!("the reader's {reader} can't read the writer's {writer}")),
        }
        if let Some(why) = why {
            self.fault(at, Mismatch::new(why));
        }
    }

    fn fields(&mut self, at: usize, reader: &'a Record, writer: &Record) {
        for (name, field) in reader.named_fields() {
            self.steps += 1 + field.aliases.len();
            match writer.source(name, field) {
                Ok(Some(_))
                    if field.aliases.iter().any(|alias| **alias == *name)
                        && writer.field_names.position(name).is_some() =>
                {
                    let why =
                        "the reader has the field's own name as an alias, which Java takes for two matches";
                    self.fault(at, Mismatch::new(why).in_field(name));
                }
                Ok(Some(source)) => self.link(at, Step::Field(name), field.of, writer.fields[source].of),
                Ok(None) if field.default.is_some() => {}
                Ok(None) => {
                    self.fault(
                        at,
                        Mismatch::new("the writer lacks the field, and the reader has no default for it")
                            .in_field(name),
                    );
                }
                Err(error) => self.fault(at, Mismatch::new(error.to_string()).in_field(name)),
            }
        }
    }

    fn symbols(&mut self, reader: &Enum, writer: &Enum) -> Option<String> {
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

    fn spread_failures(&mut self) {
        let mut failed: Vec<_> =
            (0..self.pairs.len()).filter(|at| !self.pairs[*at].faults.is_empty()).collect();
        while let Some(at) = failed.pop() {
            self.pairs[at].has_failed = true;
            for whole in std::mem::take(&mut self.pairs[at].wholes) {
                match &mut self.pairs[whole].spare_parts {
                    0 => failed.push(whole),
                    spare => *spare -= 1,
                }
            }
        }
    }

    /// The faults behind the failure of the first pair. A record is reported once, at its shortest path; other types at each field.
    fn report(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        // A visit has a pair, and the step to it from an earlier visit.
        let mut visits = vec![(0, Step::Branch, 0)];
        let mut open: VecDeque<usize> = self.pairs[0].has_failed.then_some(0).into_iter().collect();
        let mut seen = HashSet::new();
        while let Some(visit) = open.pop_front().filter(|_| reasons.len() < REASONS_MAX) {
            let at = visits[visit].0;
            let pair = &self.pairs[at];
            let is_record = matches!(self.writer[pair.writer].kind, Kind::Record(_));
            if (is_record && !matches!(self.reader[pair.reader].kind, Kind::Union(_))
                || visits.len() > LINKS_MAX)
                && !seen.insert(at)
            {
                continue;
            }
            reasons.extend(
                pair.faults.iter().take(REASONS_MAX).map(|fault| located(fault.clone(), &visits, visit)),
            );
            for &(step, part) in pair.parts.iter().filter(|(_, part)| self.pairs[*part].has_failed) {
                open.push_back(visits.len());
                visits.push((part, step, visit));
            }
        }
        reasons
    }
}

fn simple_name(of: &Type) -> &str {
    of.name().map_or("", |name| split(&name.full).1)
}

/// Java's checker does not follow an alias from a namespace to a name without one, as in `.Old`.
fn matches(reader: &Type, writer: &Type) -> bool {
    reader.matches(writer) && {
        let ((space, simple), (writer_space, writer_simple)) = (split(reader.label()), split(writer.label()));
        simple == writer_simple || space.is_empty() || !writer_space.is_empty()
    }
}

fn located(mut fault: Mismatch, visits: &[(usize, Step<'_>, usize)], mut visit: usize) -> String {
    for _ in 0..PATH_STEPS_MAX {
        let (_, step, before) = visits[visit];
        fault = match step {
            Step::Field(name) => fault.in_field(name),
            Step::Items => fault.in_field("[]"),
            Step::Branch => fault,
        };
        visit = before;
    }
    match (visit, fault.field.is_empty()) {
        (0, true) => format!("at the top level: {fault}"),
        (0, false) => fault.to_string(),
        _ => fault.in_field("…").to_string(),
    }
}
