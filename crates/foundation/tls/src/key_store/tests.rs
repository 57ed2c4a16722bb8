//! Tests with stores that `fixtures/make` generated with keytool and OpenSSL.
#![allow(clippy::disallowed_methods, reason = "tests read their fixtures")]

use pkcs12::{Pfx, pbe_params::EncryptedPrivateKeyInfo};

use super::{StoreError::*, *};
use crate::{Acceptor, ClientAuth, names::subject, pem};

const STORE_PASSWORD: &str = "store-secret";
const KEY_PASSWORD: &str = "key-secret";

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(klamm_testing::in_repository("crates/foundation/tls/fixtures").join(name)).unwrap()
}

fn open(bytes: &[u8], store: &str, key: &str) -> Result<KeyPair, StoreError> {
    open_key_store(bytes, Passwords { store, key }, Role::Server)
}

fn subjects(pem: &[u8]) -> String {
    let all: Vec<_> = pem::certificates(pem).unwrap().iter().map(|one| subject(one).unwrap()).collect();
    all.join(" ")
}

/// Asserts that the pair holds the broker's chain and key. The acceptor verifies that the key matches the first certificate.
fn assert_is_broker_pair(pair: &KeyPair, name: &str) {
    assert_eq!(subjects(&pair.certificates), "CN=broker CN=middle CN=root", "{name}");
    assert!(!text::has_key(&pair.certificates), "{name}");
    assert_eq!(Acceptor::new(pair.identity(), ClientAuth::Disabled).err(), None, "{name}");
}

#[test]
fn key_stores_open() {
    for (name, store, key) in [
        ("keytool.p12", STORE_PASSWORD, ""),
        ("keytool-legacy.p12", STORE_PASSWORD, STORE_PASSWORD),
        ("keytool.jks", STORE_PASSWORD, KEY_PASSWORD),
        ("keytool.jks", "", KEY_PASSWORD),
        ("keytool-unicode.jks", "pä€😀-secret", ""),
        ("openssl.p12", STORE_PASSWORD, ""),
        ("openssl-legacy.p12", STORE_PASSWORD, ""),
        ("openssl-empty.p12", "", ""),
        ("openssl-plain.p12", STORE_PASSWORD, ""),
        ("openssl-unicode.p12", "pä€😀", ""),
        ("openssl-legacy-unicode.p12", "pä€😀", ""),
    ] {
        let pair = open(&fixture(name), store, key).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_is_broker_pair(&pair, name);
        assert_eq!(pair.selected_alias, None);
    }
}

#[test]
fn selects_the_latest_expiring_key_for_the_role() {
    for name in ["several.p12", "several.jks"] {
        let pair = open(&fixture(name), STORE_PASSWORD, KEY_PASSWORD).unwrap();
        assert_is_broker_pair(&pair, name);
        assert_eq!(pair.selected_alias.unwrap(), "broker");
        let pair = open_key_store(
            &fixture(name),
            Passwords { store: STORE_PASSWORD, key: KEY_PASSWORD },
            Role::Client,
        )
        .unwrap();
        assert_eq!(Acceptor::new(pair.identity(), ClientAuth::Disabled).err(), None);
        assert_eq!(pair.selected_alias.unwrap(), "client");
    }
}

#[test]
fn pem_keys_are_decrypted() {
    for name in ["broker.key", "aes.key", "des3.key", "pbe-sha1-3des.key", "scrypt.key"] {
        let both = [fixture(name), fixture("chain.pem")].concat();
        assert_is_broker_pair(&open(&both, "", KEY_PASSWORD).unwrap(), name);
        // The same PEM on one line, as in a value of a properties file.
        let one_line = String::from_utf8(both).unwrap().replace('\n', " ");
        assert_is_broker_pair(&open(&rewrap_pem(&one_line), "", KEY_PASSWORD).unwrap(), name);
    }
}

#[test]
fn trust_stores_trust_what_java_trusts() {
    for (name, password, expected) in [
        ("trust.p12", STORE_PASSWORD, "CN=root"),
        ("trust.jks", STORE_PASSWORD, "CN=root"),
        ("trust.jks", "", "CN=root"),
        ("openssl-trust.p12", STORE_PASSWORD, "CN=root"),
        ("root.pem", "", "CN=root"),
        // The issuers of a key's certificate are not trusted.
        ("keytool.jks", STORE_PASSWORD, "CN=broker"),
        ("openssl.p12", STORE_PASSWORD, "CN=broker"),
        ("openssl-plain.p12", "", "CN=broker"),
    ] {
        assert_eq!(subjects(&open_trust_store(&fixture(name), password).unwrap()), expected, "{name}");
    }
    assert_eq!(open_trust_store(&fixture("trust.p12"), ""), Err(StorePasswordMissing));
    assert_eq!(open_trust_store(&fixture("trust.jks"), KEY_PASSWORD), Err(StorePasswordWrong));
}

#[test]
fn refusals_name_their_cause() {
    for (name, store, key, expected) in [
        ("openssl.p12", KEY_PASSWORD, "", StorePasswordWrong),
        ("openssl.p12", "", "", StorePasswordMissing),
        ("openssl-legacy.p12", "", "", StorePasswordMissing),
        ("openssl-plain.p12", KEY_PASSWORD, "", StorePasswordWrong),
        ("openssl.p12", STORE_PASSWORD, KEY_PASSWORD, KeyPasswordWrong),
        ("keytool.jks", KEY_PASSWORD, KEY_PASSWORD, StorePasswordWrong),
        ("keytool.jks", STORE_PASSWORD, "", KeyPasswordWrong),
        ("keytool.jks", "", "", KeyPasswordMissing),
        ("aes.key", "", "", KeyPasswordMissing),
        ("aes.key", "", STORE_PASSWORD, KeyPasswordWrong),
        ("pbe-sha1-3des.key", "", STORE_PASSWORD, KeyPasswordWrong),
        ("traditional.key", "", KEY_PASSWORD, TraditionalEncryption),
        ("openssl-rc4.p12", STORE_PASSWORD, "", Unsupported("1.2.840.113549.1.12.1.1".to_owned())),
        ("trust.jks", STORE_PASSWORD, "", NoKey),
        ("chain.pem", "", "", NoKey),
    ] {
        assert_eq!(open(&fixture(name), store, key).err(), Some(expected), "{name} {store} {key}");
    }
    assert_eq!(open(b"", "", "").err(), Some(UnknownFormat));
    assert_eq!(open(&[0xce; 32], "", "").err(), Some(Jceks));
}

#[test]
fn iterations_are_bounded() {
    use der::{Any, Encode as _};
    use pkcs8::pkcs5::pbes2::{Kdf, Parameters};

    let mut store = Pfx::from_der(&fixture("openssl.p12")).unwrap();
    store.mac_data.as_mut().unwrap().iterations = i32::MAX;
    assert_eq!(open(&store.to_der().unwrap(), STORE_PASSWORD, "").err(), Some(TooCostly));
    for name in ["aes.key", "scrypt.key"] {
        let der = text::encrypted_key(&fixture(name)).unwrap().unwrap();
        let mut info = EncryptedPrivateKeyInfo::from_der(&der).unwrap();
        let stored = info.encryption_algorithm.parameters.as_mut().unwrap();
        let mut parameters: Parameters = stored.decode_as().unwrap();
        match &mut parameters.kdf {
            Kdf::Pbkdf2(pbkdf2) => pbkdf2.iteration_count = 50_000_000,
            Kdf::Scrypt(scrypt) => scrypt.cost_parameter = 1 << 19,
            _ => unreachable!(),
        }
        *stored = Any::encode_from(&parameters).unwrap();
        let pem = text::encode("ENCRYPTED PRIVATE KEY", &[info.to_der().unwrap()]);
        assert_eq!(decrypt_key(&pem, KEY_PASSWORD), Err(TooCostly), "{name}");
    }
}

/// Without a store password no checksum is verified, so corrupt bytes reach the parsers.
#[test]
fn damaged_stores_do_not_panic() {
    for name in ["keytool.jks", "openssl-plain.p12"] {
        let intact = fixture(name);
        for at in 0..intact.len() {
            assert!(open(&intact[..at], "", KEY_PASSWORD).is_err(), "{name} cut at {at}");
            let mut changed = intact.clone();
            changed[at] ^= 0xff;
            let _ = open(&changed, "", KEY_PASSWORD);
        }
    }
}
