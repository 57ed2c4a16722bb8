//! A crypto provider for jsonwebtoken that verifies signatures with ring, the library that TLS also uses.

use jsonwebtoken::{
    Algorithm, DecodingKeyKind,
    crypto::{CryptoProvider, JwtVerifier, KeyUtils},
    errors::ErrorKind,
};
use ring::hmac;
use ring::signature::{
    self as algorithms, EcdsaVerificationAlgorithm, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
    VerificationAlgorithm,
};
use signature::{Error, Verifier};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| {
        // A public key must never serve as an HMAC secret.
        if !key.family().algorithms().contains(algorithm) {
            return Err(ErrorKind::InvalidAlgorithm.into());
        }
        Ok(Box::new(Key { algorithm: *algorithm, key: key.kind().clone() }))
    },
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs this module's provider as jsonwebtoken's default, unless there is one already. Call it before verifying a token.
pub(super) fn install_crypto_provider() {
    // A program that embeds the broker keeps the provider that its own features chose.
    if CryptoProvider::try_get_default().is_none() {
        let _ = PROVIDER.install_default();
    }
}

struct Key {
    algorithm: Algorithm,
    key: DecodingKeyKind,
}

fn rsa_parameters(algorithm: Algorithm) -> Option<&'static RsaParameters> {
    match algorithm {
        Algorithm::RS256 => Some(&algorithms::RSA_PKCS1_2048_8192_SHA256),
        Algorithm::RS384 => Some(&algorithms::RSA_PKCS1_2048_8192_SHA384),
        Algorithm::RS512 => Some(&algorithms::RSA_PKCS1_2048_8192_SHA512),
        Algorithm::PS256 => Some(&algorithms::RSA_PSS_2048_8192_SHA256),
        Algorithm::PS384 => Some(&algorithms::RSA_PSS_2048_8192_SHA384),
        Algorithm::PS512 => Some(&algorithms::RSA_PSS_2048_8192_SHA512),
        _ => None,
    }
}

fn curve_algorithm(algorithm: Algorithm) -> Option<&'static dyn VerificationAlgorithm> {
    const P256: &EcdsaVerificationAlgorithm = &algorithms::ECDSA_P256_SHA256_FIXED;
    const P384: &EcdsaVerificationAlgorithm = &algorithms::ECDSA_P384_SHA384_FIXED;
    match algorithm {
        Algorithm::ES256 => Some(P256),
        Algorithm::ES384 => Some(P384),
        Algorithm::EdDSA => Some(&algorithms::ED25519),
        _ => None,
    }
}

fn hmac_algorithm(algorithm: Algorithm) -> Option<hmac::Algorithm> {
    match algorithm {
        Algorithm::HS256 => Some(hmac::HMAC_SHA256),
        Algorithm::HS384 => Some(hmac::HMAC_SHA384),
        Algorithm::HS512 => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

impl Verifier<Vec<u8>> for Key {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), Error> {
        let checked = match &self.key {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let algorithm = rsa_parameters(self.algorithm).ok_or_else(Error::new)?;
                RsaPublicKeyComponents { n, e }.verify(algorithm, message, signature)
            }
            DecodingKeyKind::SecretOrDer(bytes) => match hmac_algorithm(self.algorithm) {
                Some(algorithm) => hmac::verify(&hmac::Key::new(algorithm, bytes), message, signature),
                None => {
                    let algorithm = curve_algorithm(self.algorithm).ok_or_else(Error::new)?;
                    UnparsedPublicKey::new(algorithm, bytes).verify(message, signature)
                }
            },
        };
        checked.map_err(|_| Error::new())
    }
}

impl JwtVerifier for Key {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
