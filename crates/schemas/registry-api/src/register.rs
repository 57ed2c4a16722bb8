//! Schema registration: `POST /subjects/{subject}/versions`.

use std::sync::Arc;

use klamm_registry::{
    Command, Content, Format, Mode, Outcome, Preconditions, Refusal, Registration, Registry,
    RequestedVersion, SchemaUse, Version, names,
};
use serde_json::json;

use crate::{
    call::{RequestContext, outcome_error},
    candidate::{CandidateSchema, SubmittedSchema, equal_except_fingerprint},
    compatibility,
    equivalents::{Equivalent, find_equivalent},
    error::{Code, Error, Result},
    host::{Action, offload},
    message::Response,
    query::OutputFormat,
    view::SchemaResponse,
};

/// The maximum number of attempts for one registration. An attempt is stale only if a concurrent change to its subject or to a reference
/// succeeded, so this is also the number of registrations that can race without a failure.
const ATTEMPTS_MAX: usize = 100;

enum RegistrationPlan {
    /// The subject already has the schema, so no command is needed.
    Found {
        id: i32,
        version: i32,
        content: Arc<Content>,
    },
    Submit(Registration),
}

pub(crate) async fn register(call: &RequestContext<'_>, subject: &str) -> Result {
    let subject = call.authorize_subject(subject, Action::Write)?;
    if call.query.force {
        return Err(Code::BadRequest.with("the parameter 'force' is not supported here; set the level NONE"));
    }
    let submitted = SubmittedSchema::parse_registration(call.body)?;
    call.host.catch_up().await?;
    for _ in 0..ATTEMPTS_MAX {
        let registry = call.host.registry();
        let (id, version, content) =
            match Box::pin(plan_registration(call, &registry, &subject, &submitted)).await? {
                RegistrationPlan::Found { id, version, content } => (id, version, content),
                RegistrationPlan::Submit(registration) => {
                    let content = registration.content.clone();
                    match call.host.submit(Command::Register(registration)).await? {
                        Outcome::Registered { id, version } => {
                            call.host.audit(&format!("register version {version} with id {id}"), &subject);
                            (id, version, content)
                        }
                        Outcome::Stale => continue,
                        Outcome::Refused(Refusal::NotNext(_)) if !submitted.has_schema() => continue,
                        other => return Err(outcome_error(other, &subject)),
                    }
                }
            };
        let (registry, context) = (call.host.registry(), names::split(&subject).0);
        // Clients cache a returned schema text under the id, and the Python client then expects a Protobuf schema to be the descriptor that
        // it sent. So the response includes the text only if the client needs it to see metadata and rules, and it then echoes the
        // submitted text. A request with `format` gets the text in that format.
        let has_format = call.query.form != OutputFormat::Text;
        if content.metadata.is_none() && content.rule_set.is_none() && !has_format || !call.may_read(&subject)
        {
            let guid = registry.imported_guid(context, id).unwrap_or_else(|| content.guid());
            let guid = klamm_schema::Guid(guid).to_string();
            return Ok(Response::json(&json!({"id": id, "version": version, "guid": guid})));
        }
        let mut view = SchemaResponse::from_content(call, &registry, context, id, &content)?;
        (view.id, view.version) = (Some(id), Some(version));
        // An Avro text with its types written out would define them a second time beside the stored references.
        let is_inlined =
            content.format == Format::Avro && !content.references.is_empty() && !submitted.has_references();
        if submitted.has_schema() && !has_format && !is_inlined {
            view.schema = submitted.text().into();
        }
        return Ok(view.respond(false));
    }
    Err(Code::Timeout
        .with(format!("subject '{subject}' changed during each of {ATTEMPTS_MAX} attempts; try again")))
}

/// Returns the live version that already satisfies a registration, and its content.
async fn find_registered<'a>(
    call: &RequestContext<'_>,
    registry: &'a Registry,
    subject: &'a str,
    candidate: &CandidateSchema,
    id: Option<i32>,
    requested: RequestedVersion,
) -> Result<Option<(SchemaUse<'a>, &'a Arc<Content>)>> {
    let find =
        |guid| registry.find_registered_version(subject, guid, id, requested).zip(registry.content(&guid));
    if let Some(found) = candidate.matches.iter().copied().find_map(find) {
        return Ok(Some(found));
    }
    let number = match requested {
        RequestedVersion::Any => None,
        RequestedVersion::Latest => registry.latest(subject).map(|latest| latest.number),
        RequestedVersion::Number(number) => Some(number),
    };
    let is_eligible = |version: &&Version| {
        !version.deleted
            && id.is_none_or(|id| id == version.id)
            && number.is_none_or(|number| number == version.number)
    };
    let versions = registry.versions(subject).rev().filter(is_eligible);
    Ok(match find_equivalent(call, registry, candidate, versions).await? {
        Equivalent::Found(&Version { number, id, ref content, .. }) => {
            Some((SchemaUse { subject, version: number, id, deleted: false }, content))
        }
        Equivalent::Missing | Equivalent::Unreadable(_) => None,
    })
}

/// Requests exactly the subject's next number, so that a copy of the latest schema can't follow a newer schema. The preconditions don't
/// prevent that at the level NONE, where they list no version.
fn pin_next_version(
    registry: &Registry,
    subject: &str,
    requested: RequestedVersion,
) -> Result<RequestedVersion> {
    let last = registry.versions(subject).next_back().map_or(0, |last| last.number);
    let next = last.checked_add(1).ok_or_else(|| Error::refused(Refusal::Exhausted, subject))?;
    match requested {
        RequestedVersion::Number(number) if number != next => {
            Err(Error::refused(Refusal::NotNext(next), subject))
        }
        _ => Ok(RequestedVersion::Number(next)),
    }
}

async fn plan_registration(
    call: &RequestContext<'_>,
    registry: &Registry,
    subject: &str,
    submitted: &SubmittedSchema,
) -> Result<RegistrationPlan> {
    let is_importing = registry.mode(subject) == Mode::Import;
    // Go clients send the id 0 to mean that there is no id.
    let id = submitted.id.filter(|id| *id > 0 || is_importing);
    let latest = registry.latest(subject).filter(|_| !is_importing);
    let completed = (!submitted.has_schema()).then(|| submitted.with_schema_of(latest)).transpose()?;
    let (submitted, copies_latest) = (completed.as_ref().unwrap_or(submitted), completed.is_some());
    let candidate =
        offload(call.host, || submitted.to_candidate(call, registry, subject, latest, is_importing)).await?;
    let (context, guid) = (names::split(subject).0, submitted.guid.filter(|_| is_importing && id.is_some()));
    let found = find_registered(call, registry, subject, &candidate, id, submitted.version).await?;
    if let Some((found, content)) = found
        && guid.is_none_or(|guid| {
            registry.needs_imported_guid(context, found.id, content.guid(), guid) == Ok(false)
        })
    {
        return Ok(RegistrationPlan::Found {
            id: found.id,
            version: found.version,
            content: content.clone(),
        });
    }
    // The imported id may already be bound to the same schema, with a fingerprint that another release computed.
    let bound = id.and_then(|id| registry.content(&registry.guid_of(context, id)?));
    let bound = bound.filter(|bound| equal_except_fingerprint(bound, &candidate.content));
    let content = found.map(|(_, content)| content).or(bound).unwrap_or(&candidate.content).clone();
    registry.check_mode(subject, id.is_some()).map_err(|refusal| Error::refused(refusal, subject))?;
    let preconditions = if is_importing {
        // Ids are shared by the whole context, and importing a high id could exhaust them, so require permission on the context.
        call.require(Action::Configure, context)?;
        Preconditions::default()
    } else {
        if !copies_latest {
            offload(call.host, || candidate.check_as_new(registry, subject)).await?;
        }
        let level = registry.level(subject);
        let versions: Vec<_> = registry.versions_to_check(subject, level).collect();
        let reasons =
            compatibility::incompatibilities(call, registry, &candidate.schema, subject, &versions).await?;
        if !reasons.is_empty() {
            let details = if call.may_read(subject) {
                reasons.join("; ")
            } else {
                "the reasons need the right to read it".into()
            };
            let level = level.name();
            return Err(Code::Incompatible.with(format!(
                "Schema being registered is incompatible with an earlier schema for subject \"{subject}\" at the level {level}: {details}"
            )));
        }
        let (inherits_metadata, inherits_rule_set) = submitted.inherits_metadata_and_rule_set();
        let checked = versions.iter().map(|version| version.content.guid()).collect();
        Preconditions {
            level,
            lenient: registry.lenient(subject).unwrap_or(false),
            checked,
            inherits_metadata,
            inherits_rule_set,
        }
    };
    Ok(RegistrationPlan::Submit(Registration {
        subject: subject.to_owned(),
        content,
        id,
        guid,
        version: if copies_latest {
            pin_next_version(registry, subject, submitted.version)?
        } else {
            submitted.version
        },
        now_ms: call.host.now_ms(),
        preconditions,
    }))
}
