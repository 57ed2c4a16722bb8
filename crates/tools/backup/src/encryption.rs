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
/// Encryption makes a file so much larger.
pub(crate) const OVERHEAD_BYTES: u64 = (SALT_BYTES + MAX_TAG_LEN) as u64;

/// The secret that encrypts an archive. Its text is 32 bytes in hexadecimal or in Base64.
pub struct EncryptionKey {
    secret: [u8; KEY_BYTES],
    /// Blinds the hashes in the names of parts.
    names: hmac::Key,
}

/// A text is no key. The message does not repeat the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a key of 32 random bytes, in hexadecimal or Base64; `openssl rand -hex 32` makes one")]
pub struct BadKey;

impl FromStr for EncryptionKey {
    type Err = BadKey;

    fn from_str(text: &str) -> Result<Self, BadKey> {
        let text = text.trim();
        let digits: Option<Vec<u32>> = text.chars().map(|digit| digit.to_digit(16)).collect();
        let bytes = match digits.filter(|digits| digits.len() == 2 * KEY_BYTES) {
            Some(digits) => digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect(),
            None => STANDARD.decode(text).map_err(|_| BadKey)?,
        };
        let secret = <[u8; KEY_BYTES]>::try_from(bytes).map_err(|_| BadKey)?;
        let pseudorandom = Salt::new(HKDF_SHA256, &[]).extract(&secret);
        let names = pseudorandom
            .expand(&[b"klamm-backup names"], hmac::HMAC_SHA256)
            .expect("one block is short enough");
        Ok(Self { secret, names: names.into() })
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptionKey").finish_non_exhaustive()
    }
}

impl EncryptionKey {
    fn digest(&self, bytes: &[u8]) -> [u8; 8] {
        *hmac::sign(&self.names, bytes).as_ref().first_chunk().expect("a digest has 32 bytes")
    }

    /// Tells keys apart, so that a wrong key is not taken for damage.
    pub(crate) fn fingerprint(&self) -> [u8; 8] {
        self.digest(b"fingerprint")
    }

    /// Replaces a hash with one against which nobody can test a guess without the key.
    pub(crate) fn blind(&self, hash: u64) -> u64 {
        u64::from_be_bytes(self.digest(&hash.to_be_bytes()))
    }

    fn file_key(&self, salt: &[u8], name: &str) -> (LessSafeKey, Nonce) {
        let pseudorandom = Salt::new(HKDF_SHA256, salt).extract(&self.secret);
        let info = [b"klamm-backup file ", name.as_bytes()];
        let key = pseudorandom.expand(&info, &CHACHA20_POLY1305).expect("one block is short enough");
        (LessSafeKey::new(UnboundKey::from(key)), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }

    /// The file of this name with these contents. `salt` must be random.
    pub(crate) fn encrypt(&self, name: &str, salt: [u8; SALT_BYTES], contents: Vec<Bytes>) -> Vec<Bytes> {
        let ((key, nonce), mut body) = (self.file_key(&salt, name), contents.concat());
        let tag =
            key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut body).expect("a file is below 256 GiB");
        vec![Bytes::copy_from_slice(&salt), body.into(), Bytes::copy_from_slice(tag.as_ref())]
    }

    /// The contents; None unless this key has encrypted these bytes under this name.
    pub(crate) fn decrypt(&self, name: &str, file: Bytes) -> Option<Bytes> {
        let mut file = Vec::from(file);
        let (salt, body) = file.split_at_mut_checked(SALT_BYTES)?;
        let (key, nonce) = self.file_key(salt, name);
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
            assert_eq!(fingerprint(bad), Err(BadKey), "{bad}");
        }
    }

    /// The bytes are those of Python's `cryptography`.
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
