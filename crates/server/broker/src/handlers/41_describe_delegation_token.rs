//! DescribeDelegationToken v1-3 (KIP-48): lists the tokens that the client owns or may renew, and those that it is authorized to describe.

use klamm_protocol::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, ErrorCode,
    describe_delegation_token::{DescribedDelegationToken, DescribedDelegationTokenRenewer},
};
use klamm_security::DelegationToken;

use crate::{
    AccessService,
    auth::{
        authorizer::{Operation, Resource},
        delegation_tokens::{requester, split_principal},
    },
    request::context::{NoResponse, Routed},
};

pub(crate) async fn handle<'a>(
    incoming: &Routed<'_, AccessService>,
    request: DescribeDelegationTokenRequest<'a>,
) -> Result<DescribeDelegationTokenResponse<'a>, NoResponse> {
    if !incoming.principal.may_use_delegation_tokens() {
        let error_code = ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED;
        return Ok(DescribeDelegationTokenResponse { error_code, ..Default::default() });
    }
    let owners = request.owners.map(|owners| {
        owners
            .iter()
            .map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name))
            .collect::<Vec<_>>()
    });
    let (image, secret) = (incoming.service.local_shards.image.load(), incoming.service.token_secret());
    let may_describe = |token: &DelegationToken| {
        token.is_owner_or_renewer(incoming.principal.as_str())
            || incoming.may(Operation::Describe, Resource::Token(&token.id))
            || incoming.may(Operation::DescribeTokens, Resource::User(&token.owner))
    };
    let is_requested =
        |token: &DelegationToken| owners.as_ref().is_none_or(|owners| owners.contains(&token.owner));
    let tokens = image.tokens().filter(|token| is_requested(token) && may_describe(token));
    let tokens = tokens.map(|token| {
        let (principal_type, principal_name) = split_principal(&token.owner);
        let (token_requester_principal_type, token_requester_principal_name) =
            requester(incoming, &token.requester);
        let renewer = |renewer: &String| {
            let (principal_type, principal_name) = split_principal(renewer);
            DescribedDelegationTokenRenewer { principal_type, principal_name }
        };
        DescribedDelegationToken {
            principal_type,
            principal_name,
            token_requester_principal_type,
            token_requester_principal_name,
            issue_timestamp: token.issued_ms,
            expiry_timestamp: token.expires_ms,
            max_timestamp: token.max_expires_ms,
            token_id: token.id.clone().into(),
            hmac: token.hmac(&secret).into(),
            renewers: token.renewers.iter().map(renewer).collect(),
        }
    });
    Ok(DescribeDelegationTokenResponse { tokens: tokens.collect(), ..Default::default() })
}
