//! Soft and permanent deletion of subjects and versions. The command identifies each version by number and schema id, so a command that is
//! decided twice cannot delete a different version.

use klamm_registry::{Command, Deletion};

use crate::{
    call::{RequestContext, find_version, parse_version_number},
    error::{Code, Error, Result},
    host::Action,
    message::Response,
};

const PERMANENT_DELETE_HINT: &str = "set permanent=true to remove it";
const SOFT_DELETE_HINT: &str = "must be soft-deleted first, without permanent=true";

/// DELETE /subjects/{subject}
pub(crate) async fn subject(call: &RequestContext<'_>, subject: &str) -> Result {
    let (subject, permanent) = (call.authorize_subject(subject, Action::Delete)?, call.query.permanent);
    let registry = call.caught_up_image().await?;
    match (registry.has_subject(&subject, false), permanent) {
        _ if !registry.has_subject(&subject, true) => return Err(Error::no_subject(&subject)),
        (false, false) => {
            return Err(Code::SubjectSoftDeleted
                .with(format!("subject '{subject}' is soft-deleted; {PERMANENT_DELETE_HINT}")));
        }
        (true, true) => {
            return Err(Code::SubjectNotSoftDeleted.with(format!("subject '{subject}' {SOFT_DELETE_HINT}")));
        }
        _ => {}
    }
    let to_delete = registry.versions(&subject).filter(|version| version.deleted == permanent);
    let versions: Vec<_> = to_delete.map(|version| (version.number, version.id)).collect();
    let response = Response::json(&versions.iter().map(|(number, _)| number).collect::<Vec<_>>());
    delete(call, &subject, versions, "all versions").await.map(|()| response)
}

/// DELETE /subjects/{subject}/versions/{version}
pub(crate) async fn version(call: &RequestContext<'_>, subject: &str, number: &str) -> Result {
    let (subject, number) = (call.authorize_subject(subject, Action::Delete)?, parse_version_number(number)?);
    let registry = call.caught_up_image().await?;
    let version = find_version(&registry, &subject, number, true)?;
    let name = format!("version {}", version.number);
    match (version.deleted, call.query.permanent) {
        (true, false) => Err(Code::VersionSoftDeleted
            .with(format!("{name} of subject '{subject}' is soft-deleted; {PERMANENT_DELETE_HINT}"))),
        (false, true) => {
            Err(Code::VersionNotSoftDeleted.with(format!("{name} of subject '{subject}' {SOFT_DELETE_HINT}")))
        }
        _ => {
            delete(call, &subject, vec![(version.number, version.id)], &name).await?;
            Ok(Response::json(&version.number))
        }
    }
}

async fn delete(
    call: &RequestContext<'_>,
    subject: &str,
    versions: Vec<(i32, i32)>,
    description: &str,
) -> Result<()> {
    let permanent = call.query.permanent;
    let command = Command::Delete(Deletion { subject: subject.to_owned(), versions, permanent });
    call.submit_and_audit(
        command,
        subject,
        &format!("delete {description}{}", if permanent { " permanently" } else { "" }),
    )
    .await
}
