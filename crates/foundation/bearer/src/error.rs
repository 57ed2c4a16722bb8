//! The reasons why an OAUTHBEARER message or its token is refused.

/// Every authorization may scan a user's groups, so their number is limited.
pub(crate) const GROUPS_MAX: usize = 1000;
pub(crate) const GROUP_BYTES_MAX: usize = 512;

/// The reason why a client's first message is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadMessage {
    /// The message is not text.
    #[error("the OAUTHBEARER message is not UTF-8")]
    NotUtf8,
    /// The GS2 header is missing, or asks for channel binding.
    #[error("the OAUTHBEARER message does not begin with n,")]
    BadHeader,
    /// The message has no `auth` field.
    #[error("the OAUTHBEARER message has no token")]
    MissingToken,
    /// The `auth` field has another scheme than `Bearer`.
    #[error("the token of the OAUTHBEARER message is not a bearer token")]
    NotBearer,
}

/// The reason why a token is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    /// The issuer's current key set could not be read, so the token may be valid.
    #[error("the token issuer's keys are not loaded yet")]
    KeysNotLoaded,
    /// The key set lacks the token's key. A newer key set may have it.
    #[error(
        "the key set has no usable key for the token's kid and alg; check sasl.oauthbearer.jwks.endpoint.url"
    )]
    UnknownKey,
    /// The token itself is invalid.
    #[error(transparent)]
    Invalid(#[from] TokenDefect),
}

/// The reason why a token is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenDefect {
    /// The header can't be decoded.
    #[error("the token is not a JWT")]
    NotJwt,
    /// The header has `crit`.
    #[error("the token has critical header parameters, which are not supported")]
    CriticalHeader,
    /// No key with the token's `kid` verifies the signature.
    #[error("the token's signature is invalid")]
    InvalidSignature,
    /// The claim with this name is not a number.
    #[error("the token's {0} is not a timestamp")]
    InvalidTimestamp(&'static str),
    /// `exp` has passed.
    #[error("the token has expired")]
    Expired,
    /// `nbf` is in the future.
    #[error("the token is not valid yet")]
    NotValidYet,
    /// The token has `aud`, but no audience is configured.
    #[error(
        "the token has an audience, but none is expected; set sasl.oauthbearer.expected.audience to it, or to * for any"
    )]
    UnexpectedAudience,
    /// `aud` names no configured audience.
    #[error("the token's audience is not in sasl.oauthbearer.expected.audience")]
    WrongAudience,
    /// `iss` is not the configured issuer.
    #[error("the token's issuer is not sasl.oauthbearer.expected.issuer")]
    WrongIssuer,
    /// An ID token's `aud` does not name this client.
    #[error("the token's audience is not http.oidc.client.id")]
    WrongIdTokenAudience,
    /// An ID token's `iss` is not the provider.
    #[error("the token's issuer is not http.oidc.issuer")]
    WrongIdTokenIssuer,
    /// An ID token belongs to another login.
    #[error("the token's nonce is not that of this login")]
    WrongNonce,
    /// An ID token's `azp` is not this client.
    #[error("the token was issued to another client")]
    WrongClient,
    /// The userinfo response has another `sub` than the ID token.
    #[error("the provider's userinfo is not about the token's user")]
    WrongUserinfo,
    /// The claim with this name is missing or unusable.
    #[error("the token has no {0}")]
    MissingClaim(String),
    /// The groups claim with this name refers to another document.
    #[error("the token's {0} is a link in place of a list; have the provider send fewer groups")]
    GroupsNotInline(String),
    /// The groups claim with this name is too long.
    #[error("the token's {0} has more than {max} groups", max = GROUPS_MAX)]
    TooManyGroups(String),
    /// The groups claim with this name has an entry that is not a valid name.
    #[error("the token's {0} is not a list of names of 1 to {max} bytes", max = GROUP_BYTES_MAX)]
    InvalidGroups(String),
    /// jsonwebtoken refused the token for another reason. Only the message is stored, because the library's error type can't be compared.
    #[error("{0}")]
    LibraryMessage(String),
    /// The user is named by an address, and `email_verified` is not true.
    #[error("the provider has not verified the user's email address")]
    UnverifiedEmail,
    /// The user's name could be mistaken for that of a service.
    #[error("the user's name begins with sasl.oauthbearer.fallback.prefix")]
    ReservedName,
}
