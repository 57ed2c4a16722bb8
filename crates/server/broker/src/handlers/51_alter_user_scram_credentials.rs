//! AlterUserScramCredentials v0 (KIP-554): sets and deletes passwords. The client sends them salted.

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
    auth::{
        acls::{Refusal, with_default_message},
        authorizer::{Operation, Resource},
    },
    observability::audit,
    request::context::{Incoming, Stop},
};

pub(crate) async fn handle<'a>(
    incoming: &Incoming,
    request: AlterUserScramCredentialsRequest<'a>,
) -> Result<AlterUserScramCredentialsResponse<'a>, Stop> {
    let may = incoming.authorize(Operation::Alter, Resource::Cluster);
    let image = incoming.broker.local_shards.image.load();
    let wanted = request.deletions.iter().map(|gone| (&gone.name, deletion(&image, gone)));
    let wanted = wanted.chain(request.upsertions.iter().map(|new| (&new.name, upsertion(new))));
    // All changes of a user are made, or none.
    let mut users = BTreeMap::<&str, Result<Vec<SecurityChange>, Refusal>>::new();
    for (user, change) in wanted {
        let known = users.entry(user).or_insert_with(|| Ok(Vec::new()));
        let Ok(changes) = known else { continue };
        match change {
            _ if !may => *known = Err(with_default_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
            Err(refusal) => *known = Err(refusal),
            Ok(change) if changes.iter().any(|other| mechanism(other) == mechanism(&change)) => {
                let why = "A user credential cannot be altered twice in the same request";
                *known = Err((ErrorCode::DUPLICATE_RESOURCE, why.to_owned()));
            }
            Ok(change) => changes.push(change),
        }
    }
    let changes = users.values().flatten().flatten().cloned().collect();
    let failed = incoming.broker.secure(changes).await.err();
    let after = incoming.broker.local_shards.image.load();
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
            Some((code, why)) => (code, Some(why.into())),
        };
        AlterUserScramCredentialsResult { user: user.to_owned().into(), error_code, error_message }
    };
    let results = users.into_iter().map(result).collect();
    Ok(AlterUserScramCredentialsResponse { results, ..Default::default() })
}

fn mechanism(change: &SecurityChange) -> Option<Mechanism> {
    match change {
        SecurityChange::SetCredential { mechanism, .. }
        | SecurityChange::RemoveCredential { mechanism, .. } => Some(*mechanism),
        _ => None,
    }
}

fn known_mechanism(user: &str, code: i8) -> Result<Mechanism, Refusal> {
    if user.is_empty() {
        return Err((ErrorCode::UNACCEPTABLE_CREDENTIAL, "Username must not be empty".to_owned()));
    }
    let unknown = || (ErrorCode::UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism".to_owned());
    Mechanism::of(code).ok_or_else(unknown)
}

fn deletion(image: &Cluster, gone: &ScramCredentialDeletion<'_>) -> Result<SecurityChange, Refusal> {
    let mechanism = known_mechanism(&gone.name, gone.mechanism)?;
    match image.credential(&gone.name, mechanism) {
        Some(_) => Ok(SecurityChange::RemoveCredential { user: gone.name.as_ref().to_owned(), mechanism }),
        None => {
            let why = "Attempt to delete a user credential that does not exist";
            Err((ErrorCode::RESOURCE_NOT_FOUND, why.to_owned()))
        }
    }
}

fn upsertion(new: &ScramCredentialUpsertion<'_>) -> Result<SecurityChange, Refusal> {
    let mechanism = known_mechanism(&new.name, new.mechanism)?;
    let iterations = u32::try_from(new.iterations).ok().and_then(NonZeroU32::new);
    let refuse = |why: &str| Err((ErrorCode::UNACCEPTABLE_CREDENTIAL, why.to_owned()));
    let iterations = match iterations {
        Some(count) if count.get() > Credential::ITERATIONS_MAX => return refuse("Too many iterations"),
        Some(count) if count.get() >= Credential::ITERATIONS_MIN => count,
        _ => return refuse("Too few iterations"),
    };
    let salt = new.salt.as_ref().to_vec();
    let credential = Credential::from_salted_password(mechanism, &new.salted_password, salt, iterations);
    Ok(SecurityChange::SetCredential { user: new.name.as_ref().to_owned(), mechanism, credential })
}
