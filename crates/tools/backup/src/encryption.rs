//! Encrypts the files of an archive (`docs/adr/0054`). This is a persisted format.
//!
//! ```text
//! a random salt of 32 bytes, the contents under ChaCha20-Poly1305, its tag of 16 bytes
//! ```
//!
//! Invariant: each file has a key of its own, which HKDF-SHA256 derives from the user's key, the salt and the file's name. So the
//! nonce is constant, and a file can't be read under another name.

use std::{fmt, str::FromStr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
    hmac,
};

const KEY_BYTES: usize = 32;
pub(crate) const SALT_BYTES: usize = 32;
/// The number of bytes that encryption adds to a file: the salt and the tag.
pub(crate) const OVERHEAD_BYTES: u64 = (SALT_BYTES + MAX_TAG_LEN) as u64;

/// The secret key that encrypts an archive. It is parsed from 32 bytes in hexadecimal or Base64.
pub struct EncryptionKey {
    secret: [u8; KEY_BYTES],
    /// The HMAC key that blinds the hashes in the names of parts, and produces the fingerprint.
    hmac_key: hmac::Key,
}

/// The error for text that is not a valid encryption key. The message does not include the text, which may be secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a key of 32 random bytes, in hexadecimal or Base64; `openssl rand -hex 32` makes one")]
pub struct InvalidEncryptionKey;

impl FromStr for EncryptionKey {
    type Err = InvalidEncryptionKey;

    fn from_str(text: &str) -> Result<Self, InvalidEncryptionKey> {
        let text = text.trim();
        let bytes = hex::decode(text).ok().filter(|bytes| bytes.len() == KEY_BYTES);
        let bytes = bytes.or_else(|| STANDARD.decode(text).ok()).ok_or(InvalidEncryptionKey)?;
        let secret = <[u8; KEY_BYTES]>::try_from(bytes).map_err(|_| InvalidEncryptionKey)?;
        let pseudorandom = Salt::new(HKDF_SHA256, &[]).extract(&secret);
        let hmac_key = pseudorandom
            .expand(&[b"klamm-backup names"], hmac::HMAC_SHA256)
            .expect("one block is short enough");
        Ok(Self { secret, hmac_key: hmac_key.into() })
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptionKey").finish_non_exhaustive()
    }
}

impl EncryptionKey {
    fn digest(&self, bytes: &[u8]) -> [u8; 8] {
        *hmac::sign(&self.hmac_key, bytes).as_ref().first_chunk().expect("a digest has 32 bytes")
    }

    /// Returns a value that identifies the key, so that a wrong key is not mistaken for a damaged file.
    pub(crate) fn fingerprint(&self) -> [u8; 8] {
        self.digest(b"fingerprint")
    }

    /// Replaces a hash with its HMAC, so that nobody without the key can test a guess about the hashed contents.
    pub(crate) fn blind(&self, hash: u64) -> u64 {
        u64::from_be_bytes(self.digest(&hash.to_be_bytes()))
    }

    fn derive_file_key(&self, salt: &[u8], name: &str) -> (LessSafeKey, Nonce) {
        let pseudorandom = Salt::new(HKDF_SHA256, salt).extract(&self.secret);
        let info = [b"klamm-backup file ", name.as_bytes()];
        let key = pseudorandom.expand(&info, &CHACHA20_POLY1305).expect("one block is short enough");
        (LessSafeKey::new(UnboundKey::from(key)), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }

    /// Encrypts `contents` for the file `name`, and returns the file's bytes. `salt` must be random.
    pub(crate) fn encrypt(&self, name: &str, salt: [u8; SALT_BYTES], contents: Vec<Bytes>) -> Vec<Bytes> {
        let ((key, nonce), mut body) = (self.derive_file_key(&salt, name), contents.concat());
        let tag =
            key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut body).expect("a file is below 256 GiB");
        vec![Bytes::copy_from_slice(&salt), body.into(), Bytes::copy_from_slice(tag.as_ref())]
    }

    /// Decrypts a file. Returns None if it was modified, or was encrypted with another key or under another name.
    pub(crate) fn decrypt(&self, name: &str, file: Bytes) -> Option<Bytes> {
        let mut file = Vec::from(file);
        let (salt, body) = file.split_at_mut_checked(SALT_BYTES)?;
        let (key, nonce) = self.derive_file_key(salt, name);
        let length = key.open_in_place(nonce, Aad::empty(), body).ok()?.len();
        Some(Bytes::from(file).slice(SALT_BYTES..SALT_BYTES + length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

    #[test]
    fn a_key_is_hexadecimal_or_base64() {
        let fingerprint = |text: &str| text.parse().map(|key: EncryptionKey| key.fingerprint());
        for same in
            [&format!(" {}\r\n", HEX.to_uppercase()), "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n"]
        {
            assert_eq!(fingerprint(same).unwrap(), fingerprint(HEX).unwrap());
        }
        for bad in ["", "a password", &HEX[2..], &HEX.repeat(2), &HEX.replace('f', "g")] {
            assert_eq!(fingerprint(bad), Err(InvalidEncryptionKey), "{bad}");
        }
    }

    /// The expected bytes were computed with Python's `cryptography` package.
    #[test]
    fn the_format_is_stable_and_every_change_is_detected() {
        let key: EncryptionKey = HEX.parse().unwrap();
        let file =
            Bytes::from(key.encrypt("name", [7; SALT_BYTES], vec!["rec".into(), "ords".into()]).concat());
        assert_eq!(
            STANDARD.encode(&file),
            "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcbGCEOMGXi6/Ks3QSWKgo+imuDXPEXyg=="
        );
        assert_eq!(
            (STANDARD.encode(key.fingerprint()), key.blind(1)),
            ("E90EACdq3VM=".to_owned(), 9_094_426_747_795_028_403)
        );
        assert_eq!(key.decrypt("name", file.clone()), Some("records".into()));
        assert_eq!(key.decrypt("other", file.clone()), None);
        for at in 0..file.len() {
            let mut changed = file.to_vec();
            changed[at] ^= 1;
            assert_eq!(key.decrypt("name", changed.into()), None, "byte {at}");
            assert_eq!(key.decrypt("name", file.slice(..at)), None, "cut at {at}");
        }
    }
}
