//! DescribeUserScramCredentials v0 (KIP-554): lists the users that have SCRAM credentials, with their mechanisms.

use std::collections::{BTreeMap, BTreeSet};

use klamm_protocol::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ErrorCode,
    describe_user_scram_credentials::{CredentialInfo, DescribeUserScramCredentialsResult, UserName},
};

use crate::{
    AccessService,
    auth::authorizer::{Operation, Resource},
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: DescribeUserScramCredentialsRequest<'a>,
) -> Result<DescribeUserScramCredentialsResponse<'a>, NoResponse> {
    if !incoming.authorize(Operation::Describe, Resource::Cluster) {
        let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        let refused = |user: UserName<'a>| DescribeUserScramCredentialsResult {
            user: user.name,
            error_code,
            error_message: Some(error_code.text().into()),
            ..Default::default()
        };
        return Ok(DescribeUserScramCredentialsResponse {
            error_code,
            error_message: Some(error_code.text().into()),
            results: request.users.into_iter().flatten().map(refused).collect(),
            ..Default::default()
        });
    }
    let image = incoming.service.local_shards.image.load();
    let mut credentials = BTreeMap::<String, Vec<CredentialInfo>>::new();
    for (user, mechanism, credential) in image.credentials() {
        let iterations = credential.iterations.get() as i32;
        credentials
            .entry(user.to_string())
            .or_default()
            .push(CredentialInfo { mechanism: mechanism.code(), iterations });
    }
    let requested: Vec<String> = match request.users.filter(|users| !users.is_empty()) {
        None => credentials.keys().cloned().collect(),
        Some(users) => users.into_iter().map(|user| user.name.into()).collect(),
    };
    let (mut seen, mut duplicates) = (BTreeSet::new(), BTreeSet::new());
    duplicates.extend(requested.iter().filter(|user| !seen.insert(user.as_str())).cloned());
    let names: Vec<String> = seen.into_iter().map(str::to_owned).collect();
    let result = |user: String| {
        let refuse = |error_code, message: String| DescribeUserScramCredentialsResult {
            error_code,
            error_message: Some(message.into()),
            ..Default::default()
        };
        let result = match credentials.remove(&user) {
            _ if duplicates.contains(&user) => refuse(
                ErrorCode::DUPLICATE_RESOURCE,
                format!(
                    "Cannot describe SCRAM credentials for the same user twice in a single request: {user}"
                ),
            ),
            None => refuse(
                ErrorCode::RESOURCE_NOT_FOUND,
                format!("Attempt to describe a user credential that does not exist: {user}"),
            ),
            Some(credential_infos) => {
                DescribeUserScramCredentialsResult { credential_infos, ..Default::default() }
            }
        };
        DescribeUserScramCredentialsResult { user: user.into(), ..result }
    };
    let results = names.into_iter().map(result).collect();
    Ok(DescribeUserScramCredentialsResponse { results, ..Default::default() })
}
