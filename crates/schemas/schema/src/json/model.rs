//! A draft-independent model of a JSON Schema: a graph of terms, each of a single kind. It contains only the information that shapes and
//! compatibility checks need.
//!
//! Invariant: every cycle passes through a property or an item.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Number;

use super::patterns;
use crate::Shape;

/// An index into [`Model::terms`].
pub(super) type TermId = usize;

/// The term of the whole schema.
pub(super) const ROOT_TERM: TermId = 0;

#[derive(PartialEq)]
pub(super) struct Model {
    pub(super) terms: Vec<Term>,
    /// The origin of each subschema, indexed by `Term::origin`.
    pub(super) origins: Vec<TermOrigin>,
    pub(super) patterns: patterns::MemoryBudget,
}

/// The location and annotations of the subschema that one or more terms were built from.
#[derive(PartialEq)]
pub(super) struct TermOrigin {
    pub(super) pointer: String,
    pub(super) title: Option<String>,
    /// Whether `connect.type` is `bytes`. Kafka Connect has declared such values both as numbers and as strings.
    pub(super) is_connect_bytes: bool,
}

#[derive(PartialEq)]
pub(super) struct Term {
    pub(super) origin: usize,
    pub(super) kind: Kind,
}

#[derive(PartialEq)]
pub(super) enum Kind {
    /// Accepts every value.
    Any,
    /// Accepts no value.
    Never,
    Null,
    Boolean,
    Number(Box<NumberConstraints>),
    String(Box<Text>),
    Array(Box<Array>),
    Object(Box<Object>),
    /// An `enum` or `const`: the allowed values as canonical JSON texts, and their common shape.
    Values(BTreeSet<String>, Shape),
    Not(TermId),
    /// An `if` with a `then` or an `else`.
    Conditional,
    /// A product type, whose values match all of the terms: `allOf`, a reference, or keywords of several kinds in one subschema.
    Product(Vec<TermId>),
    /// A sum type, whose values match one of the terms.
    Sum(Sum, Vec<TermId>),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Sum {
    AnyOf,
    OneOf,
    /// An array of several types in the `type` keyword.
    Types,
}

/// A minimum or maximum of a number, a length or a count.
#[derive(PartialEq)]
pub(super) struct Bound {
    pub(super) keyword: &'static str,
    /// The inclusive keyword for the same limit, such as `minimum` for `exclusiveMinimum`. Only bounds of one family are compared.
    pub(super) family: &'static str,
    pub(super) limit: Number,
    pub(super) is_exclusive: bool,
}

#[derive(PartialEq)]
pub(super) struct NumberConstraints {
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
    /// The terms of the leading items, by position.
    pub(super) tuple: Vec<TermId>,
    /// The term of the items after `tuple`, or `None` if they are unconstrained.
    pub(super) rest: Option<TermId>,
}

#[derive(PartialEq)]
pub(super) struct Object {
    pub(super) bounds: Vec<Bound>,
    pub(super) properties: BTreeMap<String, Property>,
    pub(super) required: BTreeSet<String>,
    pub(super) patterns: Vec<(String, TermId)>,
    /// The term of additional properties, or `None` if they are unconstrained.
    pub(super) rest: Option<TermId>,
    /// Pairs of property names in which the presence of the first requires the second.
    pub(super) dependent_names: BTreeSet<(String, String)>,
    pub(super) dependent_schemas: BTreeMap<String, TermId>,
}

#[derive(PartialEq)]
pub(super) struct Property {
    pub(super) term: TermId,
    pub(super) has_default: bool,
    /// The sort key of the property in a shape: its `connect.index`, then its order in the schema's text.
    pub(super) position: (u64, usize),
}

impl Model {
    /// Follows references and other sums or products with a single member, and returns the term that they lead to.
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

    pub(super) fn origin(&self, id: TermId) -> &TermOrigin {
        &self.origins[self.terms[id].origin]
    }
}

impl Kind {
    /// Returns the phrase that error messages use for values of this kind.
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
