//! Tests that need neither the library nor a KDC. `testing/conformance/kerberos` has the others.

use std::{sync::mpsc, time::Duration};

use klamm_security::KerberosRules;

use crate::{KerberosError, is_initial_token, workers::Workers};

#[test]
fn rules_map_principals_to_short_names() {
    for (rules, principal, expected) in [
        ("DEFAULT", "alice@HOME", Some("alice")),
        ("DEFAULT", "app/host@HOME", Some("app")),
        ("DEFAULT", "alice@AWAY", None),
        ("DEFAULT", "a/b/c@HOME", None),
        ("DEFAULT", r"a\/b@HOME", None),
        ("RULE:[1:$1@$0](.*@AWAY)s/@.*// , DEFAULT", "alice@AWAY", Some("alice")),
        ("RULE:[1:$1](lic)s/l/x/,DEFAULT", "alice@HOME", Some("alice")),
        ("RULE:[1:$1],RULE:[2:$2-$1]/U", "app/host@AWAY", Some("HOST-APP")),
        ("RULE:[1:$1]s/a/o/", "banana@HOME", Some("bonana")),
        ("RULE:[1:$1]s/a(n)/$1/g/L", "Banana@HOME", Some("bnna")),
        ("RULE:[1:$1]s/.*/x/g", "a@HOME", Some("xx")),
        ("RULE:[1:$1@$0],DEFAULT", "alice@HOME", None),
    ] {
        let name = KerberosRules::parse(rules).unwrap().short_name(principal, Some("HOME"));
        assert_eq!(name.ok().as_deref(), expected, "{rules} {principal}");
    }
    for rules in
        ["", "default", "DEFAULT/L", "RULE:[:$1]", "RULE:[1:$2]", "RULE:[1:$1]((a))", "RULE:[1:$1]s/a/$1/"]
    {
        assert!(KerberosRules::parse(rules).is_err(), "{rules}");
    }
}

#[test]
fn only_bounded_kerberos_tokens_reach_the_library() {
    let mut token = b"\x60\x82\x02\x00\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00".to_vec();
    assert!(is_initial_token(&token));
    assert!((0..token.len()).all(|length| !is_initial_token(&token[..length])));
    token.resize(1 << 20, 0);
    assert!(!is_initial_token(&token));
    assert!(!is_initial_token(b"\x60\x08\x06\x06\x2b\x06\x01\x05\x05\x02"), "SPNEGO");
}

#[tokio::test]
async fn a_hung_call_times_out_and_keeps_its_permit() {
    let (workers, short, long) = (Workers::new(1), Duration::from_millis(20), Duration::from_secs(60));
    let ((release, released), (start, started)) = (mpsc::channel::<()>(), tokio::sync::oneshot::channel());
    tokio::select! {
        _ = workers.run(long, move || Ok((start.send(()), released.recv()))) => unreachable!("the call hangs"),
        _ = started => {}
    }
    assert!(matches!(workers.run(short, || Ok(())).await, Err(KerberosError::TimedOut(_))));
    drop(release);
    workers.run(long, || Ok(())).await.unwrap();
}
