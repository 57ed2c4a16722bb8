//! Names of subjects and contexts.
//!
//! The state knows a subject by its qualified name: its context, then its own name. A context is written `:.name:`, and the default context
//! is the empty string. A scope of settings is a subject or a context.

/// The bytes of a subject's own name.
pub const SUBJECT_BYTES_MAX: usize = 1024;
/// The bytes of a context's name, without its dot and colons.
pub const CONTEXT_BYTES_MAX: usize = 255;
/// The scope whose settings all contexts inherit. It has no subjects.
pub const GLOBAL: &str = ":.__GLOBAL:";
/// How a client names the default context.
pub const DEFAULT: &str = ":.:";

/// A qualified name's context and the rest.
pub fn split(name: &str) -> (&str, &str) {
    let end = name.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |colon| colon + 3);
    name.split_at(end)
}

/// The qualified form of a name that was written in `context`.
pub fn qualify(context: &str, written: &str) -> String {
    match split(written) {
        (DEFAULT, name) => name.to_owned(),
        ("", unclosed) if unclosed.starts_with(":.") => qualify(context, &format!("{unclosed}:")),
        ("", name) => format!("{context}{name}"),
        _ => written.to_owned(),
    }
}

/// Checks the qualified name of a subject or a context.
///
/// # Errors
/// The rule that it breaks.
pub fn check_scope(scope: &str) -> Result<(), String> {
    let (context, name) = split(scope);
    if scope.contains(char::is_control) {
        Err("a name can't have control characters".into())
    } else if context.len() > CONTEXT_BYTES_MAX + DEFAULT.len() {
        Err(format!("a context's name has at most {CONTEXT_BYTES_MAX} bytes"))
    } else if name.len() > SUBJECT_BYTES_MAX {
        Err(format!("a subject's name has at most {SUBJECT_BYTES_MAX} bytes"))
    } else if context == DEFAULT || name.starts_with(":.") || name.starts_with(":*:") {
        Err("a subject is in exactly one context".into())
    } else if matches!(name, "__GLOBAL" | "__EMPTY") || context == GLOBAL && !name.is_empty() {
        Err("the names __GLOBAL and __EMPTY are reserved".into())
    } else {
        Ok(())
    }
}

/// Checks the qualified name of a subject.
///
/// # Errors
/// The rule that it breaks.
pub fn check_subject(subject: &str) -> Result<(), String> {
    check_scope(subject)?;
    if split(subject).1.is_empty() { Err("a subject's name can't be empty".into()) } else { Ok(()) }
}
