//! CreateDelegationToken v1-3 (KIP-48, KIP-373).

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use klamm_cluster::SecurityChange;
use klamm_protocol::{CreateDelegationTokenRequest, CreateDelegationTokenResponse, ErrorCode};
use klamm_security::DelegationToken;

use crate::{
    AccessService,
    auth::{
        authorizer::{Operation, Resource},
        delegation_tokens::{self, LIFETIME_MAX_MS, RENEWAL_PERIOD_MS, split_principal},
    },
    observability::audit,
    request::context::{NoResponse, Routed},
};

/// The maximum number of tokens for one requester. Tokens and their renewers are limited because every broker holds them in memory.
const TOKENS_PER_REQUESTER_MAX: usize = 1000;
const RENEWERS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 1000;

fn exceeds_limits(incoming: &Routed<'_, AccessService>, request: &CreateDelegationTokenRequest<'_>) -> bool {
    let image = incoming.service.local_shards.image.load();
    let token_count = image.tokens().filter(|token| token.requester == incoming.principal.as_str()).count();
    token_count >= TOKENS_PER_REQUESTER_MAX
        || request.renewers.len() > RENEWERS_MAX
        || request.renewers.iter().any(|renewer| renewer.principal_name.len() > NAME_BYTES_MAX)
}

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: CreateDelegationTokenRequest<'a>,
) -> Result<CreateDelegationTokenResponse<'a>, NoResponse> {
    let (service, requester) = (&incoming.service, incoming.principal.as_str().to_owned());
    let (kind, name) = (request.owner_principal_type.as_deref(), request.owner_principal_name.as_deref());
    let owner = match (kind.filter(|kind| !kind.is_empty()), name.filter(|name| !name.is_empty())) {
        (Some(kind), Some(name)) => format!("{kind}:{name}"),
        _ => requester.clone(),
    };
    let is_authorized =
        || owner == requester || incoming.authorize(Operation::CreateTokens, Resource::User(&owner));
    let renewers_are_users = || request.renewers.iter().all(|renewer| renewer.principal_type == "User");
    let refused = match () {
        () if !incoming.principal.may_use_delegation_tokens() => {
            Some(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)
        }
        // A delegation token carries no groups, so it would bypass the Deny ACLs of the principal's groups.
        () if !incoming.principal.groups().is_empty() => {
            Some(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)
        }
        () if !is_authorized() => Some(ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED),
        () if !renewers_are_users() || !owner.starts_with("User:") => Some(ErrorCode::INVALID_PRINCIPAL_TYPE),
        () if exceeds_limits(incoming, &request) => Some(ErrorCode::INVALID_REQUEST),
        () => None,
    };
    let issued_ms = service.env.clock.wall_ms();
    let lifetime_ms = if request.max_lifetime_ms < 0 {
        LIFETIME_MAX_MS
    } else {
        request.max_lifetime_ms.min(LIFETIME_MAX_MS)
    };
    let renewers = request
        .renewers
        .iter()
        .map(|renewer| format!("{}:{}", renewer.principal_type, renewer.principal_name));
    let mut token = DelegationToken {
        id: BASE64_URL_SAFE_NO_PAD.encode(service.env.entropy.bytes16()),
        owner,
        requester,
        renewers: renewers.collect(),
        issued_ms,
        expires_ms: issued_ms + lifetime_ms.min(RENEWAL_PERIOD_MS),
        max_expires_ms: issued_ms + lifetime_ms,
    };
    let refused = match refused {
        Some(code) => Some(code),
        None => {
            let image = service.local_shards.image.load();
            let expired = image.tokens().filter(|token| token.expires_ms < issued_ms);
            let mut changes: Vec<_> =
                expired.map(|token| SecurityChange::RemoveToken(token.id.clone())).collect();
            changes.push(SecurityChange::SetToken(token.clone()));
            service.alter_security(changes).await.err()
        }
    };
    let mut hmac = Vec::new();
    match refused {
        None => {
            audit::delegation_token_changed(incoming, "made", &token);
            hmac = token.hmac(&service.token_secret());
        }
        Some(_) => {
            (token.id, token.issued_ms, token.expires_ms, token.max_expires_ms) = (String::new(), -1, -1, -1);
        }
    }
    let (principal_type, principal_name) = split_principal(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) =
        delegation_tokens::requester(incoming, &token.requester);
    Ok(CreateDelegationTokenResponse {
        error_code: refused.unwrap_or(ErrorCode::NONE),
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp_ms: token.issued_ms,
        expiry_timestamp_ms: token.expires_ms,
        max_timestamp_ms: token.max_expires_ms,
        token_id: token.id.into(),
        hmac: hmac.into(),
        ..Default::default()
    })
}
