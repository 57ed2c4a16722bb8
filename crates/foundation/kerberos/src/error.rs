//! The errors of a Kerberos login, and the classification of the library's status codes.

use std::{io, time::Duration};

use klamm_security::UnmappedPrincipal;

/// The reason why a Kerberos login failed, or can't be set up.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KerberosError {
    /// The system has no usable GSSAPI library.
    #[error("MIT's Kerberos library can't be loaded; install libgssapi-krb5-2 or krb5-libs ({})", loader_message(.0))]
    MissingLibrary(&'static libloading::Error),
    /// The library reported a failure.
    #[error("{kind} ({detail})")]
    Failed {
        /// The class of the status code.
        kind: FailureKind,
        /// The library's own message, which may name files and principals.
        detail: String,
    },
    /// The keytab at this path gave a client no valid ticket. The library does not report the cause of a failed renewal.
    #[error(
        "the keytab {0} gives no ticket; check that it is readable, that it has the principal's current key, and that the KDC is up"
    )]
    NoTicketFromKeytab(String),
    /// The peer's token is too large, or is not the one that the exchange expects.
    #[error("the token is not a valid Kerberos token")]
    MalformedToken,
    /// The peer wants to sign or encrypt the connection with Kerberos.
    #[error("the peer requires a SASL security layer; use TLS for encryption")]
    SecurityLayer,
    /// A name or a path can't be passed to the library.
    #[error("a Kerberos name or path has a NUL character")]
    NulInName,
    /// The ticket is valid, but the rules give its principal no short name.
    #[error(transparent)]
    Unmapped(#[from] UnmappedPrincipal),
    /// A call did not return in time.
    #[error("the Kerberos library did not respond within {0:?}; check the KDC, DNS and the keytab's disk")]
    TimedOut(Duration),
    /// The call's thread could not be started, or stopped without a result.
    #[error("the Kerberos call could not run: {0}")]
    Worker(io::Error),
}

fn loader_message(error: &libloading::Error) -> String {
    std::error::Error::source(error).unwrap_or(error).to_string()
}

impl KerberosError {
    /// Whether the same client may succeed on a new connection. Two honest logins can look like a replay, so Kafka retries those too.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::TimedOut(_) | Self::Worker(_) | Self::Failed { kind: FailureKind::Replay, .. })
    }
}

/// A class of the library's status codes. Its message names no file or principal, so a client may see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "each message documents its variant")]
pub enum FailureKind {
    #[error("the Kerberos ticket has expired; get a new one with kinit")]
    ExpiredTicket,
    #[error("the clocks of the client, the broker and the KDC differ by more than clockskew in krb5.conf")]
    ClockSkew,
    #[error(
        "the Kerberos ticket is for another service; check the client's service name and the broker's host name"
    )]
    WrongService,
    #[error(
        "the keytab lacks the key that the KDC used; after a key rotation, update the keytab or get a new ticket"
    )]
    KeyMismatch,
    #[error("the Kerberos token is a replay of an earlier login")]
    Replay,
    #[error("the KDC can't be reached")]
    KdcUnreachable,
    #[error(
        "the KDC does not know the principal; check the user, the service name and the broker's host name"
    )]
    UnknownPrincipal,
    #[error("the keytab or ticket cache is unreadable, or has no entry for the principal")]
    NoCredentials,
    #[error("Kerberos authentication failed")]
    Other,
}

/// The first code of MIT's error table. The error numbers of RFC 4120, section 7.5.9, are offsets from it.
const KRB5_ERROR_BASE: u32 = (-1_765_328_384_i32).cast_unsigned();
const C_PRINCIPAL_UNKNOWN: u32 = 6;
const S_PRINCIPAL_UNKNOWN: u32 = 7;
const PREAUTH_FAILED: u32 = 24;
const BAD_INTEGRITY: u32 = 31;
const TKT_EXPIRED: u32 = 32;
const TKT_NYV: u32 = 33;
const REPEAT: u32 = 34;
const NOT_US: u32 = 35;
const SKEW: u32 = 37;
const BADKEYVER: u32 = 44;
const NOKEY: u32 = 45;
const CC_NOTFOUND: u32 = 141;
const WRONG_PRINC: u32 = 144;
const REALM_UNKNOWN: u32 = 154;
const KDC_UNREACH: u32 = 156;
const KT_NOTFOUND: u32 = 181;
const FCC_NOFILE: u32 = 195;
const REALM_CANT_RESOLVE: u32 = 220;

/// The routine errors of RFC 2744, section 3.9.1.
const GSS_S_NO_CRED: u32 = 7;
const GSS_S_CREDENTIALS_EXPIRED: u32 = 11;

impl FailureKind {
    pub(crate) fn of(major: u32, minor: u32) -> Self {
        match (minor.wrapping_sub(KRB5_ERROR_BASE), (major >> 16) & 0xff) {
            (TKT_EXPIRED, _) | (_, GSS_S_CREDENTIALS_EXPIRED) => Self::ExpiredTicket,
            (SKEW | TKT_NYV, _) => Self::ClockSkew,
            (NOT_US | WRONG_PRINC, _) => Self::WrongService,
            (BADKEYVER | NOKEY | BAD_INTEGRITY | PREAUTH_FAILED, _) => Self::KeyMismatch,
            (REPEAT, _) => Self::Replay,
            (KDC_UNREACH | REALM_UNKNOWN | REALM_CANT_RESOLVE, _) => Self::KdcUnreachable,
            (C_PRINCIPAL_UNKNOWN | S_PRINCIPAL_UNKNOWN, _) => Self::UnknownPrincipal,
            (CC_NOTFOUND | KT_NOTFOUND | FCC_NOFILE, _) | (_, GSS_S_NO_CRED) => Self::NoCredentials,
            _ => Self::Other,
        }
    }
}
