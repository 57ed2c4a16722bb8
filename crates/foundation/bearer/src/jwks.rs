//! A provider's key set (JWKS, RFC 7517), parsed as leniently as Kafka parses it. An unusable key is skipped, and the other keys still
//! work.

use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};
use jsonwebtoken::DecodingKey;
use serde_json::Value;

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// The keys that verify a provider's tokens.
#[derive(Debug, Clone)]
pub struct KeySet {
    usable: Vec<VerificationKey>,
    problems: Vec<String>,
}

#[derive(Debug, Clone)]
struct VerificationKey {
    id: Option<String>,
    /// The values of a token's `alg` that this type of key is for.
    algorithms: &'static [&'static str],
    material: DecodingKey,
}

/// The reason why a document is not a valid key set.
#[derive(Debug, thiserror::Error)]
pub enum BadKeySet {
    /// The document is not JSON.
    #[error("the key set is not JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The document is JSON, but has no `keys` array.
    #[error("the document has no array \"keys\"; use the jwks_uri of the provider's OpenID configuration")]
    NoKeys,
}

#[derive(Debug, thiserror::Error)]
enum BadKey {
    #[error("its parameter {0} is missing or malformed")]
    Parameter(&'static str),
    #[error("its type is not supported; use RSA, P-256, P-384, P-521 or Ed25519")]
    Type,
    #[error("its size is not supported; RSA needs 2048 to 8192 bits, and a secret at least 256")]
    Size,
    #[error("anyone who can fetch a shared secret can sign with it; keep the key set in a file")]
    PublishedSecret,
}

impl KeySet {
    /// Parses a published key set. Shared secrets in it are not used.
    ///
    /// # Errors
    /// If `text` is not a key set.
    pub fn read(text: &[u8]) -> Result<Self, BadKeySet> {
        Self::parse(text, false)
    }

    /// Parses a key set from a private source, which may also hold shared secrets (HMAC).
    ///
    /// # Errors
    /// If `text` is not a key set.
    pub fn read_with_secrets(text: &[u8]) -> Result<Self, BadKeySet> {
        Self::parse(text, true)
    }

    /// Returns messages for the log that explain which signing keys were skipped and why.
    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// Returns the keys that may have signed a token with this key id and algorithm. Without a key id, that is every key for the algorithm.
    pub(crate) fn candidate_keys(&self, id: Option<&str>, algorithm: &str) -> Vec<&DecodingKey> {
        let named = self.usable.iter().filter(|key| id.is_none() || key.id.as_deref() == id);
        named.filter(|key| key.algorithms.contains(&algorithm)).map(|key| &key.material).collect()
    }

    fn parse(text: &[u8], is_private: bool) -> Result<Self, BadKeySet> {
        let set: Value = serde_json::from_slice(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text))?;
        let (mut usable, mut problems) = (Vec::new(), Vec::new());
        for jwk in
            set["keys"].as_array().ok_or(BadKeySet::NoKeys)?.iter().filter(|jwk| is_for_signatures(jwk))
        {
            match parse_key(jwk, is_private) {
                Ok(key) => usable.push(key),
                Err(error) => problems.push(format!("key {} is skipped: {error}", jwk["kid"])),
            }
        }
        // A set without usable keys is not an error: it must still replace the previous set, whose keys have been withdrawn.
        if usable.is_empty() {
            problems.push("it has no usable signing key".to_owned());
        }
        Ok(Self { usable, problems })
    }
}

fn is_for_signatures(jwk: &Value) -> bool {
    let signs = |operation: &Value| matches!(operation.as_str(), Some("verify" | "sign"));
    jwk["use"].as_str().is_none_or(|usage| usage == "sig")
        && jwk["key_ops"].as_array().is_none_or(|all| all.is_empty() || all.iter().any(signs))
}

fn parse_key(jwk: &Value, is_private: bool) -> Result<VerificationKey, BadKey> {
    let key = |algorithms: &'static [&'static str], material| VerificationKey {
        id: jwk["kid"].as_str().map(str::to_owned),
        algorithms,
        material,
    };
    Ok(match (jwk["kty"].as_str().ok_or(BadKey::Parameter("kty"))?, jwk["crv"].as_str()) {
        ("RSA", _) => {
            let modulus = decode_integer_parameter(jwk, "n")?;
            if !(256..=1024).contains(&modulus.len()) {
                return Err(BadKey::Size);
            }
            let material =
                DecodingKey::from_rsa_raw_components(&modulus, &decode_integer_parameter(jwk, "e")?);
            key(&["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"], material)
        }
        ("EC", Some("P-256")) => key(&["ES256"], ec_public_key(jwk, 32)?),
        ("EC", Some("P-384")) => key(&["ES384"], ec_public_key(jwk, 48)?),
        ("EC", Some("P-521")) => key(&["ES512"], ec_public_key(jwk, 66)?),
        ("OKP", Some("Ed25519")) => {
            key(&["EdDSA"], DecodingKey::from_ed_der(&decode_bytes_parameter(jwk, "x")?))
        }
        ("oct", _) if is_private => {
            let secret = decode_bytes_parameter(jwk, "k")?;
            let material = DecodingKey::from_secret(&secret).map_err(|_| BadKey::Size)?;
            // An HMAC secret must be at least as long as the hash output (RFC 7518, 3.2).
            match secret.len() {
                0..32 => return Err(BadKey::Size),
                32..48 => key(&["HS256"], material),
                48..64 => key(&["HS256", "HS384"], material),
                _ => key(&["HS256", "HS384", "HS512"], material),
            }
        }
        ("oct", _) => return Err(BadKey::PublishedSecret),
        _ => return Err(BadKey::Type),
    })
}

/// Decodes a base64 parameter of a key leniently. Providers use both alphabets, insert line breaks, and pad with `=` or commas.
fn decode_bytes_parameter(jwk: &Value, name: &'static str) -> Result<Vec<u8>, BadKey> {
    let text = jwk[name].as_str().ok_or(BadKey::Parameter(name))?;
    let text = text.replace('+', "-").replace('/', "_").replace(char::is_whitespace, "");
    BASE64.decode(text.trim_end_matches(['=', ','])).map_err(|_| BadKey::Parameter(name))
}

/// Decodes a big-endian integer parameter and strips its leading zeros, which some providers add as a sign byte.
fn decode_integer_parameter(jwk: &Value, name: &'static str) -> Result<Vec<u8>, BadKey> {
    Ok(decode_bytes_parameter(jwk, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Builds an EC public key from `x` and `y` as an uncompressed point (SEC 1), with each coordinate padded to `width_bytes`.
fn ec_public_key(jwk: &Value, width_bytes: usize) -> Result<DecodingKey, BadKey> {
    let mut point = vec![4_u8];
    for name in ["x", "y"] {
        let coordinate = decode_integer_parameter(jwk, name)?;
        let padding = width_bytes.checked_sub(coordinate.len()).ok_or(BadKey::Parameter(name))?;
        point.resize(point.len() + padding, 0);
        point.extend(coordinate);
    }
    Ok(DecodingKey::from_ec_der(&point))
}
