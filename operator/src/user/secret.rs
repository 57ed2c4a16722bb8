//! A user's password in a Secret: the user's own, which is only read, or one that the operator generates.
//!
//! Invariant: a password is in its Secret before the cluster gets it, and no Secret is written that was not generated for this
//! resource. No message has a password.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use ring::rand::{SecureRandom, SystemRandom};

use super::spec::KlammUser;
use crate::context::{Context, MANAGER};
use crate::managed::{Claim, Problem};

/// Annotations of a generated Secret: its KlammUser, and the value of `rotation` for which the password was generated.
const GENERATED_FOR: &str = "klamm.io/generated-for";
const ROTATION: &str = "klamm.io/rotation";
const PASSWORD_KEY: &str = "password";

pub struct StoredPassword {
    pub password: String,
    /// It differs if the password may differ, and reveals nothing about it.
    pub version: String,
}

/// Reads the password from the Secret `name`, which it first creates or updates if the password is a generated one.
pub async fn obtain(context: &Context, user: &KlammUser, name: &str) -> Result<StoredPassword, Problem> {
    let api = context.api::<Secret>(&user.namespace().unwrap_or_default());
    let found = api.get_opt(name).await?;
    if let Some(own) = user.spec.password.as_ref().and_then(|password| password.secret_key_ref.as_ref()) {
        let message =
            format!("there is no Secret {name} in this namespace; create it with the key {}", own.key);
        return read(&found.ok_or_else(|| Problem::new("SecretNotFound", message))?, &own.key);
    }
    let fresh = generate();
    let wanted = generated_secret(user, name, found.as_ref(), &fresh)?;
    let secret = match found {
        Some(found) if found == wanted => found,
        Some(_) => api.replace(name, &PostParams::default(), &wanted).await?,
        None => api.create(&PostParams::default(), &wanted).await?,
    };
    let stored = read(&secret, PASSWORD_KEY)?;
    if stored.password == fresh {
        let note =
            format!("the Secret {name} has a new password; restart clients that read it only at their start");
        context.event(user, EventType::Normal, "PasswordGenerated", &note).await;
    }
    Ok(stored)
}

/// 160 random bits, in characters that need no quoting anywhere.
fn generate() -> String {
    let mut bytes = [0; 20];
    SystemRandom::new().fill(&mut bytes).expect("the system has randomness");
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn read(secret: &Secret, key: &str) -> Result<StoredPassword, Problem> {
    let invalid = |what: &str| {
        Problem::new("InvalidSecret", format!("the key {key} of the Secret {} {what}", secret.name_any()))
    };
    let bytes =
        secret.data.as_ref().and_then(|data| data.get(key)).ok_or_else(|| invalid("is missing; add it"))?;
    let password = String::from_utf8(bytes.0.clone())
        .map_err(|_| invalid("is not UTF-8; store the password as text"))?;
    if password.is_empty() {
        return Err(invalid("is empty; store the password there"));
    }
    if password.contains(char::is_control) {
        return Err(invalid(
            "has a line break or another control character; store it without, as `echo -n` does",
        ));
    }
    Ok(StoredPassword {
        password,
        version: format!("{}/{key}", secret.resource_version().unwrap_or_default()),
    })
}

/// What the generated Secret shall be. It gets `fresh` only if it needs a new password. Pure.
fn generated_secret(
    user: &KlammUser,
    name: &str,
    found: Option<&Secret>,
    fresh: &str,
) -> Result<Secret, Problem> {
    if found.is_some_and(|secret| secret.annotations().get(GENERATED_FOR) != user.metadata.name.as_ref()) {
        let message = format!(
            "the Secret {name} was not generated for this KlammUser, and is left alone; choose another \
             spec.password.secretName, or use its password with spec.password.secretKeyRef"
        );
        return Err(Problem::new("SecretConflict", message));
    }
    let mut secret = found.cloned().unwrap_or_default();
    let owner = user.controller_owner_ref(&()).expect("a stored resource has a uid");
    // That of a deleted namesake is about to be collected. One without an owner was restored from a backup, and is kept.
    let is_inherited =
        secret.owner_references().iter().any(|old| old.kind == owner.kind && old.uid != owner.uid);
    let rotation = user.spec.password.as_ref().and_then(|password| password.rotation.as_ref());
    let is_rotated = rotation.is_some() && rotation != secret.annotations().get(ROTATION);
    let has_password = secret.data.as_ref().is_some_and(|data| data.contains_key(PASSWORD_KEY));
    secret.metadata.name = Some(name.to_owned());
    if is_inherited || is_rotated || !has_password {
        secret.data.get_or_insert_default().insert(PASSWORD_KEY.to_owned(), ByteString(fresh.into()));
    }
    let password = read(&secret, PASSWORD_KEY)?.password;
    let quote = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let jaas = format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username={} password={};",
        quote(user.claimed_name()),
        quote(&password)
    );
    let entries = [("username", user.claimed_name()), ("sasl.jaas.config", &jaas)];
    secret
        .data
        .get_or_insert_default()
        .extend(entries.map(|(key, text)| (key.into(), ByteString(text.into()))));
    secret.annotations_mut().insert(GENERATED_FOR.to_owned(), user.name_any());
    secret.annotations_mut().extend(rotation.map(|rotation| (ROTATION.to_owned(), rotation.clone())));
    secret.labels_mut().insert("app.kubernetes.io/managed-by".to_owned(), MANAGER.to_owned());
    if !secret.owner_references().contains(&owner) {
        secret.owner_references_mut().retain(|old| old.kind != owner.kind);
        secret.owner_references_mut().push(owner);
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn user(name: &str, uid: &str, rotation: Option<&str>) -> KlammUser {
        let spec = json!({ "cluster": "c", "password": { "rotation": rotation } });
        serde_json::from_value(json!({ "metadata": { "name": name, "uid": uid }, "spec": spec })).unwrap()
    }

    #[test]
    fn a_password_changes_only_for_a_reason() {
        let first = generated_secret(&user("a", "1", Some("may")), "s", None, "old").unwrap();
        assert_eq!(
            generated_secret(&user("a", "1", Some("may")), "s", Some(&first), "new"),
            Ok(first.clone())
        );
        let mut restored = first.clone();
        restored.metadata.owner_references = None;
        let foreign = Secret::default();
        for (case, user, found, expected) in [
            ("rotation removed", user("a", "1", None), Some(&first), Ok("old")),
            ("rotation changed", user("a", "1", Some("june")), Some(&first), Ok("new")),
            ("secret deleted", user("a", "1", Some("may")), None, Ok("new")),
            ("namesake", user("a", "2", Some("may")), Some(&first), Ok("new")),
            ("restored", user("a", "2", Some("may")), Some(&restored), Ok("old")),
            ("another user's", user("b", "3", None), Some(&first), Err("SecretConflict")),
            ("unrelated", user("a", "1", None), Some(&foreign), Err("SecretConflict")),
        ] {
            let stored =
                generated_secret(&user, "s", found, "new").and_then(|secret| read(&secret, PASSWORD_KEY));
            let actual =
                stored.as_ref().map(|stored| stored.password.as_str()).map_err(|problem| problem.reason);
            assert_eq!(actual, expected, "{case}");
        }
    }

    #[test]
    fn refuses_unusable_passwords_without_showing_them() {
        for (bytes, expected) in
            [(&b"hunter2\n"[..], "line break"), (b"", "empty"), (b"hunter2\xff", "UTF-8")]
        {
            let secret =
                Secret { data: Some([("k".into(), ByteString(bytes.into()))].into()), ..Secret::default() };
            let message = read(&secret, "k").err().unwrap().message;
            assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
        }
    }
}
