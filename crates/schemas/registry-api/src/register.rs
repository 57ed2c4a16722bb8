//! POST /subjects/{subject}/versions

use std::sync::Arc;

use klamm_registry::{Basis, Command, Content, Mode, Outcome, Registration, Registry, names};
use serde_json::json;

use crate::{
    call::{Call, failure},
    candidate::{Submitted, is_written_alike},
    compatibility,
    error::{Code, Error, Result},
    host::{Action, offload},
    message::Response,
    query::Form,
    view::View,
};

/// A registration is stale only because another change of its subject or of a reference succeeded. So this many can race.
const ATTEMPTS_MAX: usize = 100;

enum Plan {
    /// The subject has the schema.
    Found {
        id: i32,
        version: i32,
        content: Arc<Content>,
    },
    Submit(Registration),
}

pub(crate) async fn register(call: &Call<'_>, subject: &str) -> Result {
    let subject = call.subject(subject, Action::Write)?;
    if call.query.force {
        return Err(Code::BadRequest.with("the parameter 'force' is not supported here; set the level NONE"));
    }
    let submitted = Submitted::parse(call.body)?;
    call.host.catch_up().await?;
    for _ in 0..ATTEMPTS_MAX {
        let registry = call.host.registry();
        let (id, version, content) = match Box::pin(plan(call, &registry, &subject, &submitted)).await? {
            Plan::Found { id, version, content } => (id, version, content),
            Plan::Submit(registration) => {
                let content = registration.content.clone();
                match call.host.submit(Command::Register(registration)).await? {
                    Outcome::Registered { id, version } => {
                        call.host.audit(&format!("register version {version} with id {id}"), &subject);
                        (id, version, content)
                    }
                    Outcome::Stale => continue,
                    other => return Err(failure(other, &subject)),
                }
            }
        };
        let (registry, context) = (call.host.registry(), names::split(&subject).0);
        // Clients cache a returned text under the id, and the Python client then expects a Protobuf file as the descriptor that it sent. So there
        // is a text only where clients need one to see metadata and rules, and it is their own.
        if content.metadata.is_none() && content.rule_set.is_none() || !call.may_read(&subject) {
            let guid = registry.imported_guid(context, id).unwrap_or_else(|| content.guid());
            let guid = klamm_schema::Guid(guid).to_string();
            return Ok(Response::json(&json!({"id": id, "version": version, "guid": guid})));
        }
        let mut view = View::of_content(call, &registry, context, id, &content)?;
        (view.id, view.version) = (Some(id), Some(version));
        if call.query.form != Form::Serialized {
            view.schema = submitted.text().into();
        }
        return Ok(view.respond(false));
    }
    Err(Code::Timeout
        .with(format!("subject '{subject}' changed during each of {ATTEMPTS_MAX} attempts; try again")))
}

async fn plan(call: &Call<'_>, registry: &Registry, subject: &str, submitted: &Submitted) -> Result<Plan> {
    let is_importing = registry.mode(subject) == Mode::Import;
    // Go's clients send 0 for no id.
    let id = submitted.id.filter(|id| *id > 0 || is_importing);
    let latest = registry.latest(subject).filter(|_| !is_importing);
    let candidate =
        offload(call.host, || submitted.candidate(call, registry, subject, latest, is_importing)).await?;
    let (context, guid) = (names::split(subject).0, submitted.guid.filter(|_| is_importing && id.is_some()));
    let found = candidate
        .matches
        .iter()
        .find_map(|own| registry.registered(subject, *own, id, submitted.version).zip(registry.content(own)));
    if let Some((found, content)) = found
        && guid.is_none_or(|guid| registry.lacks_guid(context, found.id, content.guid(), guid) == Ok(false))
    {
        return Ok(Plan::Found { id: found.id, version: found.version, content: content.clone() });
    }
    // An imported id may be in use already, by a content that got its fingerprint from another release.
    let bound = id.and_then(|id| registry.content(&registry.guid_of(context, id)?));
    let bound = bound.filter(|bound| is_written_alike(bound, &candidate.content));
    let content = found.map(|(_, content)| content).or(bound).unwrap_or(&candidate.content).clone();
    registry.check_mode(subject, id.is_some()).map_err(|refusal| Error::refused(refusal, subject))?;
    let basis = if is_importing {
        // Ids belong to the whole context: one import could use up all that are left.
        call.require(Action::Configure, context)?;
        Basis::default()
    } else {
        offload(call.host, || candidate.check_as_new()).await?;
        let level = registry.level(subject);
        let versions: Vec<_> = registry.to_check(subject, level).collect();
        let reasons = compatibility::reasons(call, registry, &candidate.schema, subject, &versions).await?;
        if !reasons.is_empty() {
            let why = if call.may_read(subject) {
                reasons.join("; ")
            } else {
                "the reasons need the right to read it".into()
            };
            let lead = format!("The schema is incompatible with an earlier schema of subject '{subject}'");
            return Err(Code::Incompatible.with(format!("{lead} at the level {}: {why}", level.name())));
        }
        let (inherits_metadata, inherits_rule_set) = submitted.inherits();
        let checked = versions.iter().map(|version| version.content.guid()).collect();
        Basis {
            level,
            lenient: registry.lenient(subject).unwrap_or(false),
            checked,
            inherits_metadata,
            inherits_rule_set,
        }
    };
    Ok(Plan::Submit(Registration {
        subject: subject.to_owned(),
        content,
        id,
        guid,
        version: submitted.version,
        now_ms: call.host.now_ms(),
        basis,
    }))
}
