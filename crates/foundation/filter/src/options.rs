//! The options in square brackets that may precede a condition, such as `[context=.east]`. They do not count towards the condition's
//! limits, so a program can add them to any valid condition.

use crate::FilterError;

/// The maximum total length of a condition's options, in bytes.
const OPTIONS_BYTES_MAX: usize = 1024;

/// The options of a condition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    /// `[decoded]`: `key LIKE` and `value LIKE` also match the decoded text.
    pub(crate) likes_decoded_text: bool,
    /// `[undecodable=skip]`: a record whose schema is unknown has no fields, and is not waited for.
    pub(crate) skips_undecodable: bool,
    /// `[context=NAME]`: the registry context of the records' schema ids, without its dot. It is empty for the default context.
    pub(crate) schema_context: Option<String>,
}

/// Returns the options at the start of `text`, and the condition that follows them.
pub(crate) fn split_options(text: &str) -> Result<(Options, &str), FilterError> {
    let (mut options, mut rest) = (Options::default(), text);
    while let Some(inside) = rest.trim_start().strip_prefix('[') {
        let error = |cause: &str| FilterError::at(text, inside, cause);
        let (option, after) = inside.split_once(']').ok_or_else(|| error("the option has no closing ]"))?;
        if text.len() - after.len() > OPTIONS_BYTES_MAX {
            return Err(error(&format!("the options have more than {OPTIONS_BYTES_MAX} bytes")));
        }
        match option.split_once('=').map(|(name, value)| (name.trim(), value.trim())) {
            None if option.trim().eq_ignore_ascii_case("decoded") => options.likes_decoded_text = true,
            Some((name, value))
                if name.eq_ignore_ascii_case("undecodable") && value.eq_ignore_ascii_case("skip") =>
            {
                options.skips_undecodable = true;
            }
            Some((name, context)) if name.eq_ignore_ascii_case("context") => {
                let context = context_name(context).map_err(error)?;
                if options.schema_context.replace(context.to_owned()).is_some_and(|other| other != context) {
                    return Err(error("the condition has two different schema contexts"));
                }
            }
            _ => return Err(error("expected the option [decoded], [undecodable=skip] or [context=NAME]")),
        }
        rest = after;
    }
    Ok((options, rest))
}

/// Returns the bare name of a context that is written as `east`, `.east` or `:.east:`, or else the cause of a [`FilterError`].
pub(crate) fn context_name(written: &str) -> Result<&str, &'static str> {
    let name = written.trim_matches(':');
    // A question mark or a quote would change where the condition in a client id ends.
    if name.contains([']', ':', '?', '\'', '"', '`']) {
        return Err("the name of a schema context in a condition can't have quotes, ], : or ?");
    }
    Ok(name.strip_prefix('.').unwrap_or(name))
}
