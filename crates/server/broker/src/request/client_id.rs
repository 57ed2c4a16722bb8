//! What a client calls itself. It says there, too, which records it wants: `billing?where=header.region = 'eu'`
//! (docs/adr/0020-filters-in-client-ids.md).

use std::sync::{Arc, OnceLock};

use klamm_filter::FilterError;

use crate::fetch::filtered::Selection;

/// How a condition begins, and whether whole batches are wanted.
const MARKS: [(&str, bool); 2] = [("?where=", false), ("?batches-where=", true)];

/// A client id, taken apart.
pub(crate) struct ClientId {
    /// All of it.
    said: Box<str>,
    /// The name: what is not the condition.
    pub(crate) name: Arc<str>,
    /// The condition, and whether whole batches are wanted.
    condition: Option<(Box<str>, bool)>,
    /// The same, once somebody has asked.
    selection: OnceLock<Result<Selection, FilterError>>,
}

impl ClientId {
    pub(crate) fn new(said: &str) -> Self {
        let marked = MARKS.into_iter().filter_map(|(mark, whole)| Some((said.split_once(mark)?, whole)));
        let first = marked.min_by_key(|((name, _), _)| name.len());
        let (name, condition) = match first {
            None => (said.into(), None),
            Some(((name, rest), whole)) => {
                let (condition, more) = split_end(rest);
                (format!("{name}{more}").into(), Some((condition.trim().into(), whole)))
            }
        };
        Self { said: said.into(), name, condition, selection: OnceLock::new() }
    }

    /// Whether a client says the same again.
    pub(crate) fn is(&self, said: &str) -> bool {
        *self.said == *said
    }

    /// Which records it reads; None for all.
    pub(crate) fn selection(&self) -> Result<Option<&Selection>, &FilterError> {
        let Some((condition, whole)) = &self.condition else { return Ok(None) };
        let read = || Ok(Selection::new(condition.parse()?, *whole));
        self.selection.get_or_init(read).as_ref().map(Some)
    }
}

/// Where a question mark outside of quotes ends the condition, some libraries have put the number of a thread behind it.
fn split_end(rest: &str) -> (&str, &str) {
    let mut quoted = false;
    let end = rest.find(|character| {
        quoted ^= character == '\'';
        character == '?' && !quoted
    });
    end.map_or((rest, ""), |end| (&rest[..end], &rest[end + 1..]))
}

#[cfg(test)]
#[test]
fn names_and_conditions() {
    let check = |said: &str, name: &str, condition: Option<bool>| {
        let id = ClientId::new(said);
        assert!(id.is(said));
        let selection = id.selection().map(|selection| selection.is_some());
        assert_eq!((&*id.name, selection.as_ref().ok().copied()), (name, condition), "{said}");
    };
    check("", "", Some(false));
    check("billing", "billing", Some(false));
    check("what?", "what?", Some(false));
    check("billing?where=key = 'a'", "billing", Some(true));
    check("billing?batches-where= key like '?where=%' ", "billing", Some(true));
    check("billing?where=key = 'a?'?-0", "billing-0", Some(true));
    check("billing?where=key = 'a'-0", "billing", None);
    check("?where=", "", None);
}
