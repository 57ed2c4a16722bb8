//! The cryptography of TLS: ring, and RustCrypto for the ECDSA variants that ring lacks (P-521, and SHA-512 on any curve).

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::{Signer as _, hazmat::PrehashVerifier as _};
use rustls::{
    SignatureAlgorithm, SignatureScheme,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring},
    pki_types::{
        AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
        SubjectPublicKeyInfoDer, alg_id,
    },
    sign::{Signer, SigningKey, public_key_to_spki},
};
use sha2::{Digest as _, Sha256, Sha384, Sha512};

type SignatureAlgorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// The signature algorithms that are added to ring's, by scheme. TLS 1.3 uses only the first algorithm of a scheme. In TLS 1.2 a scheme
/// fixes the hash, but not the curve.
const EXTRA_ALGORITHMS: [(SignatureScheme, SignatureAlgorithms); 3] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, &[&EcdsaVerifier(Curve::P521, Hash::Sha256)]),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &[&EcdsaVerifier(Curve::P521, Hash::Sha384)]),
    (
        SignatureScheme::ECDSA_NISTP521_SHA512,
        &[
            &EcdsaVerifier(Curve::P521, Hash::Sha512),
            &EcdsaVerifier(Curve::P384, Hash::Sha512),
            &EcdsaVerifier(Curve::P256, Hash::Sha512),
        ],
    ),
];

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    #[expect(
        deprecated,
        reason = "ring knows no post-quantum algorithms; the other provider is C that takes minutes to build"
    )]
    let mut provider = ring::default_provider();
    let ring_algorithms = provider.signature_verification_algorithms;
    let (mut all, mut mapping) = (ring_algorithms.all.to_vec(), ring_algorithms.mapping.to_vec());
    for (scheme, added) in EXTRA_ALGORITHMS {
        all.extend_from_slice(added);
        match mapping.iter_mut().find(|entry| entry.0 == scheme) {
            Some(entry) => entry.1 = [entry.1, added].concat().leak(),
            None => mapping.push((scheme, added)),
        }
    }
    provider.signature_verification_algorithms =
        WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() };
    Arc::new(provider)
});

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::clone(&PROVIDER)
}

pub(crate) fn verification_algorithms() -> WebPkiSupportedAlgorithms {
    PROVIDER.signature_verification_algorithms
}

/// Loads a private key for signing. Returns `None` if the key is malformed or of an unsupported type.
pub(crate) fn signing_key(der: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    if let Ok(key) = PROVIDER.key_provider.load_private_key(der.clone_key()) {
        return Some(key);
    }
    let key = p521::SecretKey::from_der(der.secret_der()).ok()?;
    Some(Arc::new(P521Key(key.into())))
}

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug)]
struct EcdsaVerifier(Curve, Hash);

impl SignatureVerificationAlgorithm for EcdsaVerifier {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let digest = match self.1 {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha384 => Sha384::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        };
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    let signature = $curve::ecdsa::Signature::from_der(signature)?;
                    key.verify_prehash(&digest, &signature)
                })
            };
        }
        let verified = match self.0 {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[derive(Debug, Clone)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: p521::ecdsa::DerSignature =
            self.0.try_sign(message).map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
