//! `/contexts`. A context exists while it has a version, also a soft-deleted one. Its ids stay used after that.

use bytes::Bytes;
use klamm_registry::names;

use crate::{
    call::Call,
    error::{Code, Result},
    host::Action,
    message::Response,
    schemas::context_name,
};

/// GET /contexts
pub(crate) async fn list(call: &Call<'_>) -> Result {
    let registry = call.current().await?;
    let is_listed = |context: &&str| {
        !context.is_empty() && registry.subjects_in(context).any(|(name, _)| call.may_read(name))
    };
    let contexts = std::iter::once("").chain(registry.contexts().filter(is_listed));
    let names = contexts.map(context_name).filter(|name| name.starts_with(&*call.query.context_prefix));
    Ok(Response::json(&call.query.page(names)))
}

/// DELETE /contexts/{context}
pub(crate) async fn delete(call: &Call<'_>, written: &str) -> Result {
    let context = parse(written)?;
    call.require(Action::Delete, &context)?;
    if call.current().await?.subjects_in(&context).next().is_some() {
        return Err(Code::ContextNotEmpty
            .with(format!("context '{written}' has subjects; delete them permanently first")));
    }
    Ok(Response { status: 204, body: Bytes::new() })
}

/// A context in a path: `name`, `.name` or `:.name:`.
pub(crate) fn parse(written: &str) -> Result<String> {
    let name = written.trim_matches(':');
    let context = names::qualify("", &format!(":.{}:", name.strip_prefix('.').unwrap_or(name)));
    let invalid =
        |why: &str| Code::InvalidSubject.with(format!("'{written:.100}' is no valid context: {why}"));
    if name.contains(':') {
        return Err(invalid("it has a colon"));
    }
    names::check_scope(&context).map_err(|error| invalid(&error.to_string()))?;
    Ok(context)
}
