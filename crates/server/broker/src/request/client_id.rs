//! Parses client ids. A client id can include a filter for the records that the client fetches: `billing?where=header.region = 'eu'`
//! (docs/adr/0020-filters-in-client-ids.md).

use std::sync::{Arc, OnceLock};

use klamm_filter::FilterError;

use crate::fetch::client_filter::FetchFilter;

/// The markers that start a filter condition in a client id, each with whether it selects whole batches instead of single records.
const FILTER_MARKERS: [(&str, bool); 2] = [("?where=", false), ("?batches-where=", true)];

/// A client id, split into the client's name and an optional filter condition.
pub(crate) struct ClientId {
    /// The complete client id, as the client sent it.
    raw: Box<str>,
    /// The client id without its filter condition.
    pub(crate) name: Arc<str>,
    /// The client's zone. Its session sets this, because it also depends on the connection.
    pub(crate) zone: Option<Arc<str>>,
    /// The text of the filter condition, and whether it selects whole batches.
    condition: Option<(Box<str>, bool)>,
    /// The filter condition, parsed on first use.
    selection: OnceLock<Result<FetchFilter, FilterError>>,
}

impl ClientId {
    pub(crate) fn new(raw: &str) -> Self {
        let marked = FILTER_MARKERS
            .into_iter()
            .filter_map(|(marker, whole_batches)| Some((raw.split_once(marker)?, whole_batches)));
        let first = marked.min_by_key(|((name, _), _)| name.len());
        let (name, condition) = match first {
            None => (raw.into(), None),
            Some(((name, rest), whole_batches)) => {
                let (condition, suffix) = split_condition_from_suffix(rest);
                (format!("{name}{suffix}").into(), Some((condition.trim().into(), whole_batches)))
            }
        };
        Self { raw: raw.into(), name, zone: None, condition, selection: OnceLock::new() }
    }

    pub(crate) fn raw(&self) -> &str {
        &self.raw
    }

    /// Returns true if this was parsed from the client id `raw`, so that it can be reused.
    pub(crate) fn matches(&self, raw: &str) -> bool {
        *self.raw == *raw
    }

    /// Returns the parsed record filter, or None if the client fetches all records.
    pub(crate) fn selection(&self) -> Result<Option<&FetchFilter>, &FilterError> {
        let Some((condition, whole_batches)) = &self.condition else { return Ok(None) };
        let read = || Ok(FetchFilter::new(condition.parse()?, *whole_batches));
        self.selection.get_or_init(read).as_ref().map(Some)
    }
}

/// Whether a request comes from Klamm's command line, its library or its REST API, judging by their default client ids. Their releases rely
/// on behavior that differs from Kafka's. Unlike the client's software name, the id survives forwarding to the controller.
pub(crate) fn is_klamm_client(client: &ClientId) -> bool {
    matches!(&*client.name, "klamm" | "program" | "http")
}

/// Splits the condition from a suffix, at the first question mark outside quotes. Some libraries append a thread number to the client id,
/// and the question mark keeps that out of the condition.
fn split_condition_from_suffix(rest: &str) -> (&str, &str) {
    let mut at = 0;
    while let Some(found) = rest[at..].find(['?', '\'', '"', '`']) {
        let (mark, after) = rest[at + found..].split_at(1);
        if mark == "?" {
            return (&rest[..at + found], after);
        }
        // A quote that is never closed can only be part of a comment.
        at += found + 1 + after.find(mark).map_or(0, |length| length + 1);
    }
    (rest, "")
}

#[cfg(test)]
#[test]
fn splits_client_id_into_name_and_condition() {
    let check = |raw: &str, name: &str, condition: Option<bool>| {
        let id = ClientId::new(raw);
        assert!(id.matches(raw));
        let selection = id.selection().map(|selection| selection.is_some());
        assert_eq!((&*id.name, selection.as_ref().ok().copied()), (name, condition), "{raw}");
    };
    check("", "", Some(false));
    check("billing", "billing", Some(false));
    check("what?", "what?", Some(false));
    check("billing?where=key = 'a'", "billing", Some(true));
    check("billing?batches-where= key like '?where=%' ", "billing", Some(true));
    check("billing?where=key = 'a?'?-0", "billing-0", Some(true));
    check("billing?where=key = 'a'-0", "billing", None);
    check("billing?where=value.\"why?\" = 1 and value.`it's` = 2?-0", "billing-0", Some(true));
    check("?where=", "", None);
}
