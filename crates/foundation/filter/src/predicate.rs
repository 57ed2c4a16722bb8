//! Compares a field of a record with text.

use klamm_records::put_varint;
use memchr::memmem::Finder;

use crate::{field::Field, like::Like};

/// What a field must be.
#[derive(Debug, Clone)]
pub(crate) enum Predicate {
    /// Not there.
    Null,
    /// One of these texts.
    OneOf(Vec<Exact>),
    /// Of this pattern.
    Like(Box<Like>),
}

/// A text, and how a record with it looks in a payload.
#[derive(Debug, Clone)]
pub(crate) struct Exact {
    text: Vec<u8>,
    written: Finder<'static>,
}

impl Exact {
    pub(crate) fn new(field: &Field, text: &str) -> Self {
        let mut written = Vec::new();
        let mut put = |text: &str| {
            put_varint(&mut written, text.len() as i64);
            written.extend_from_slice(text.as_bytes());
        };
        // A header's value follows its name.
        if let Field::Header(name) = field {
            put(name);
        }
        put(text);
        Self { text: text.into(), written: Finder::new(&written).into_owned() }
    }
}

impl Predicate {
    /// Of SQL's pattern. None if that is too long.
    pub(crate) fn like(pattern: &str) -> Option<Self> {
        Some(Self::Like(Box::new(Like::new(pattern)?)))
    }

    /// Whether one of a record's fields passes; None if there is none.
    pub(crate) fn of<'a>(&self, fields: impl Iterator<Item = &'a [u8]>) -> Option<bool> {
        let (mut answer, is_null) = (None, matches!(self, Self::Null));
        for field in fields {
            let passes = match self {
                Self::Null => false,
                Self::OneOf(texts) => texts.iter().any(|exact| exact.text == field),
                Self::Like(like) => like.matches(field),
            };
            answer = Some(passes);
            if passes {
                break;
            }
        }
        if is_null { Some(answer.is_none()) } else { answer }
    }

    /// Whether a record of the payload can pass.
    pub(crate) fn may_pass_in(&self, payload: &[u8]) -> bool {
        match self {
            Self::Null => true,
            Self::OneOf(texts) => texts.iter().any(|exact| exact.written.find(payload).is_some()),
            Self::Like(like) => like.may_match_in(payload),
        }
    }
}

/// Tests compare parsed conditions. A `Finder` has no equality, and follows from the other fields.
#[cfg(test)]
impl PartialEq for Predicate {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::OneOf(left), Self::OneOf(right)) => {
                left.iter().map(|exact| &exact.text).eq(right.iter().map(|exact| &exact.text))
            }
            (Self::Like(left), Self::Like(right)) => left == right,
            _ => false,
        }
    }
}
