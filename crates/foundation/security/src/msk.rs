//! Signs the OAUTHBEARER tokens of Amazon MSK's IAM access control.
//!
//! A token is a URL for the action `kafka-cluster:Connect`, presigned with AWS Signature Version 4, in base64. Nobody requests that URL.
//! The token is valid for 15 minutes at every cluster of its region. `object_store` can't sign it, because it presigns only for S3.

use std::fmt::Write as _;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

use crate::Mechanism;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SERVICE: &str = "kafka-cluster";
const SECONDS_PER_DAY: u32 = 86_400;

/// AWS credentials. The type has no `Debug`, because it contains secrets.
#[derive(Clone, Copy)]
pub struct AwsKeys<'a> {
    /// The access key's id.
    pub key_id: &'a str,
    /// The secret access key.
    pub secret_key: &'a str,
    /// The session token of temporary credentials.
    pub session_token: Option<&'a str>,
}

/// Signs a token for the clusters in `region`, at `now_ms` since the Unix epoch. `user_agent` names the client in AWS's logs.
pub fn sign_token(keys: AwsKeys<'_>, region: &str, now_ms: i64, user_agent: &str) -> String {
    let sha256 = Mechanism::Sha256;
    let timestamp = format_timestamp(u32::try_from(now_ms / 1000).unwrap_or_default());
    let scope_parts = [&timestamp[..8], region, SERVICE, "aws4_request"];
    let scope = scope_parts.join("/");
    let host = format!("kafka.{region}.amazonaws.com");
    let credential = percent_encode(&format!("{}/{scope}", keys.key_id));
    let session = keys.session_token.map(|token| format!("&X-Amz-Security-Token={}", percent_encode(token)));
    let session = session.unwrap_or_default();
    let query = format!(
        "Action=kafka-cluster%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}&X-Amz-Date={timestamp}&X-Amz-Expires=900"
    );
    // The signature covers the parameters in sorted order. The URL has them in the order of AWS's own signer.
    let empty_body_hash = hex(&sha256.hash(b""));
    let request =
        format!("GET\n/\n{query}{session}&X-Amz-SignedHeaders=host\nhost:{host}\n\nhost\n{empty_body_hash}");
    let string_to_sign =
        format!("{ALGORITHM}\n{timestamp}\n{scope}\n{}", hex(&sha256.hash(request.as_bytes())));
    let secret = format!("AWS4{}", keys.secret_key).into_bytes();
    let signing_key = scope_parts.iter().fold(secret, |key, part| sha256.sign(&key, part.as_bytes()));
    let signature = hex(&sha256.sign(&signing_key, string_to_sign.as_bytes()));
    let user_agent = percent_encode(user_agent);
    BASE64_URL_SAFE_NO_PAD.encode(format!(
        "https://{host}/?{query}&X-Amz-SignedHeaders=host{session}&X-Amz-Signature={signature}&User-Agent={user_agent}"
    ))
}

/// Formats seconds since the Unix epoch as `20240229T235959Z`.
fn format_timestamp(seconds: u32) -> String {
    let (mut year, mut month, mut day) = (1970_u32, 1, seconds / SECONDS_PER_DAY + 1);
    loop {
        let is_leap_year = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
        let days_in_month = match month {
            2 => 28 + u32::from(is_leap_year),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if day <= days_in_month {
            break;
        }
        day -= days_in_month;
        (year, month) = if month == 12 { (year + 1, 1) } else { (year, month + 1) };
    }
    let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{year}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z")
}

/// Encodes all but the unreserved characters of RFC 3986.
fn percent_encode(text: &str) -> String {
    text.bytes().fold(String::new(), |mut encoded, byte| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
        encoded
    })
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
