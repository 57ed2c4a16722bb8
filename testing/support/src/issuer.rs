//! Issues tokens, as an identity provider does.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _},
};

/// An issuer of tokens, with a key of its own.
pub struct Issuer {
    key: EcdsaKeyPair,
    random: SystemRandom,
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

impl Default for Issuer {
    fn default() -> Self {
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &random).expect("a key");
        let key = EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &random).expect("it is one");
        Self { key, random }
    }
}

impl Issuer {
    /// The broker's setting that names the issuer of [`Self::token`].
    pub const SETTING: &str = "sasl.oauthbearer.expected.issuer=me";

    /// Its public key, as a set of keys (JWKS).
    pub fn keys(&self) -> String {
        let point = &self.key.public_key().as_ref()[1..];
        let (x, y) = (encode(&point[..32]), encode(&point[32..]));
        format!(r#"{{"keys":[{{"kty":"EC","crv":"P-256","kid":"one","use":"sig","x":"{x}","y":"{y}"}}]}}"#)
    }

    /// A token with these claims (JSON), and the issuer of [`Self::SETTING`].
    pub fn token(&self, claims: &str) -> String {
        self.sign(&claims.replacen('{', r#"{"iss":"me","#, 1))
    }

    /// A token with exactly these claims (JSON).
    pub fn sign(&self, claims: &str) -> String {
        let output = format!("{}.{}", encode(r#"{"alg":"ES256","kid":"one","typ":"JWT"}"#), encode(claims));
        let signature = self.key.sign(&self.random, output.as_bytes()).expect("it signs");
        format!("{output}.{}", encode(signature))
    }
}
