//! Tests of key set encodings, and of the audience check in both verifiers (jsonwebtoken and ES512).

use std::process::Command;

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use klamm_testing::Issuer;
use p521::ecdsa::{Signature, SigningKey, signature::Signer as _};
use ring::{hmac, rand::SystemRandom, rsa, signature::RSA_PKCS1_SHA256};
use serde_json::{Value, json};

use super::NOW_MS;
use crate::{KeySet, TokenRules};

const CLAIMS: &str = r#"{"sub":"alice","iss":"me","exp":1000500}"#;

fn encode(bytes: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn token(algorithm: &str, claims: &str, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let header = json!({"alg": algorithm}).to_string();
    let message = format!("{}.{}", encode(header.as_bytes()), encode(claims.as_bytes()));
    format!("{message}.{}", encode(&sign(message.as_bytes())))
}

fn published(keys: Value) -> KeySet {
    KeySet::read(json!({"keys": keys}).to_string().as_bytes()).unwrap()
}

fn accepts(keys: &KeySet, token: &str, audiences: &str) -> bool {
    let audiences = audiences.split_whitespace().map(str::to_owned).collect();
    let rules = TokenRules {
        issuer: "me".to_owned(),
        audiences,
        user_claim: "sub".to_owned(),
        groups_claim: None,
        skew_ms: 0,
    };
    keys.check(token, &rules, NOW_MS).is_ok()
}

fn check_audiences(keys: &KeySet, issue: impl Fn(&str) -> String) {
    for (claim, accepted) in [
        ("", [true, false, true]),
        (r#""aud":"mail","#, [false, false, true]),
        (r#""aud":["mail","kafka"],"#, [false, true, true]),
        (r#""aud":"*","#, [false, false, true]),
    ] {
        let token = issue(&CLAIMS.replace('{', &format!("{{{claim}")));
        assert_eq!(
            ["", "kafka other", "*"].map(|expected| accepts(keys, &token, expected)),
            accepted,
            "{claim}"
        );
    }
}

#[test]
fn checks_the_audience_against_the_configured_list() {
    let issuer = Issuer::default();
    check_audiences(&KeySet::read(issuer.keys().as_bytes()).unwrap(), |claims| issuer.sign(claims));
}

#[test]
fn verifies_es512() {
    let key = |seed: u8| SigningKey::from_slice(&[&[0_u8][..], &[seed; 65][..]].concat()).unwrap();
    let issue = |key: &SigningKey, claims: &str| {
        token("ES512", claims, |message| {
            let signature: Signature = key.sign(message);
            signature.to_vec()
        })
    };
    // One coordinate is a byte too short, and the other a byte too long.
    let point = |key: &SigningKey| key.verifying_key().to_sec1_point(false).as_bytes().to_vec();
    let signer = (2..=255).map(key).find(|key| point(key)[1] == 0).unwrap();
    let point = point(&signer);
    let (x, y) = (encode(&point[2..67]), encode(&[&[0_u8][..], &point[67..]].concat()));
    let keys = published(json!([{"kty": "EC", "crv": "P-521", "x": x, "y": y}]));
    check_audiences(&keys, |claims| issue(&signer, claims));
    assert!(!accepts(&keys, &issue(&key(1), CLAIMS), ""));
    assert!(!accepts(&keys, &issue(&signer, &CLAIMS.replace("me", "you")), ""));
    assert!(!accepts(&keys, &issue(&signer, &CLAIMS.replace("1000500", "5")), ""));
}

#[test]
#[ignore = "needs openssl: ./test main"]
fn reads_rsa_keys_as_providers_publish_them() {
    let der = Command::new("openssl")
        .args(["genpkey", "-algorithm", "RSA", "-outform", "DER"])
        .output()
        .unwrap()
        .stdout;
    let pair = rsa::KeyPair::from_der(&der).or_else(|_| rsa::KeyPair::from_pkcs8(&der)).unwrap();
    let token = token("RS256", CLAIMS, |message| {
        let mut signature = vec![0; pair.public().modulus_len()];
        pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).unwrap();
        signature
    });
    let modulus = rsa::PublicKeyComponents::<Vec<u8>>::from(pair.public()).n;
    for (name, value, accepted) in [
        ("n", json!(encode(&[&[0_u8][..], &modulus[..]].concat())), true),
        ("n", json!(BASE64_STANDARD.encode(&modulus) + "\r\n"), true),
        ("n", json!(encode(&modulus) + ",,"), true),
        ("e", json!("AAEAAQ=="), true),
        ("alg", json!("RSA256"), true),
        ("crv", Value::Null, true),
        ("key_ops", json!(["verify"]), true),
        ("key_ops", json!(["encrypt"]), false),
        ("use", json!("enc"), false),
    ] {
        let mut key = json!({"kty": "RSA", "n": encode(&modulus), "e": "AQAB"});
        key[name] = value;
        let keys =
            published(json!([{"kty": "OKP", "crv": "Ed448", "kid": "new"}, {"kty": "RSA", "kid": 7}, key]));
        assert_eq!(accepts(&keys, &token, ""), accepted, "{key}");
        assert!(keys.problems()[0].starts_with("key \"new\" is skipped: its type"));
    }
}

#[test]
fn only_private_secrets_verify_hmac() {
    let issue = |secret: &[u8]| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        token("HS256", CLAIMS, |message| hmac::sign(&key, message).as_ref().to_vec())
    };
    let private =
        |key: Value| KeySet::read_with_secrets(json!({"keys": [key]}).to_string().as_bytes()).unwrap();
    let secret = |bytes: &[u8]| json!({"kty": "oct", "k": encode(bytes)});
    let bytes = [7_u8; 32];
    assert!(accepts(&private(secret(&bytes)), &issue(&bytes), ""));
    assert!(!accepts(&private(secret(&bytes)), &issue(&[8; 32]), ""));
    assert!(!accepts(&private(secret(b"short")), &issue(b"short"), ""));
    assert!(!accepts(&published(json!([secret(&bytes)])), &issue(&bytes), ""));
    let public = json!({"kty": "OKP", "crv": "Ed25519", "x": encode(&bytes)});
    assert!(!accepts(&private(public), &issue(&bytes), ""));
}
