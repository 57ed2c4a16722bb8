//! The names of subjects. `:.east:orders-value` is `orders-value` in the context `.east`. Pure.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A subject as a segment of a path, or as a value in a query. Those of Protobuf's imports have slashes.
pub(crate) fn escaped(subject: &str) -> PercentEncode<'_> {
    utf8_percent_encode(subject, RESERVED)
}

/// The prefix that names a subject's context, such as `:.east:`; empty for the default context.
pub(crate) fn context_of(subject: &str) -> &str {
    match subject.strip_prefix(":.").and_then(|rest| rest.find(':')) {
        None | Some(0) => "",
        Some(length) => &subject[..length + 3],
    }
}

/// The prefix of a context that is given as `east`, `.east` or `:.east:`.
pub(crate) fn context_named(name: &str) -> String {
    let name = name.trim_matches(':');
    match name.strip_prefix('.').unwrap_or(name) {
        "" => String::new(),
        name => format!(":.{name}:"),
    }
}

/// The full name of a subject that a schema in `context` refers to.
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
    fn contexts_are_prefixes() {
        assert_eq!(["a", ":.:a", ":.east:a:b", ":.east"].map(context_of), ["", "", ":.east:", ""]);
        assert_eq!(
            [".", "east", ".east", ":.east:"].map(context_named),
            ["", ":.east:", ":.east:", ":.east:"]
        );
        let referred = ["a", ":.:a", ":.west:a"].map(|subject| qualified(":.east:", subject));
        assert_eq!(referred, [":.east:a", "a", ":.west:a"]);
        assert_eq!(escaped("shop/a b+c.proto").to_string(), "shop%2Fa%20b%2Bc.proto");
    }
}
