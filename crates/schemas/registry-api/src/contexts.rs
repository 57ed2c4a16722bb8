//! The `/contexts` routes. A context exists as long as it has a version, even a soft-deleted one. Its ids remain reserved after that.

use bytes::Bytes;
use klamm_registry::names;

use crate::{
    call::RequestContext,
    error::{Code, Result},
    host::Action,
    message::Response,
    schemas::context_name,
};

/// GET /contexts
pub(crate) async fn list(call: &RequestContext<'_>) -> Result {
    let registry = call.caught_up_image().await?;
    let is_listed = |context: &&str| {
        !context.is_empty() && registry.subjects_in(context).any(|(name, _)| call.may_read(name))
    };
    let contexts = std::iter::once("").chain(registry.contexts().filter(is_listed));
    let names = contexts.map(context_name).filter(|name| name.starts_with(&*call.query.context_prefix));
    Ok(Response::json(&call.query.page(names)))
}

/// DELETE /contexts/{context}
pub(crate) async fn delete(call: &RequestContext<'_>, raw_name: &str) -> Result {
    let context = parse(raw_name)?;
    call.require(Action::Delete, &context)?;
    if call.caught_up_image().await?.subjects_in(&context).next().is_some() {
        return Err(Code::ContextNotEmpty
            .with(format!("context '{raw_name}' has subjects; delete them permanently first")));
    }
    Ok(Response { status: 204, body: Bytes::new() })
}

/// Parses a context name from a path (`name`, `.name` or `:.name:`), and returns its qualified prefix.
pub(crate) fn parse(raw_name: &str) -> Result<String> {
    let name = raw_name.trim_matches(':');
    let context = names::qualify("", &format!(":.{}:", name.strip_prefix('.').unwrap_or(name)));
    let invalid = |reason: &str| {
        Code::InvalidSubject.with(format!("'{raw_name:.100}' is not a valid context: {reason}"))
    };
    if name.contains(':') {
        return Err(invalid("it has a colon"));
    }
    names::check_scope(&context).map_err(|error| invalid(&error.to_string()))?;
    Ok(context)
}
