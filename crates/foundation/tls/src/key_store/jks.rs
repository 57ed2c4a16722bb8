//! Java's JKS. Numbers are big-endian.
//!
//! ```text
//! store        magic:u32 version:u32 count:u32 entry… SHA-1(password, SALT, all before)
//! entry        1:u32 alias:text date:u64 key:bytes count:u32 certificate…  |  2:u32 alias:text date:u64 certificate
//! certificate  type:text (from version 2) der:bytes
//! ```
//!
//! A `text` has a length of 16 bits, and `bytes` one of 32. Passwords are UTF-16.

use der::Decode as _;
use pkcs12::pbe_params::EncryptedPrivateKeyInfo;
use sha1::{Digest as _, Sha1};

use super::{KeyEntry, StoreEntries, StoreError, StoredKey, encryption::utf16};

const DAMAGED_ERROR: StoreError = StoreError::Damaged("a JKS store");
const INTEGRITY_SALT: &[u8] = b"Mighty Aphrodite";
const DIGEST_BYTES: usize = 20;
/// The object identifier of Sun's proprietary key encryption, the only scheme in JKS.
const KEY_PROTECTOR_OID: &str = "1.3.6.1.4.1.42.2.17.1.1";

pub(super) fn read(bytes: &[u8], password: &str) -> Result<StoreEntries, StoreError> {
    let mut reader = JksReader(bytes);
    let entries = reader.entries().ok_or(DAMAGED_ERROR)?;
    let signed = &bytes[..bytes.len() - reader.0.len()];
    let digest = reader.take(DIGEST_BYTES).ok_or(DAMAGED_ERROR)?;
    if !password.is_empty() && sha1(&[&utf16(password), INTEGRITY_SALT, signed]) != digest {
        return Err(StoreError::StorePasswordWrong);
    }
    Ok(entries)
}

/// Decrypts a JKS private key, or returns `None` if the password is wrong. The key stream is a chain of hashes that starts from a salt.
pub(super) fn decrypt_key(der: &[u8], password: &str) -> Result<Option<Vec<u8>>, StoreError> {
    let info = EncryptedPrivateKeyInfo::from_der(der).map_err(|_| DAMAGED_ERROR)?;
    let algorithm = info.encryption_algorithm.oid.to_string();
    if algorithm != KEY_PROTECTOR_OID {
        return Err(StoreError::Unsupported(algorithm));
    }
    let (salt, rest) =
        info.encrypted_data.as_bytes().split_first_chunk::<DIGEST_BYTES>().ok_or(DAMAGED_ERROR)?;
    let (encrypted, digest) = rest.split_last_chunk::<DIGEST_BYTES>().ok_or(DAMAGED_ERROR)?;
    let password = utf16(password);
    let stream = std::iter::successors(Some(*salt), |block| Some(sha1(&[&password, block]))).skip(1);
    let key: Vec<u8> = encrypted.iter().zip(stream.flatten()).map(|(byte, mask)| byte ^ mask).collect();
    Ok((sha1(&[&password, &key]) == *digest).then_some(key))
}

fn sha1(parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    parts.iter().fold(Sha1::new(), |hash, part| hash.chain_update(part)).finalize().into()
}

/// A JKS parser. It never preallocates from a count field, so a forged count only exhausts the input.
struct JksReader<'a>(&'a [u8]);

impl<'a> JksReader<'a> {
    fn entries(&mut self) -> Option<StoreEntries> {
        let (_magic, version, count) = (self.read_uint(4)?, self.read_uint(4)?, self.read_uint(4)?);
        let has_types = matches!(version, 1 | 2).then_some(version == 2)?;
        let mut entries = StoreEntries::default();
        for _ in 0..count {
            let (tag, alias, _date) = (self.read_uint(4)?, self.length_prefixed(2)?, self.take(8)?);
            match tag {
                1 => {
                    let key = StoredKey::Jks(self.length_prefixed(4)?.to_vec());
                    let chain: Vec<_> = (0..self.read_uint(4)?)
                        .map(|_| self.certificate(has_types))
                        .collect::<Option<_>>()?;
                    let alias = String::from_utf8_lossy(alias).into_owned();
                    entries.keys.extend((!chain.is_empty()).then_some(KeyEntry { alias, key, chain }));
                }
                2 => entries.trusted.push(self.certificate(has_types)?),
                _ => return None,
            }
        }
        Some(entries)
    }

    fn certificate(&mut self, has_type: bool) -> Option<Vec<u8>> {
        if has_type {
            self.length_prefixed(2)?;
        }
        self.length_prefixed(4).map(<[u8]>::to_vec)
    }

    fn length_prefixed(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        let length = self.read_uint(length_bytes)?;
        self.take(length)
    }

    fn read_uint(&mut self, bytes: usize) -> Option<usize> {
        Some(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }
}
