//! The client of a mirror's source, and its errors in a mirror's words.

use std::time::Duration;

use klamm_client::{
    BadPem, Client, Connector, Error, ErrorCode, Identity, Login, Metadata, Options, TokenSource, Trust,
};
use klamm_env::Env;
use klamm_mirror_api::{Sasl, Source, Tls};
use klamm_security::Mechanism;

/// The `client.id` at the source, for its quotas and logs.
const CLIENT_ID: &str = "klamm-mirror";
/// After this time a call gives up.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A wrong setting of the source.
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
pub(crate) struct WrongCluster {
    found: String,
    expected: String,
}

/// Creates a client of the source, without connecting.
pub(crate) fn client(env: &Env, source: &Source) -> Result<Client, InvalidSource> {
    if source.bootstrap.is_empty() {
        return Err(InvalidSource::NoAddress);
    }
    // A wrong one is not quoted: it may be a URL with a password.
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
        timeout: TIMEOUT,
        tls: source.tls.as_ref().map(connector).transpose()?,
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

fn connector(tls: &Tls) -> Result<Connector, InvalidSource> {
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

/// An error of the source's client, without the advice for the command line.
pub(crate) fn describe(error: &Error) -> String {
    match error {
        Error::Connect { address, why, told_by: None } => {
            format!("the source can't be reached at {address}: {why}")
        }
        Error::Connect { address, why, .. } => {
            format!("the source can't be reached at {address}, which it advertises: {why}")
        }
        Error::TimedOut { last: Some(last), .. } => describe(last),
        Error::Refused { code: ErrorCode::ILLEGAL_SASL_STATE, .. } => {
            "the source's listener asks for no login; leave out the user, or name a listener with SASL"
                .to_owned()
        }
        Error::Closed { .. } => format!("{error}; the source may have stopped, or require TLS or SASL"),
        _ => format!("at the source: {error}"),
    }
}

/// Refuses another cluster than the one that a mirror began with.
pub(crate) fn check_cluster(known: &Metadata, expected: &str) -> Result<(), WrongCluster> {
    match known.cluster_id.as_deref().unwrap_or_default() {
        id if id == expected => Ok(()),
        id => Err(WrongCluster { found: id.to_owned(), expected: expected.to_owned() }),
    }
}

/// Why a topic fails whose id at the source has changed.
pub(crate) const RECREATED: &str = "the source's topic was deleted and created anew";

/// Whether a topic is another one than was mirrored. Kafka has no ids before 2.8.
pub(crate) fn is_recreated(mirrored: [u8; 16], now: [u8; 16]) -> bool {
    mirrored != now && mirrored != [0; 16] && now != [0; 16]
}
