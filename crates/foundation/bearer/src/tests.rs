//! Tests of token validation, and of parsing OAUTHBEARER messages.

use klamm_testing::Issuer;

use crate::{BadToken, KeySet, TokenRules, extract_token};

mod key_sets;

const NOW_MS: i64 = 1_000_000_000;

#[test]
fn accepts_only_tokens_with_a_valid_signature_and_claims() {
    let (issuer, other_issuer) = (Issuer::default(), Issuer::default());
    let keys = KeySet::read(issuer.keys().as_bytes()).unwrap();
    let rules = TokenRules {
        issuer: "me".to_owned(),
        audiences: vec!["kafka".to_owned()],
        user_claim: "sub".to_owned(),
        groups_claim: None,
        skew_ms: 1000,
    };
    let check = |issuer: &Issuer, claims: &str| keys.check(&issuer.sign(claims), &rules, NOW_MS);
    let good = r#"{"sub":"alice","iss":"me","aud":["kafka"],"exp":1000500}"#;
    let bearer = check(&issuer, good).unwrap();
    assert_eq!((bearer.user.as_str(), bearer.expires_ms), ("alice", 1_000_500_000));
    assert!(check(&other_issuer, good).is_err(), "another key with the same name");
    for (text, case) in [
        (r#"{"iss":"me","aud":"kafka","exp":1000500}"#, "no user"),
        (r#"{"sub":"alice","iss":"you","aud":"kafka","exp":1000500}"#, "another issuer"),
        (r#"{"sub":"alice","aud":"kafka","exp":1000500}"#, "no issuer"),
        (r#"{"sub":"alice","iss":"me","aud":"mail","exp":1000500}"#, "for somebody else"),
        (r#"{"sub":"alice","iss":"me","exp":1000500}"#, "for nobody"),
        (r#"{"sub":"alice","iss":"me","aud":"kafka","exp":999998}"#, "it has expired"),
        (r#"{"sub":"alice","iss":"me","aud":"kafka"}"#, "it never expires"),
        (r#"{"sub":"alice","iss":"me","aud":"kafka","exp":1000500,"nbf":1000100}"#, "it is not valid yet"),
        (r#"{"sub":"alice","iss":"me","aud":"kafka","exp":1000500,"nbf":"1000100"}"#, "nbf is no number"),
        (r#"{"sub":" ","iss":"me","aud":"kafka","exp":1000500}"#, "a blank user"),
        ("nothing", "it has no claims"),
    ] {
        assert!(matches!(check(&issuer, text), Err(BadToken::Invalid(_))), "{case}");
    }
    // Anyone can forge an unsigned token (`alg` is `none`), so it must be refused.
    let unsigned =
        "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbGljZSIsImlzcyI6Im1lIiwiYXVkIjoia2Fma2EiLCJleHAiOjEwMDA1MDB9.";
    assert!(keys.check(unsigned, &rules, NOW_MS).is_err());
    assert!(keys.check("x.y.z", &rules, NOW_MS).is_err());
}

#[test]
fn extracts_tokens_and_refuses_malformed_messages() {
    assert_eq!(extract_token(b"n,,\x01auth=Bearer a.b.c\x01\x01"), Ok("a.b.c"));
    assert_eq!(extract_token(b"n,a=alice,\x01host=x\x01auth=bearer a.b.c\x01\x01"), Ok("a.b.c"));
    for bad in [&b"n,,\x01\x01"[..], b"\0alice\0secret", b"n,,\x01auth=Basic x\x01\x01", b"\xff"] {
        assert!(extract_token(bad).is_err(), "{bad:?}");
    }
}
