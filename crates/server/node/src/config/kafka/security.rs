//! Classifies Kafka's security settings. Invariant: one that Klamm does not support is blocking, unless it is known to place no requirement
//! on clients.

use super::Fate;

/// A key that contains one of these words is a security setting.
const SECURITY_WORDS: &[&str] = &[
    "acl",
    "acls",
    "authentication",
    "authorization",
    "authorizer",
    "certificate",
    "delegation",
    "jaas",
    "kerberos",
    "oauth",
    "password",
    "passwords",
    "principal",
    "reauth",
    "sasl",
    "security",
    "ssl",
    "tls",
    "users",
];

/// A key in which one of these words precedes all security words configures a logger or a metrics reporter.
const MONITORING_WORDS: &[&str] = &[
    "appender",
    "exporter",
    "log4j",
    "log4j2",
    "logger",
    "metric",
    "metrics",
    "reporter",
    "reporters",
    "telemetry",
];

/// Kafka's authorizers that use access control lists, as Klamm's does.
const ACL_AUTHORIZERS: &[&str] = &[
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// Kafka's classes whose behavior is built into Klamm.
const BUILT_IN_CLASSES: &[&str] = &[
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
];

/// Prefixes of the keys for connections that a Kafka broker opens itself.
const OUTGOING_CONNECTION_KEY_PREFIXES: &[&str] = &[
    "confluent.license.",
    "confluent.metrics.",
    "controller.",
    "inter.broker.",
    "remote.log.metadata.",
    "rest.",
    "rlmm.config.",
    "sasl.client.",
    "sasl.login.",
    "sasl.mechanism.controller.",
    "sasl.mechanism.inter.broker.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.credentials.",
    "sasl.oauthbearer.jwt.retriever.",
    "sasl.oauthbearer.token.endpoint.",
    "security.inter.broker.",
    "ssl.endpoint.identification.",
    "zookeeper.",
];

/// The advice in the error for an unrecognized security setting.
pub(super) const UNKNOWN_SETTING_ADVICE: &str = "one of the settings of docs/operate/security.md instead";

/// Whether a key controls who may connect, or what they may do.
pub(super) fn is_security_key(key: &str) -> bool {
    matches!(key, "listeners" | "max.connections.per.ip")
        || key.ends_with(".policy.class.name")
        || key.split('.').any(|word| SECURITY_WORDS.contains(&word))
}

/// Whether a key belongs to a logger or a metrics reporter, whose own security settings protect nothing at the broker. A listener may have
/// any name, so its keys never do.
pub(super) fn is_monitoring_key(key: &str) -> bool {
    let mut namespace = key.split('.').take_while(|word| !SECURITY_WORDS.contains(word));
    !key.starts_with("listener.name.") && namespace.any(|word| MONITORING_WORDS.contains(&word))
}

pub(super) fn is_acl_authorizer(class: &str) -> bool {
    ACL_AUTHORIZERS.contains(&class)
}

/// Translates a security setting for which Klamm has no key.
pub(super) fn fate(key: &str, value: &str) -> Fate {
    // A listener-specific key has the listener's name, and perhaps a mechanism, before the prefix.
    let is_outgoing = |prefix: &&str| {
        key.starts_with(prefix)
            || key.starts_with("listener.name.")
                && key.contains(prefix)
                && (prefix.starts_with("ssl.") || prefix.starts_with("sasl."))
    };
    if OUTGOING_CONNECTION_KEY_PREFIXES.iter().any(is_outgoing) {
        return Fate::Ignored(
            "it is not about clients; cluster.secret and peer.ssl protect connections between brokers",
        );
    }
    if is_monitoring_key(key) {
        return Fate::Ignored("it configures a logger or a metrics reporter, which Klamm does not load");
    }
    if matches!(key, "sasl.mechanism" | "security.protocol") {
        return Fate::Ignored("it is a setting of clients, which Kafka's brokers do not read either");
    }
    if value.is_empty() || is_built_in(key, value) {
        return Fate::Ignored("Klamm needs no setting for this");
    }
    let instead = match key {
        _ if key.contains("manager.algorithm")
            || key.contains("ssl.provider")
            || key.contains("ssl.secure.random.")
            || key == "security.providers" =>
        {
            "no value, because Klamm does not use Java's security providers"
        }
        _ if key.ends_with("jaas.config") => "listener.name.NAME.MECHANISM.sasl.jaas.config instead",
        _ if key.contains(".class") => "no Java class, which Klamm can't load",
        _ if key.contains("ssl.allow.") => "no value, because any valid certificate may replace the broker's",
        _ if key.contains("ssl.protocol") => "TLS, whose versions ssl.enabled.protocols chooses",
        _ if key.contains("sasl.kerberos.") => "one of the settings of docs/operate/kerberos.md instead",
        _ if key.contains("sasl.oauthbearer.allow.") => {
            "sasl.oauthbearer.expected.issuer and sasl.oauthbearer.expected.audience instead"
        }
        _ if key.ends_with("sasl.oauthbearer.scope") => "ACLs, because the scopes of a token are not read",
        _ if key.starts_with("delegation.token.")
            || key.contains("sasl.server.max.")
            || key.ends_with("authentication.delay.ms") =>
        {
            "no value, because this is fixed in Klamm"
        }
        _ => UNKNOWN_SETTING_ADVICE,
    };
    Fate::Unfit { expected: instead.to_owned() }
}

/// Whether Klamm already behaves as the setting requests.
fn is_built_in(key: &str, value: &str) -> bool {
    BUILT_IN_CLASSES.contains(&value)
        || key.contains("sasl.oauthbearer.jwks.endpoint.retry.")
        // Kafka does not authorize by scopes either.
        || key.ends_with("sasl.oauthbearer.scope.claim.name")
        || key.ends_with("ssl.protocol") && value.starts_with("TLS")
        || key.ends_with("ssl.enabled.protocols") && value.contains("TLSv1.2")
}
