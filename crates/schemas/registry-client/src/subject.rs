//! Helpers for subject names and their context prefixes. `:.east:orders-value` is the subject `orders-value` in the context `.east`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

const PERCENT_ENCODED_CHARACTERS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Percent-encodes a subject for a URL path segment or query value. The subjects of Protobuf imports contain slashes.
pub(crate) fn percent_encoded(subject: &str) -> PercentEncode<'_> {
    utf8_percent_encode(subject, PERCENT_ENCODED_CHARACTERS)
}

/// Returns a subject's context prefix, such as `:.east:`, or an empty string for the default context.
pub(crate) fn context_of(subject: &str) -> &str {
    match subject.strip_prefix(":.").and_then(|rest| rest.find(':')) {
        None | Some(0) => "",
        Some(length) => &subject[..length + 3],
    }
}

/// Returns the subject prefix for a context name, which may be written as `east`, `.east` or `:.east:`.
pub(crate) fn context_prefix(name: &str) -> String {
    let name = name.trim_matches(':');
    match name.strip_prefix('.').unwrap_or(name) {
        "" => String::new(),
        name => format!(":.{name}:"),
    }
}

/// Returns the context-qualified name of a subject that a schema in `context` refers to.
pub(crate) fn qualified(context: &str, subject: &str) -> String {
    match subject.strip_prefix(":.:") {
        Some(in_default) => in_default.to_owned(),
        None if context_of(subject).is_empty() => format!("{context}{subject}"),
        None => subject.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_applies_context_prefixes() {
        assert_eq!(["a", ":.:a", ":.east:a:b", ":.east"].map(context_of), ["", "", ":.east:", ""]);
        assert_eq!(
            [".", "east", ".east", ":.east:"].map(context_prefix),
            ["", ":.east:", ":.east:", ":.east:"]
        );
        let referred = ["a", ":.:a", ":.west:a"].map(|subject| qualified(":.east:", subject));
        assert_eq!(referred, [":.east:a", "a", ":.west:a"]);
        assert_eq!(percent_encoded("shop/a b+c.proto").to_string(), "shop%2Fa%20b%2Bc.proto");
    }
}
