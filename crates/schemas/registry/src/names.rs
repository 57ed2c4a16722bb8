//! Names of subjects and contexts.
//!
//! The state identifies a subject by its qualified name: the context, followed by the subject's own name. A context is written `:.name:`,
//! and the default context is the empty string. A scope is anything that can have settings: a subject or a context.

/// The maximum length of a subject's name without its context, in bytes.
pub const SUBJECT_BYTES_MAX: usize = 1024;
/// The maximum length of a context's name without its dot and colons, in bytes.
pub const CONTEXT_BYTES_MAX: usize = 255;
/// The global context, whose settings all other contexts inherit. It has no subjects.
pub const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";
/// The prefix with which a client explicitly names the default context.
pub const DEFAULT_CONTEXT_PREFIX: &str = ":.:";

/// Splits a qualified name into its context prefix and the subject's own name. Either part may be empty.
pub fn split(name: &str) -> (&str, &str) {
    let end = name.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |colon| colon + 3);
    name.split_at(end)
}

/// Returns the qualified form of a name from a client. A name without a context prefix is placed in `context`.
pub fn qualify(context: &str, raw_name: &str) -> String {
    match split(raw_name) {
        (DEFAULT_CONTEXT_PREFIX, name) => name.to_owned(),
        ("", unclosed) if unclosed.starts_with(":.") => qualify(context, &format!("{unclosed}:")),
        ("", name) => format!("{context}{name}"),
        _ => raw_name.to_owned(),
    }
}

/// Why the name of a subject or a context is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// The name contains a control character.
    #[error("a name can't have control characters")]
    ControlCharacter,
    /// The context's name exceeds [`CONTEXT_BYTES_MAX`].
    #[error("a context's name has at most {CONTEXT_BYTES_MAX} bytes")]
    ContextTooLong,
    /// The subject's own name exceeds [`SUBJECT_BYTES_MAX`].
    #[error("a subject's name has at most {SUBJECT_BYTES_MAX} bytes")]
    SubjectTooLong,
    /// The name has a second context or the wildcard context, or is not in qualified form.
    #[error("a subject is in exactly one context")]
    AmbiguousContext,
    /// The name is reserved, or is a subject in the global context.
    #[error("the names __GLOBAL and __EMPTY are reserved")]
    Reserved,
    /// The subject's own name is empty.
    #[error("a subject's name can't be empty")]
    EmptySubject,
}

/// Validates the qualified name of a subject or a context.
///
/// # Errors
/// The rule that the name breaks.
pub fn check_scope(scope: &str) -> Result<(), InvalidName> {
    let (context, name) = split(scope);
    if scope.contains(char::is_control) {
        Err(InvalidName::ControlCharacter)
    } else if context.len() > CONTEXT_BYTES_MAX + DEFAULT_CONTEXT_PREFIX.len() {
        Err(InvalidName::ContextTooLong)
    } else if name.len() > SUBJECT_BYTES_MAX {
        Err(InvalidName::SubjectTooLong)
    } else if context == DEFAULT_CONTEXT_PREFIX || name.starts_with(":.") || name.starts_with(":*:") {
        Err(InvalidName::AmbiguousContext)
    } else if matches!(name, "__GLOBAL" | "__EMPTY") || context == GLOBAL_CONTEXT && !name.is_empty() {
        Err(InvalidName::Reserved)
    } else {
        Ok(())
    }
}

/// Validates the qualified name of a subject.
///
/// # Errors
/// The rule that the name breaks.
pub fn check_subject(subject: &str) -> Result<(), InvalidName> {
    check_scope(subject)?;
    if split(subject).1.is_empty() { Err(InvalidName::EmptySubject) } else { Ok(()) }
}
