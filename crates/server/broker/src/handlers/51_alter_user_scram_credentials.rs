//! AlterUserScramCredentials v0 (KIP-554): sets and deletes passwords. The client sends them salted. Unlike in Kafka, a user who loses the last
//! password is also revoked.

use std::{collections::BTreeMap, num::NonZeroU32};

use klamm_cluster::{Cluster, SecurityChange};
use klamm_protocol::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ErrorCode,
    alter_user_scram_credentials::{
        AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
    },
};
use klamm_security::{Credential, Mechanism};

use crate::{
    AccessService, Principal,
    auth::{
        acls::{Refusal, with_default_message},
        authorizer::{Operation, Resource},
        revocation::Lockout,
    },
    observability::audit,
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: AlterUserScramCredentialsRequest<'a>,
) -> Result<AlterUserScramCredentialsResponse<'a>, NoResponse> {
    let is_authorized = incoming.authorize(Operation::Alter, Resource::Cluster);
    let exclusive = incoming.service.user_changes.lock().await;
    let image = incoming.service.local_shards.image.load();
    let requested =
        request.deletions.iter().map(|to_delete| (&to_delete.name, parse_deletion(&image, to_delete)));
    let requested = requested
        .chain(request.upsertions.iter().map(|to_upsert| (&to_upsert.name, parse_upsertion(to_upsert))));
    // The changes of one user are atomic: if one is invalid, none is applied.
    let mut users = BTreeMap::<&str, Result<Vec<SecurityChange>, Refusal>>::new();
    for (user, change) in requested {
        let user_changes = users.entry(user).or_insert_with(|| Ok(Vec::new()));
        let Ok(changes) = user_changes else { continue };
        match change {
            _ if !is_authorized => {
                *user_changes = Err(with_default_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
            }
            Err(refusal) => *user_changes = Err(refusal),
            Ok(change) if changes.iter().any(|other| mechanism(other) == mechanism(&change)) => {
                let message = "A user credential cannot be altered twice in the same request";
                *user_changes = Err((ErrorCode::DUPLICATE_RESOURCE, message.to_owned()));
            }
            Ok(change) => changes.push(change),
        }
    }
    for (user, outcome) in &mut users {
        let Ok(changes) = outcome else { continue };
        match revocation(incoming, &image, user, changes) {
            Ok(revocation) => changes.extend(revocation),
            Err(lockout) => *outcome = Err((ErrorCode::POLICY_VIOLATION, lockout.to_string())),
        }
    }
    let changes = users.values().flatten().flatten().cloned().collect();
    let failed = incoming.service.alter_security(changes).await.err();
    drop(exclusive);
    let after = incoming.service.local_shards.image.load();
    let result = |(user, changes): (&str, Result<_, Refusal>)| {
        let refusal = changes.err().or_else(|| failed.map(with_default_message));
        let has_password =
            Mechanism::ALL.into_iter().any(|mechanism| after.credential(user, mechanism).is_some());
        match refusal {
            None if has_password => audit::password_changed(incoming, user),
            None => audit::user_deleted(incoming, user),
            Some(_) => {}
        }
        let (error_code, error_message) = match refusal {
            None => (ErrorCode::NONE, None),
            Some((code, message)) => (code, Some(message.into())),
        };
        AlterUserScramCredentialsResult { user: user.to_owned().into(), error_code, error_message }
    };
    let results = users.into_iter().map(result).collect();
    Ok(AlterUserScramCredentialsResponse { results, ..Default::default() })
}

/// Returns the revocation of a user, if these changes delete it.
fn revocation(
    incoming: &Routed<'_, AccessService>,
    image: &Cluster,
    user: &str,
    changes: &[SecurityChange],
) -> Result<Vec<SecurityChange>, Lockout> {
    let keeps = |kept: Mechanism| match changes.iter().find(|change| mechanism(change) == Some(kept)) {
        Some(change) => matches!(change, SecurityChange::SetCredential { .. }),
        None => image.credential(user, kept).is_some(),
    };
    let principal = Principal::user(user);
    if Mechanism::ALL.into_iter().any(keeps) || principal == Principal::anonymous() {
        return Ok(Vec::new());
    }
    incoming.service.revocation_of(image, principal.as_str(), &incoming.principal)
}

fn mechanism(change: &SecurityChange) -> Option<Mechanism> {
    match change {
        SecurityChange::SetCredential { mechanism, .. }
        | SecurityChange::RemoveCredential { mechanism, .. } => Some(*mechanism),
        _ => None,
    }
}

fn parse_mechanism(user: &str, code: i8) -> Result<Mechanism, Refusal> {
    if user.is_empty() {
        return Err((ErrorCode::UNACCEPTABLE_CREDENTIAL, "Username must not be empty".to_owned()));
    }
    let unknown = || (ErrorCode::UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism".to_owned());
    Mechanism::of(code).ok_or_else(unknown)
}

fn parse_deletion(
    image: &Cluster,
    to_delete: &ScramCredentialDeletion<'_>,
) -> Result<SecurityChange, Refusal> {
    let mechanism = parse_mechanism(&to_delete.name, to_delete.mechanism)?;
    match image.credential(&to_delete.name, mechanism) {
        Some(_) => {
            Ok(SecurityChange::RemoveCredential { user: to_delete.name.as_ref().to_owned(), mechanism })
        }
        None => {
            let message = "Attempt to delete a user credential that does not exist";
            Err((ErrorCode::RESOURCE_NOT_FOUND, message.to_owned()))
        }
    }
}

fn parse_upsertion(to_upsert: &ScramCredentialUpsertion<'_>) -> Result<SecurityChange, Refusal> {
    let mechanism = parse_mechanism(&to_upsert.name, to_upsert.mechanism)?;
    let iterations = u32::try_from(to_upsert.iterations).ok().and_then(NonZeroU32::new);
    let refuse = |message: &str| Err((ErrorCode::UNACCEPTABLE_CREDENTIAL, message.to_owned()));
    let iterations = match iterations {
        Some(count) if count.get() > Credential::ITERATIONS_MAX => return refuse("Too many iterations"),
        Some(count) if count.get() >= Credential::ITERATIONS_MIN => count,
        _ => return refuse("Too few iterations"),
    };
    let salt = to_upsert.salt.as_ref().to_vec();
    let credential =
        Credential::from_salted_password(mechanism, &to_upsert.salted_password, salt, iterations);
    Ok(SecurityChange::SetCredential { user: to_upsert.name.as_ref().to_owned(), mechanism, credential })
}
