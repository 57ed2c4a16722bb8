//! What the requests about delegation tokens share (KIP-48).

use std::sync::Arc;

use klamm_protocol::{ErrorCode, Str};
use klamm_security::DelegationToken;

use crate::{Broker, request::context::Incoming};

/// How long a token may be renewed (Kafka's default of `delegation.token.max.lifetime.ms`).
pub(crate) const LIFETIME_MAX_MS: i64 = 7 * 86_400_000;
/// How long it holds until it has to be renewed (Kafka's default of `delegation.token.expiry.time.ms`).
pub(crate) const EXPIRY_MS: i64 = 86_400_000;

/// The first version that tells who made a token.
const REQUESTER_SINCE: i16 = 3;

/// The kind and the name of a principal, as they are told.
pub(crate) fn split_principal(principal: &str) -> (Str<'static>, Str<'static>) {
    let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
    (kind.to_owned().into(), name.to_owned().into())
}

/// [`split_principal`] of who made a token, for versions that tell it.
pub(crate) fn requester(incoming: &Incoming, principal: &str) -> (Str<'static>, Str<'static>) {
    if incoming.version < REQUESTER_SINCE { Default::default() } else { split_principal(principal) }
}

impl Broker {
    /// The cluster's secret, from which passwords of tokens are made.
    pub(crate) fn token_secret(&self) -> [u8; 32] {
        self.local_shards.image.load().secret().unwrap_or_default()
    }
}

/// The token with this HMAC, if the client may renew it or end it.
pub(crate) fn find(incoming: &Incoming, hmac: &[u8]) -> Result<Arc<DelegationToken>, ErrorCode> {
    if !incoming.principal.may_have_tokens() {
        return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    }
    let (image, secret) = (incoming.broker.local_shards.image.load(), incoming.broker.token_secret());
    let token = image.tokens().find(|token| token.hmac(&secret) == hmac);
    let token = token.ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)?;
    if !token.is_owner_or_renewer(incoming.principal.as_str()) {
        return Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH);
    }
    if token.expires_ms < incoming.broker.env.clock.wall_ms() {
        return Err(ErrorCode::DELEGATION_TOKEN_EXPIRED);
    }
    Ok(Arc::clone(token))
}
