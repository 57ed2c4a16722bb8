//! Creates the client of a mirror's source cluster, and words its errors for the mirror's status.

use std::time::Duration;

use klamm_api::mirror::{Sasl, Source, Tls, TokenEndpoint};
use klamm_client::{
    BadPem, Client, Connector, Error, ErrorCode, Identity, Login, Metadata, Options, TokenSource, Trust,
};
use klamm_env::Env;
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
    #[error(
        "the SASL mechanism must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, GSSAPI, OAUTHBEARER or AWS_MSK_IAM"
    )]
    UnknownMechanism,
    #[error("the login at the source has no user")]
    NoUser,
    #[error("the login at the source has no password")]
    NoPassword,
    #[error("the mechanism GSSAPI takes no password; the brokers use klamm.mirror.kerberos.keytab")]
    PasswordWithKerberos,
    #[error("a token endpoint and SASL extensions need the mechanism OAUTHBEARER")]
    RequiresOAuthBearer,
    #[error("an AWS region needs the mechanism AWS_MSK_IAM")]
    RequiresAwsIam,
    #[error(
        "the source's AWS region is unknown; name it, such as eu-west-1, with --from-aws-region or aws_region"
    )]
    NoAwsRegion,
    #[error("a SASL extension needs a name of letters other than auth, and a value of printable ASCII")]
    MalformedExtension,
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

/// Provides tokens that are renewed. The implementation enforces the operator's limits on them, and reports a refusal at each login.
pub trait TokenProvider: Send + Sync {
    /// Returns the tokens that `endpoint` issues for the client id and the secret in `sasl`.
    fn client_credentials(&self, sasl: &Sasl, endpoint: &TokenEndpoint) -> TokenSource;

    /// Returns the Kerberos identity that the operator has configured for mirrors.
    fn kerberos(&self, sasl: &Sasl) -> TokenSource;

    /// Returns tokens for Amazon MSK. They are signed with the access key in `sasl`, or without one with the broker's own credentials.
    fn aws_iam(&self, sasl: &Sasl, region: &str, tls: Option<&Tls>) -> TokenSource;
}

/// Creates a client of the source that obeys its quotas, without connecting.
pub(crate) fn client(
    env: &Env,
    tokens: &dyn TokenProvider,
    source: &Source,
) -> Result<Client, InvalidSource> {
    client_with_credentials(env, tokens, source).map(Client::with_throttling)
}

/// Returns the warning for a mirror whose fetches the source throttles.
pub(crate) fn throttle_warning(throttle_time_ms: u32) -> String {
    format!(
        "the source throttles the mirror, last by {throttle_time_ms} ms; \
         to copy faster, raise the quotas there for its user or the client id {CLIENT_ID}"
    )
}

fn client_with_credentials(
    env: &Env,
    tokens: &dyn TokenProvider,
    source: &Source,
) -> Result<Client, InvalidSource> {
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
    let Some(sasl) = &source.sasl else {
        return Ok(Client::new(env.clone(), options));
    };
    if let Some(token_source) = token_source(tokens, source, sasl)? {
        return Ok(Client::new(env.clone(), options).with_token(token_source));
    }
    let mechanism = match sasl.mechanism.to_ascii_uppercase().as_str() {
        "PLAIN" => None,
        other => Some(Mechanism::named(other).ok_or(InvalidSource::UnknownMechanism)?),
    };
    check_user_and_password(sasl)?;
    options.login = Some(Login { user: sasl.user.clone(), password: sasl.password.0.clone(), mechanism });
    Ok(Client::new(env.clone(), options))
}

/// Returns the source of the login's tokens; None if the mechanism uses no tokens.
fn token_source(
    tokens: &dyn TokenProvider,
    source: &Source,
    sasl: &Sasl,
) -> Result<Option<TokenSource>, InvalidSource> {
    let is_bearer = sasl.mechanism.eq_ignore_ascii_case("OAUTHBEARER");
    if !is_bearer && (sasl.token_endpoint.is_some() || !sasl.extensions.is_empty()) {
        return Err(InvalidSource::RequiresOAuthBearer);
    }
    if sasl.is_aws_iam() {
        if !sasl.user.is_empty() || !sasl.password.0.is_empty() {
            check_user_and_password(sasl)?;
        }
        let region = aws_region(source, sasl).ok_or(InvalidSource::NoAwsRegion)?;
        return Ok(Some(tokens.aws_iam(sasl, region, source.tls.as_ref())));
    }
    let token_source = match &sasl.token_endpoint {
        _ if sasl.aws_region.is_some() => return Err(InvalidSource::RequiresAwsIam),
        _ if sasl.is_kerberos() && sasl.password.0.is_empty() => tokens.kerberos(sasl),
        _ if sasl.is_kerberos() => return Err(InvalidSource::PasswordWithKerberos),
        _ if !is_bearer => return Ok(None),
        Some(endpoint) => {
            check_user_and_password(sasl)?;
            tokens.client_credentials(sasl, endpoint)
        }
        None if sasl.password.0.is_empty() => return Err(InvalidSource::NoPassword),
        None => TokenSource::fixed(&sasl.password.0),
    };
    token_source.with_extensions(&sasl.extensions).map(Some).ok_or(InvalidSource::MalformedExtension)
}

fn check_user_and_password(sasl: &Sasl) -> Result<(), InvalidSource> {
    match (sasl.user.is_empty(), sasl.password.0.is_empty()) {
        (true, _) => Err(InvalidSource::NoUser),
        (_, true) => Err(InvalidSource::NoPassword),
        _ => Ok(()),
    }
}

/// Returns the configured region, or else the one in an address like `b-1.shop.a1b2c3.c2.kafka.eu-west-1.amazonaws.com:9098`.
fn aws_region<'a>(source: &'a Source, sasl: &'a Sasl) -> Option<&'a str> {
    let in_address = || {
        source
            .bootstrap
            .iter()
            .find_map(|address| address.rsplit_once(".amazonaws.com")?.0.rsplit('.').next())
    };
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    sasl.aws_region
        .as_deref()
        .or_else(in_address)
        .filter(|region| region.contains('-') && region.bytes().all(is_plain))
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
