//! Signs the OAUTHBEARER tokens of Amazon MSK's IAM access control.
//!
//! A token is a URL for the action `kafka-cluster:Connect`, presigned with AWS Signature Version 4, in base64. Nobody requests that URL.
//! The token is valid for 15 minutes at every cluster of its region.

use std::{
    iter,
    time::{Duration, UNIX_EPOCH},
};

use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{SignableBody, SignableRequest, SignatureLocation, SigningError, SigningSettings, sign},
    sign::v4::SigningParams,
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const LIFETIME: Duration = Duration::from_mins(15);
/// Names the client in AWS's logs.
const USER_AGENT: &str = concat!("klamm/", env!("CARGO_PKG_VERSION"));
/// All but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Signs a token for the clusters in `region`, at `now_ms` since the Unix epoch.
pub(super) fn sign_token(keys: Credentials, region: &str, now_ms: i64) -> Result<String, SigningError> {
    let mut settings = SigningSettings::default();
    settings.signature_location = SignatureLocation::QueryParams;
    settings.expires_in = Some(LIFETIME);
    let (identity, now) =
        (keys.into(), UNIX_EPOCH + Duration::from_millis(now_ms.try_into().unwrap_or_default()));
    let parameters =
        SigningParams::builder().identity(&identity).region(region).name("kafka-cluster").time(now);
    let parameters = parameters.settings(settings).build().expect("all parameters are set");
    let mut url = format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect");
    let request = SignableRequest::new("GET", url.as_str(), iter::empty(), SignableBody::Bytes(&[]))?;
    let (_, query) = sign(request, &parameters.into())?.into_parts().0.into_parts();
    for (name, value) in
        query.iter().map(|(name, value)| (*name, &**value)).chain([("User-Agent", USER_AGENT)])
    {
        url += &format!("&{name}={}", utf8_percent_encode(value, RESERVED));
    }
    Ok(BASE64_URL_SAFE_NO_PAD.encode(url))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The signatures are those of aws-msk-iam-sasl-signer-python 1.0.2.
    #[test]
    fn signs_as_the_aws_signer_does() {
        for (key_id, session, region, now_ms, date, signature) in [
            (
                "AKIDEXAMPLE",
                None,
                "eu-central-1",
                1_709_251_199_999,
                "20240229T235959Z",
                "0243699d4911814124afb1993c4e51a72c1a9ba81eb3366cdbc942e6e3f773a7",
            ),
            (
                "ASIDEXAMPLE",
                Some("a+b/c=~ d"),
                "cn-north-1",
                1_798_761_600_000,
                "20270101T000000Z",
                "fb0cb4a52a8ff25e403f134294fcd9b05adaae26a1a185933e4710300c6a528b",
            ),
        ] {
            let keys = Credentials::new(key_id, "made/up+secret", session.map(str::to_owned), None, "test");
            let token = BASE64_URL_SAFE_NO_PAD.decode(sign_token(keys, region, now_ms).unwrap()).unwrap();
            let url = String::from_utf8(token).unwrap();
            let query = url.strip_prefix(&format!("https://kafka.{region}.amazonaws.com/?")).unwrap();
            let mut expected = vec![
                "Action=kafka-cluster%3AConnect".to_owned(),
                format!("User-Agent=klamm%2F{}", env!("CARGO_PKG_VERSION")),
                "X-Amz-Algorithm=AWS4-HMAC-SHA256".to_owned(),
                format!(
                    "X-Amz-Credential={key_id}%2F{}%2F{region}%2Fkafka-cluster%2Faws4_request",
                    &date[..8]
                ),
                format!("X-Amz-Date={date}"),
                "X-Amz-Expires=900".to_owned(),
                format!("X-Amz-Signature={signature}"),
                "X-Amz-SignedHeaders=host".to_owned(),
            ];
            expected.extend(session.map(|_| "X-Amz-Security-Token=a%2Bb%2Fc%3D~%20d".to_owned()));
            let mut found = Vec::from_iter(query.split('&'));
            found.sort_unstable();
            expected.sort_unstable();
            assert_eq!(found, expected);
        }
    }
}
