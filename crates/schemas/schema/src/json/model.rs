//! A schema as a graph of terms, each of one kind, the same for all drafts. It has what shapes and compatibility depend on.
//!
//! Invariant: every cycle passes through a property or an item.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Number;

use super::patterns;
use crate::Shape;

/// An index into [`Model::terms`].
pub(super) type TermId = usize;

/// The term of the whole schema.
pub(super) const ROOT: TermId = 0;

#[derive(PartialEq)]
pub(super) struct Model {
    pub(super) terms: Vec<Term>,
    /// One for each subschema.
    pub(super) origins: Vec<Origin>,
    pub(super) patterns: patterns::Budget,
}

/// The subschema that terms come from.
#[derive(PartialEq)]
pub(super) struct Origin {
    pub(super) pointer: String,
    pub(super) title: Option<String>,
    /// Whether Kafka Connect's type is `bytes`, which it has written both as a number and as a string.
    pub(super) is_connect_bytes: bool,
}

#[derive(PartialEq)]
pub(super) struct Term {
    pub(super) origin: usize,
    pub(super) kind: Kind,
}

#[derive(PartialEq)]
pub(super) enum Kind {
    /// Every value.
    Any,
    /// No value.
    Never,
    Null,
    Boolean,
    Number(Box<Numeric>),
    String(Box<Text>),
    Array(Box<Array>),
    Object(Box<Object>),
    /// `enum` or `const`, with the values as JSON.
    Values(BTreeSet<String>, Shape),
    Not(TermId),
    /// `if` with `then` or `else`.
    Conditional,
    /// A product type: `allOf`, a reference, or keywords of several kinds in one subschema.
    Product(Vec<TermId>),
    /// A sum type.
    Sum(Sum, Vec<TermId>),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Sum {
    AnyOf,
    OneOf,
    /// A list in `type`.
    Types,
}

/// A limit on a number or on a count.
#[derive(PartialEq)]
pub(super) struct Bound {
    pub(super) keyword: &'static str,
    /// The keyword of the inclusive limit on the same side of the same thing.
    pub(super) family: &'static str,
    pub(super) limit: Number,
    pub(super) is_exclusive: bool,
}

#[derive(PartialEq)]
pub(super) struct Numeric {
    pub(super) is_integer: bool,
    pub(super) bounds: Vec<Bound>,
    pub(super) multiple_of: Option<Number>,
    pub(super) shape: Shape,
}

#[derive(PartialEq)]
pub(super) struct Text {
    pub(super) bounds: Vec<Bound>,
    pub(super) pattern: Option<String>,
    pub(super) shape: Shape,
}

#[derive(PartialEq)]
pub(super) struct Array {
    pub(super) bounds: Vec<Bound>,
    pub(super) is_unique: bool,
    /// The first items.
    pub(super) tuple: Vec<TermId>,
    /// The other items, unless they may be anything.
    pub(super) rest: Option<TermId>,
}

#[derive(PartialEq)]
pub(super) struct Object {
    pub(super) bounds: Vec<Bound>,
    pub(super) properties: BTreeMap<String, Property>,
    pub(super) required: BTreeSet<String>,
    pub(super) patterns: Vec<(String, TermId)>,
    /// The other properties, unless they may be anything.
    pub(super) rest: Option<TermId>,
    /// Pairs of a property and one that it requires.
    pub(super) dependent_names: BTreeSet<(String, String)>,
    pub(super) dependent_schemas: BTreeMap<String, TermId>,
}

#[derive(PartialEq)]
pub(super) struct Property {
    pub(super) term: TermId,
    pub(super) has_default: bool,
    /// Fields are sorted by it: Kafka Connect's index, then the order in the text.
    pub(super) position: (u64, usize),
}

impl Model {
    /// The term behind references and other combinations of one.
    pub(super) fn resolve(&self, mut id: TermId) -> TermId {
        while let Kind::Product(terms) | Kind::Sum(_, terms) = &self.terms[id].kind
            && let [only] = terms[..]
        {
            id = only;
        }
        id
    }

    pub(super) fn kind(&self, id: TermId) -> &Kind {
        &self.terms[self.resolve(id)].kind
    }

    pub(super) fn origin(&self, id: TermId) -> &Origin {
        &self.origins[self.terms[id].origin]
    }
}

impl Kind {
    /// What a message calls its values.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Any => "any value",
            Self::Never => "no value",
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::Number(number) if number.is_integer => "an integer",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
            Self::Values(..) => "an enum or const",
            Self::Not(_) => "a 'not'",
            Self::Conditional => "an 'if'",
            Self::Product(_) => "a combination of schemas",
            Self::Sum(..) => "a choice of schemas",
        }
    }
}
