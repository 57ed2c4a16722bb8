//! Creates the client of a mirror's source cluster, and words its errors for the mirror's status.

use std::time::Duration;

use klamm_client::{
    BadPem, Client, Connector, Error, ErrorCode, Identity, Login, Metadata, Options, TokenSource, Trust,
};
use klamm_env::Env;
use klamm_mirror_api::{Sasl, Source, Tls};
use klamm_security::Mechanism;

/// The `client.id` that the source sees, for its quotas and logs.
const CLIENT_ID: &str = "klamm-mirror";
/// The timeout of a request to the source.
const SOURCE_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// An invalid setting for the connection to the source.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidSource {
    #[error("the source has no address")]
    NoAddress,
    #[error("each address of the source must be HOST:PORT")]
    MalformedAddress,
    #[error("the SASL mechanism must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER")]
    UnknownMechanism,
    #[error("the login at the source has no user")]
    NoUser,
    #[error("a client certificate and its key come together")]
    IncompleteIdentity,
    #[error("TLS towards the source: {0}")]
    Tls(BadPem),
}

/// The source's address leads to a different cluster than when the mirror started.
#[derive(Debug, thiserror::Error)]
#[error(
    "the source is cluster {found}, and this mirror copies {expected}: it was created anew, or the address is another's"
)]
pub(crate) struct ClusterIdMismatch {
    found: String,
    expected: String,
}

/// Creates a client of the source that obeys its quotas, without connecting.
pub(crate) fn client(env: &Env, source: &Source) -> Result<Client, InvalidSource> {
    client_with_credentials(env, source).map(Client::with_throttling)
}

/// Returns the warning for a mirror whose fetches the source throttles.
pub(crate) fn throttle_warning(throttle_time_ms: u32) -> String {
    format!(
        "the source throttles the mirror, last by {throttle_time_ms} ms; \
         to copy faster, raise the quotas there for its user or the client id {CLIENT_ID}"
    )
}

fn client_with_credentials(env: &Env, source: &Source) -> Result<Client, InvalidSource> {
    if source.bootstrap.is_empty() {
        return Err(InvalidSource::NoAddress);
    }
    // The error does not quote an invalid address, because it may be a URL with a password.
    let is_address = |address: &String| {
        let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '@', ' ', ',']);
        address.rsplit_once(':').is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok())
    };
    if !source.bootstrap.iter().all(is_address) {
        return Err(InvalidSource::MalformedAddress);
    }
    let mut options = Options {
        bootstrap: source.bootstrap.clone(),
        client_id: CLIENT_ID.to_owned(),
        timeout: SOURCE_REQUEST_TIMEOUT,
        tls: source.tls.as_ref().map(tls_connector).transpose()?,
        login: None,
    };
    let Some(Sasl { mechanism, user, password }) = &source.sasl else {
        return Ok(Client::new(env.clone(), options));
    };
    let mechanism = match mechanism.to_ascii_uppercase().as_str() {
        "OAUTHBEARER" => {
            return Ok(Client::new(env.clone(), options).with_token(TokenSource::fixed(&password.0)));
        }
        "PLAIN" => None,
        other => Some(Mechanism::named(other).ok_or(InvalidSource::UnknownMechanism)?),
    };
    if user.is_empty() {
        return Err(InvalidSource::NoUser);
    }
    options.login = Some(Login { user: user.clone(), password: password.0.clone(), mechanism });
    Ok(Client::new(env.clone(), options))
}

fn tls_connector(tls: &Tls) -> Result<Connector, InvalidSource> {
    let identity = match (&tls.certificate, &tls.key) {
        (Some(certificate), Some(key)) => {
            Some(Identity { certificates: certificate.as_bytes(), key: key.0.as_bytes() })
        }
        (None, None) => None,
        _ => return Err(InvalidSource::IncompleteIdentity),
    };
    let trust = tls.ca.as_ref().map_or(Trust::System, |ca| Trust::Only(ca.as_bytes()));
    Connector::new(trust, identity).map_err(InvalidSource::Tls)
}

/// Formats an error of the source's client, without the advice that applies only to the command line.
pub(crate) fn describe_error(error: &Error) -> String {
    match error {
        Error::Connect { address, why, told_by: None } => {
            format!("the source can't be reached at {address}: {why}")
        }
        Error::Connect { address, why, .. } => {
            format!("the source can't be reached at {address}, which it advertises: {why}")
        }
        Error::TimedOut { last: Some(last), .. } => describe_error(last),
        Error::Refused { code: ErrorCode::ILLEGAL_SASL_STATE, .. } => {
            "the source's listener asks for no login; leave out the user, or name a listener with SASL"
                .to_owned()
        }
        Error::Closed { .. } => format!("{error}; the source may have stopped, or require TLS or SASL"),
        _ => format!("at the source: {error}"),
    }
}

/// Fails if the source's cluster id differs from the one that the mirror started with.
pub(crate) fn check_cluster_id(metadata: &Metadata, expected: &str) -> Result<(), ClusterIdMismatch> {
    match metadata.cluster_id.as_deref().unwrap_or_default() {
        id if id == expected => Ok(()),
        id => Err(ClusterIdMismatch { found: id.to_owned(), expected: expected.to_owned() }),
    }
}

/// The failure message for a topic whose id at the source has changed.
pub(crate) const TOPIC_RECREATED_MESSAGE: &str = "the source's topic was deleted and created anew";

/// Returns true if the source's topic id differs from the mirrored one. An id of zero is unknown, as Kafka before 2.8 has no topic ids.
pub(crate) fn is_topic_recreated(mirrored_id: [u8; 16], current_id: [u8; 16]) -> bool {
    mirrored_id != current_id && mirrored_id != [0; 16] && current_id != [0; 16]
}
