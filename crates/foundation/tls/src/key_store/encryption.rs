//! Password-based encryption: PBES2 (RFC 8018), and the older schemes and the MAC of PKCS12 (RFC 7292). Every key derivation is charged to
//! a [`IterationBudget`].

use cbc::cipher::{
    BlockCipherDecrypt, BlockModeDecrypt as _, InnerIvInit as _, KeyInit, block_padding::Pkcs7,
};
use der::{Decode as _, ErrorKind, asn1::ObjectIdentifier};
use hmac::{
    Mac as _, SimpleHmac,
    digest::{Digest, FixedOutputReset, block_api::BlockSizeUser},
};
use pkcs8::{
    pkcs5::pbes2::{self, Kdf},
    spki::AlgorithmIdentifierOwned,
};
use pkcs12::{
    MacData, PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC as SHA1_3DES,
    PKCS_12_PBE_WITH_SHAAND128_BIT_RC2_CBC as SHA1_RC2_128,
    PKCS_12_PBEWITH_SHAAND40_BIT_RC2_CBC as SHA1_RC2_40,
    kdf::{Pkcs12KeyType, derive_key},
    pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams},
};
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};

use super::StoreError;

/// The limit on the total key derivation iterations of one file, which take a few seconds. keytool uses 10,000 for each part, and OpenSSL
/// 2,048.
pub(super) const KDF_ITERATIONS_MAX: u64 = 10_000_000;
/// The limit on scrypt's memory, in blocks of 128 bytes: 256 MiB.
const SCRYPT_BLOCKS_MAX: u64 = 1 << 21;
const DAMAGED_ERROR: StoreError = StoreError::Damaged("encrypted as PKCS#8 and PKCS12 define");

/// The number of key derivation iterations that one file has used so far.
#[derive(Default)]
pub(super) struct IterationBudget(u64);

impl IterationBudget {
    fn charge(&mut self, rounds: u64) -> Result<(), StoreError> {
        self.0 = self.0.saturating_add(rounds);
        if self.0 > KDF_ITERATIONS_MAX { Err(StoreError::TooCostly) } else { Ok(()) }
    }
}

/// Decrypts an `EncryptedPrivateKeyInfo`. Returns `None` if the password is wrong.
pub(super) fn decrypt_pkcs8(
    der: &[u8],
    password: &str,
    budget: &mut IterationBudget,
) -> Result<Option<Vec<u8>>, StoreError> {
    let info = EncryptedPrivateKeyInfo::from_der(der).map_err(|_| DAMAGED_ERROR)?;
    decrypt(&info.encryption_algorithm, info.encrypted_data.as_bytes(), password, budget)
}

/// Decrypts `data` with a password-based scheme. Returns `None` if the padding shows that the password is wrong.
pub(super) fn decrypt(
    algorithm: &AlgorithmIdentifierOwned,
    data: &[u8],
    password: &str,
    budget: &mut IterationBudget,
) -> Result<Option<Vec<u8>>, StoreError> {
    let parameters = algorithm.parameters.as_ref().ok_or(DAMAGED_ERROR);
    let key_bytes = match algorithm.oid {
        pbes2::PBES2_OID => {
            let parameters = pbes2::Parameters::try_from(der::AnyRef::from(parameters?));
            let parameters = parameters.map_err(|error| match error.kind() {
                ErrorKind::OidUnknown { oid } => unsupported_algorithm(oid),
                _ => unsupported_algorithm(algorithm.oid),
            })?;
            budget.charge(kdf_iterations(&parameters.kdf))?;
            return Ok(parameters.decrypt(password, data).ok());
        }
        SHA1_3DES => 24,
        SHA1_RC2_128 => 16,
        SHA1_RC2_40 => 5,
        other => return Err(unsupported_algorithm(other)),
    };
    let Pkcs12PbeParams { salt, iterations } = parameters?.decode_as().map_err(|_| DAMAGED_ERROR)?;
    for password in password_encodings(password) {
        let mut derive = |purpose, bytes| {
            derive_pkcs12_key::<Sha1>(&password, salt.as_bytes(), purpose, iterations, bytes, budget)
        };
        let (key, iv) = (derive(Pkcs12KeyType::EncryptionKey, key_bytes)?, derive(Pkcs12KeyType::Iv, 8)?);
        let plain = match algorithm.oid {
            SHA1_3DES => decrypt_cbc::<des::TdesEde3>(&key, &iv, data),
            _ => decrypt_cbc::<rc2::Rc2>(&key, &iv, data),
        };
        // The plaintext is always DER. Parsing it distinguishes the right password encoding from padding that is valid by chance.
        if let Some(plain) = plain.filter(|plain| der::AnyRef::from_der(plain).is_ok()) {
            return Ok(Some(plain));
        }
    }
    Ok(None)
}

/// Returns whether the MAC of a PKCS12 store is valid for this password.
pub(super) fn verify_mac(
    mac: &MacData,
    data: &[u8],
    password: &str,
    budget: &mut IterationBudget,
) -> Result<bool, StoreError> {
    let verify = match mac.mac.algorithm.oid.to_string().as_str() {
        "1.3.14.3.2.26" => verify_mac_with_digest::<Sha1>,
        "2.16.840.1.101.3.4.2.1" => verify_mac_with_digest::<Sha256>,
        "2.16.840.1.101.3.4.2.2" => verify_mac_with_digest::<Sha384>,
        "2.16.840.1.101.3.4.2.3" => verify_mac_with_digest::<Sha512>,
        "2.16.840.1.101.3.4.2.4" => verify_mac_with_digest::<Sha224>,
        _ => return Err(unsupported_algorithm(mac.mac.algorithm.oid)),
    };
    verify(mac, data, &null_terminated_utf16(password), budget)
}

/// Encodes a password as big-endian UTF-16, like Java's characters.
pub(super) fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn null_terminated_utf16(password: &str) -> Vec<u8> {
    [utf16(password), vec![0, 0]].concat()
}

/// Returns the password encodings to try. PKCS12 terminates a password with a null character, but some writers omit it for the empty
/// password.
fn password_encodings(password: &str) -> impl Iterator<Item = Vec<u8>> {
    std::iter::once(null_terminated_utf16(password)).chain(password.is_empty().then(Vec::new))
}

fn verify_mac_with_digest<D: Digest + FixedOutputReset + BlockSizeUser>(
    mac: &MacData,
    data: &[u8],
    password: &[u8],
    budget: &mut IterationBudget,
) -> Result<bool, StoreError> {
    let (salt, bytes) = (mac.mac_salt.as_bytes(), <D as Digest>::output_size());
    let key = derive_pkcs12_key::<D>(password, salt, Pkcs12KeyType::Mac, mac.iterations, bytes, budget)?;
    let hmac = SimpleHmac::<D>::new_from_slice(&key).map_err(|_| DAMAGED_ERROR)?;
    Ok(hmac.chain_update(data).verify_slice(mac.mac.digest.as_bytes()).is_ok())
}

fn derive_pkcs12_key<D: Digest + FixedOutputReset + BlockSizeUser>(
    password: &[u8],
    salt: &[u8],
    purpose: Pkcs12KeyType,
    iterations: i32,
    bytes: usize,
    budget: &mut IterationBudget,
) -> Result<Vec<u8>, StoreError> {
    budget.charge(iterations.try_into().map_err(|_| DAMAGED_ERROR)?)?;
    derive_key::<D>(password, salt, purpose, iterations, bytes).map_err(|_| DAMAGED_ERROR)
}

fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let decryptor = cbc::Decryptor::inner_iv_slice_init(C::new_from_slice(key).ok()?, iv).ok()?;
    decryptor.decrypt_padded_vec::<Pkcs7>(data).ok()
}

fn kdf_iterations(kdf: &Kdf) -> u64 {
    match kdf {
        Kdf::Pbkdf2(pbkdf2) => pbkdf2.iteration_count.into(),
        Kdf::Scrypt(scrypt) => {
            let (size, lanes) = (u64::from(scrypt.block_size), u64::from(scrypt.parallelization));
            match scrypt.cost_parameter.saturating_add(lanes).saturating_mul(size) {
                blocks if blocks > SCRYPT_BLOCKS_MAX => u64::MAX,
                blocks => blocks * lanes,
            }
        }
        _ => u64::MAX,
    }
}

fn unsupported_algorithm(algorithm: ObjectIdentifier) -> StoreError {
    StoreError::Unsupported(algorithm.to_string())
}
