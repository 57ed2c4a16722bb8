//! Tests of ACLs, SASL mechanisms, principal mapping and quotas, with examples from their specifications.

use crate::{
    Acl, AclFilter, Acls, Credential, Mechanism, Named, Operation, Pattern, Permission, PrincipalAndHost,
    PrincipalMapper, Quota, QuotaOwner, Quotas, Rate, ResourceType, Verdict, plain, scram,
};

mod roles;

/// Parses an ACL such as `allow User:a Read Topic:orders`. `Topic:ord*` is a prefix, and an optional fifth word is the host.
fn acl(text: &str) -> Acl {
    let words: Vec<_> = text.split(' ').collect();
    let (resource, name) = words[3].split_once(':').unwrap();
    let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
    Acl {
        resource: ResourceType::named(resource).unwrap(),
        pattern: if prefix.is_some() { Pattern::Prefixed } else { Pattern::Literal },
        name: prefix.unwrap_or(name).to_owned(),
        principal: words[1].to_owned(),
        host: (*words.get(4).unwrap_or(&"*")).to_owned(),
        operation: Operation::named(words[2]).unwrap(),
        permission: Permission::named(words[0]).unwrap(),
    }
}

fn acls(texts: &[&str]) -> Acls {
    let mut acls = Acls::default();
    texts.iter().for_each(|text| acls.add(acl(text)));
    acls
}

const USER_A: PrincipalAndHost<'_> = PrincipalAndHost { principal: "User:a", host: "10.0.0.1" };

#[track_caller]
fn assert_verdict(rules: &[&str], operation: Operation, topic: &str, expected: Verdict) {
    assert_eq!(acls(rules).decide(USER_A, operation, ResourceType::Topic, topic), expected, "{rules:?}");
}

#[test]
fn ineffective_rules_are_recognised() {
    use crate::AclDefect::{Host, Operation, PrincipalName, PrincipalType, Range, ResourceName};
    for (text, expected) in [
        ("deny User:CN=*.example.com,O=a Read Topic:t* fd00::/8", None),
        ("deny Role:* All Group:* 10.1.2.3/0", None),
        ("deny User:a Read Topic:t 10.0.0.0/33", Some(Range)),
        ("deny User:a Read Topic:t ::ffff:10.0.0.0/104", Some(Range)),
        ("deny User:a Read Topic:t localhost", Some(Host)),
        ("deny User:a Read Topic:t 10.0.*", Some(Host)),
        ("deny user:a Read Topic:t", Some(PrincipalType)),
        ("deny User:a,b Read Topic:t", Some(PrincipalName)),
        ("deny User:app-* Read Topic:t", Some(PrincipalName)),
        ("deny User:a Read Topic:*.pay", Some(ResourceName)),
        ("deny User:a Read Topic:**", Some(ResourceName)),
        ("deny User:a Read Group:g,h", Some(ResourceName)),
        ("deny User:a Write Group:g", Some(Operation)),
    ] {
        assert_eq!(acl(text).defect(), expected, "{text}");
    }
}

#[test]
fn rules_allow_and_deny() {
    use Operation::{Alter, AlterConfigs, Describe, DescribeConfigs, Read, Write};
    use Verdict::{Allowed, Denied, NoAcls};
    assert_verdict(&[], Read, "t", NoAcls);
    assert_verdict(&["allow User:a Read Topic:other"], Read, "t", NoAcls);
    assert_verdict(&["allow User:b Read Topic:t"], Read, "t", Denied);
    assert_verdict(&["allow User:a Read Topic:t"], Read, "t", Allowed);
    assert_verdict(&["allow User:* Read Topic:*"], Read, "t", Allowed);
    assert_verdict(&["allow User:a All Topic:t"], Write, "t", Allowed);
    assert_verdict(&["allow User:a Read Topic:t 10.0.0.2"], Read, "t", Denied);
    assert_verdict(&["allow User:a Read Topic:t 10.0.0.1"], Read, "t", Allowed);
    assert_verdict(&["allow User:a Read Topic:*", "deny User:a Read Topic:t"], Read, "t", Denied);
    assert_verdict(&["allow User:a Read Topic:t", "deny User:* All Topic:*"], Read, "t", Denied);
    assert_verdict(&["allow User:a Read Topic:t"], Describe, "t", Allowed);
    assert_verdict(&["allow User:a Read Topic:t"], Alter, "t", Denied);
    assert_verdict(&["allow User:a AlterConfigs Topic:t"], DescribeConfigs, "t", Allowed);
    assert_verdict(&["allow User:a DescribeConfigs Topic:t"], AlterConfigs, "t", Denied);
    // Denying `Read` does not deny the `Describe` that `Write` implies.
    assert_verdict(&["allow User:a Write Topic:t", "deny User:a Read Topic:t"], Describe, "t", Allowed);
}

#[test]
fn finds_every_matching_prefix() {
    use Verdict::{Allowed, Denied, NoAcls};
    let read = Operation::Read;
    let rules =
        ["allow User:a Read Topic:ab*", "allow User:b Read Topic:abc*", "allow User:b Read Topic:abd*"];
    for (topic, expected) in
        [("abcd", Allowed), ("ab", Allowed), ("abz", Allowed), ("a", NoAcls), ("b", NoAcls)]
    {
        assert_verdict(&rules, read, topic, expected);
    }
    assert_verdict(&["deny User:a Read Topic:a*", "allow User:a Read Topic:abc*"], read, "abcd", Denied);
    assert_verdict(&["allow User:a Read Topic:ä*"], read, "äö", Allowed);
    assert_verdict(&["allow User:a Read Topic:äö*"], read, "äß", NoAcls);
}

#[test]
fn allows_any_needs_an_allow_that_no_deny_covers() {
    let allows_any = |rules: &[&str]| acls(rules).allows_any(USER_A, Operation::Write, ResourceType::Topic);
    assert!(!allows_any(&[]));
    assert!(allows_any(&["allow User:a Write Topic:t"]));
    assert!(!allows_any(&["allow User:a Read Topic:t"]));
    assert!(!allows_any(&["allow User:a Write Topic:t", "deny User:a Write Topic:*"]));
    assert!(!allows_any(&["allow User:a Write Topic:t", "deny User:a Write Topic:t"]));
    assert!(!allows_any(&["allow User:a Write Topic:ta*", "deny User:a Write Topic:t*"]));
    assert!(allows_any(&["allow User:a Write Topic:t*", "deny User:a Write Topic:ta*"]));
    assert!(allows_any(&["allow User:a Write Topic:*", "deny User:a Write Topic:t*"]));
}

#[test]
fn filters_and_removes_acls() {
    let mut all =
        acls(&["allow User:a Read Topic:t", "allow User:a Read Topic:t*", "deny User:b Write Group:t"]);
    let count = |all: &Acls, filter: &AclFilter| all.iter().filter(|acl| filter.matches(acl)).count();
    let named = AclFilter { name: Some("t".to_owned()), ..AclFilter::default() };
    assert_eq!(count(&all, &AclFilter::default()), 3);
    assert_eq!(count(&all, &named), 3);
    assert_eq!(count(&all, &AclFilter { pattern: Some(Pattern::Prefixed), ..named.clone() }), 1);
    let concerned = AclFilter { name: Some("tx".to_owned()), concerns: true, ..AclFilter::default() };
    assert_eq!(count(&all, &concerned), 1);
    assert_eq!(count(&all, &AclFilter { permission: Some(Permission::Deny), ..AclFilter::default() }), 1);
    all.remove(&acl("allow User:a Read Topic:t*"));
    all.remove(&acl("allow User:a Read Topic:t*"));
    assert_eq!(count(&all, &named), 2);
    assert_eq!(all, acls(&["deny User:b Write Group:t", "allow User:a Read Topic:t"]));
}

/// Uses the example of RFC 7677.
#[test]
fn scram_matches_rfc_7677() {
    let salt = [91, 109, 153, 104, 157, 18, 53, 142, 236, 160, 75, 20, 18, 54, 250, 129];
    let credential = Credential::from_password(Mechanism::Sha256, "pencil", salt.to_vec());
    let first = scram::ClientFirst::read(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").unwrap();
    assert_eq!(first.user, "user");
    let random = [0; 16];
    let (pending, message) = first.clone().challenge(Mechanism::Sha256, credential.clone(), random);
    let nonce = "rOprNGfwEbeRWgbNEkqOAAAAAAAAAAAAAAAAAAAAAA==";
    assert_eq!(message, format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096").as_bytes());
    let refused = pending.finish(format!("c=biws,r={nonce},p=AAAA").as_bytes());
    assert_eq!(refused, Err(scram::ScramError("invalid credentials")));
    for bad in ["", "n", "p=tls-unique,,n=u,r=x", "n,a=other,n=u,r=x", "n,,n=u", "n,,n=u,r="] {
        assert!(scram::ClientFirst::read(bad.as_bytes()).is_err(), "{bad}");
    }
    assert!(credential.accepts(Mechanism::Sha256, "pencil"));
    assert!(!credential.accepts(Mechanism::Sha256, "pen"));
}

#[test]
fn scram_client_and_server_interoperate() {
    for mechanism in Mechanism::ALL {
        let credential = Credential::from_password(mechanism, "a secret", vec![7; 20]);
        let log_in = |password, tamper: fn(Vec<u8>) -> Vec<u8>| {
            let (client, message) = scram::Client::new(mechanism, "a=b,c", password, [1; 16]);
            let first = scram::ClientFirst::read(&message).unwrap();
            assert_eq!(first.user, "a=b,c");
            let (pending, challenge) = first.challenge(mechanism, credential.clone(), [2; 16]);
            let (awaiting_final, message) = client.respond(&challenge).unwrap();
            awaiting_final.finish(&pending.finish(&tamper(message))?)
        };
        assert_eq!(log_in("a secret", |message| message), Ok(()));
        assert_eq!(log_in("another", |message| message), Err(scram::ScramError("invalid credentials")));
        let replayed =
            |message: Vec<u8>| String::from_utf8(message).unwrap().replace(",r=", ",r=x").into_bytes();
        assert!(log_in("a secret", replayed).unwrap_err().to_string().contains("nonce"));
    }
}

#[test]
fn parses_and_encodes_plain_messages() {
    assert_eq!(plain::read(b"\0a\0b"), Ok(plain::Login { user: "a", password: "b" }));
    assert_eq!(plain::read(b"a\0a\0b"), Ok(plain::Login { user: "a", password: "b" }));
    for bad in [&b"b\0a\0b"[..], b"\0\0b", b"\0a\0", b"a\0b", b"\0a\0b\0", b"\0\xff\0b"] {
        assert!(plain::read(bad).is_err(), "{bad:?}");
    }
    let login = plain::Login { user: "a", password: "b" };
    assert_eq!(plain::read(&plain::write(login)), Ok(login));
}

#[test]
fn maps_certificate_subjects_to_names() {
    let check = |rules: &str, subject: &str, expected: Option<&str>| {
        assert_eq!(PrincipalMapper::read(rules).unwrap().name(subject).as_deref(), expected, "{rules}");
    };
    let subject = "CN=Duke,OU=Java,O=Sun,C=US";
    check("", subject, Some(subject));
    check("DEFAULT", subject, Some(subject));
    check("RULE:^CN=(.*?),.*$/$1/", subject, Some("Duke"));
    check("RULE:^CN=(.*?),OU=(.*?),.*$/$1@$2x/L, DEFAULT", subject, Some("duke@javax"));
    check("RULE:^OU=(.*?)$/$1/U,DEFAULT", subject, Some(subject));
    check("RULE:^OU=(.*?)$/$1/U", subject, None);
    for bad in ["RULE", "RULE:a/b", "RULE:(/b/", "DEFAULT DEFAULT", "x"] {
        assert!(PrincipalMapper::read(bad).is_err(), "{bad}");
    }
}

#[test]
fn most_specific_quota_wins() {
    let named = |name: &str| match name {
        "" => None,
        "*" => Some(Named::Default),
        name => Some(Named::Exactly(name.to_owned())),
    };
    let (mut quotas, owner) = (Quotas::default(), |user, client| QuotaOwner {
        user: named(user),
        client: named(client),
        address: None,
    });
    let find = |quotas: &Quotas| quotas.find(Quota::Produce, "a", "c").map(|found| found.rate.get());
    let all = [("", "*"), ("", "c"), ("*", ""), ("*", "*"), ("*", "c"), ("a", ""), ("a", "*"), ("a", "c")];
    for (number, (user, client)) in all.into_iter().enumerate() {
        quotas.set(owner(user, client), Quota::Produce, Rate::new(number as f64));
        assert_eq!(find(&quotas), Some(number as f64), "{user} {client}");
    }
    quotas.set(owner("b", "c"), Quota::Produce, Rate::new(99.0));
    quotas.set(owner("a", "c"), Quota::Fetch, Rate::new(99.0));
    assert_eq!(find(&quotas), Some(7.0));
    for (user, client) in all {
        quotas.set(owner(user, client), Quota::Produce, None);
    }
    assert_eq!((find(&quotas), quotas.iter().count()), (None, 2));
    assert_eq!(Rate::new(f64::NAN), None);
}
