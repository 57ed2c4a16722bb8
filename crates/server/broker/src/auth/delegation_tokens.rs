//! Code shared by the handlers of the delegation token APIs (KIP-48).

use std::sync::Arc;

use klamm_protocol::{ApiKey, ErrorCode, Str};
use klamm_security::DelegationToken;

use crate::{AccessService, auth::sasl::LoginSource, request::context::Incoming};

pub(crate) const APIS: [ApiKey; 4] = [
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::DescribeDelegationToken,
];

/// The logins that may use delegation tokens (`klamm.delegation.tokens`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DelegationTokens {
    /// All logins.
    Enabled,
    /// Not those with an identity provider's token, which a delegation token would outlast.
    #[default]
    NoBearer,
    /// None, and existing tokens don't log in.
    Disabled,
}

/// Checks that the connection's login is still good for a new credential.
pub(crate) fn check_login(incoming: &Incoming) -> Result<(), ErrorCode> {
    let (image, policy) =
        (incoming.requests.local_shards.image.load(), incoming.requests.config.logins.delegation_tokens);
    let is_allowed = match incoming.login.source() {
        _ if policy == DelegationTokens::Disabled => return Err(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED),
        _ if incoming.login.is_revoked(&image) => false,
        // The name alone may belong to a new user by now.
        LoginSource::StoredPassword(mechanism, credential) => {
            image.credential(incoming.principal.name(), mechanism) == Some(&credential)
        }
        LoginSource::Bearer => policy == DelegationTokens::Enabled,
        LoginSource::Other => true,
    };
    if is_allowed { Ok(()) } else { Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED) }
}

/// The maximum lifetime of a token, including renewals (Kafka's default of `delegation.token.max.lifetime.ms`).
pub(crate) const LIFETIME_MAX_MS: i64 = 7 * 86_400_000;
/// How long a token is valid before it must be renewed (Kafka's default of `delegation.token.expiry.time.ms`).
pub(crate) const RENEWAL_PERIOD_MS: i64 = 86_400_000;

/// The first API version whose responses include the token's requester.
const REQUESTER_SINCE_VERSION: i16 = 3;

/// Splits a principal into the type and name fields of a response. The type defaults to `User`.
pub(crate) fn split_principal(principal: &str) -> (Str<'static>, Str<'static>) {
    let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
    (kind.to_owned().into(), name.to_owned().into())
}

/// Returns the type and name of a token's requester, or empty strings if the request's version lacks these fields.
pub(crate) fn requester(incoming: &Incoming, principal: &str) -> (Str<'static>, Str<'static>) {
    if incoming.version < REQUESTER_SINCE_VERSION { Default::default() } else { split_principal(principal) }
}

impl AccessService {
    /// Returns the cluster's secret, from which the HMACs (passwords) of tokens are derived.
    pub(crate) fn token_secret(&self) -> [u8; 32] {
        self.local_shards.image.load().secret().unwrap_or_default()
    }
}

/// Finds the token with this HMAC, and checks that the client may renew or expire it.
pub(crate) fn find(incoming: &Incoming, hmac: &[u8]) -> Result<Arc<DelegationToken>, ErrorCode> {
    if !incoming.principal.may_use_delegation_tokens() {
        return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
    let (image, secret) =
        (incoming.requests.local_shards.image.load(), incoming.requests.access.token_secret());
    let token = image.tokens().find(|token| token.hmac(&secret) == hmac);
    let token = token.ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)?;
    if !token.is_owner_or_renewer(incoming.principal.as_str()) {
        return Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH);
    }
    if token.expires_ms < incoming.requests.env.clock.wall_ms() {
        return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
    }
    Ok(Arc::clone(token))
}
