//! The table of all configuration keys. Defining a new key takes one entry here and nothing else.

use std::path::PathBuf;

use klamm_model::{FormatLevel, StorageClass};
use klamm_tls::CipherSuites;

use super::{
    Overrides, Sources,
    value::{ConfigField, Kind, Value},
};

/// The definition of a configuration key.
pub struct Key {
    /// The key's name, which is Kafka's name if Kafka has the key.
    pub name: &'static str,
    /// The default value, as text.
    pub default: &'static str,
    /// The type and range of the value.
    pub kind: Kind,
    doc: &'static str,
    pub(super) get: fn(&Config) -> Value,
    /// Stores a value in the key's field. Returns false if the value does not fit the field's type.
    pub(super) set: fn(&mut Config, Value) -> bool,
}

impl Key {
    /// Looks up a key by its name.
    pub fn named(name: &str) -> Option<&'static Self> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// Returns the key's one-line help text.
    pub fn doc(&self) -> &'static str {
        self.doc.trim_start()
    }
}

macro_rules! keys {
    ($($(#[doc = $doc:literal])+ $field:ident: $type:ty, $name:literal = $default:literal, $kind:expr;)*) => {
        /// The broker's configuration. Each field corresponds to the key in [`KEYS`] whose name has dots in place of underscores.
        #[derive(Debug, Clone, PartialEq)]
        pub struct Config {
            $($(#[doc = $doc])+ pub $field: $type,)*
            /// The per-listener overrides (`listener.name.NAME.KEY`).
            pub overrides: Overrides,
            /// The source of each value.
            pub sources: Sources,
        }

        /// Every key, in the order in which the help lists them.
        pub const KEYS: &[Key] = &[$(Key {
            name: $name,
            default: $default,
            kind: $kind,
            doc: concat!($($doc),+),
            get: |config| config.$field.to_value(),
            set: |config, value| ConfigField::from_value(value).map(|value| config.$field = value).is_some(),
        },)*];

        impl Default for Config {
            fn default() -> Self {
                Self {
                    $($field: $kind.read($default).and_then(ConfigField::from_value).expect("defaults are in their range"),)*
                    overrides: Overrides::default(),
                    sources: Sources::default(),
                }
            }
        }
    };
}

const INT_MAX: i64 = i32::MAX as i64;
const MIB: i64 = 1 << 20;
/// Ten years.
const MILLIS_MAX: i64 = 10 * 365 * 86_400_000;
const FORMAT_LEVELS: Kind =
    Kind::Int { min: FormatLevel::OLDEST_SERVED.0 as i64, max: FormatLevel::NEWEST.0 as i64 };
const STORE_TYPES: Kind = Kind::Word(&["JKS", "PKCS12", "PEM"]);
const TLS_MODES: Kind = Kind::Word(&["auto", "true", "false", "optional"]);
/// Kafka accepts the short names of its assignors, and their class names.
const ASSIGNORS: Kind = Kind::Words(&[
    "uniform",
    "range",
    "org.apache.kafka.coordinator.group.assignor.UniformAssignor",
    "org.apache.kafka.coordinator.group.assignor.RangeAssignor",
]);

keys! {
    /// Where Kafka clients connect: HOST:PORT, or several as NAME://HOST:PORT,… Port 0 chooses a free port.
    listen: String, "listen" = "127.0.0.1:9092", Kind::Listeners;
    /// The address advertised to clients; several as in listen. Empty: the address they connected to.
    advertised_address: Option<String>, "advertised.address" = "", Kind::OptionalAddress;
    /// Whether listeners without authentication may use addresses other than loopback.
    insecure: bool, "insecure" = "false", Kind::Bool;
    /// The security protocols of named listeners, as NAME:PROTOCOL,NAME:PROTOCOL.
    listener_security_protocol_map: String, "listener.security.protocol.map" = "", Kind::Text;
    /// The broker's certificate chain; PEM.
    ssl_certificate_location: String, "ssl.certificate.location" = "", Kind::Text;
    /// The private key of the broker's certificate; PEM.
    ssl_key_location: String, "ssl.key.location" = "", Kind::Text;
    /// The CA certificates that verify clients and other brokers; PEM.
    ssl_ca_location: String, "ssl.ca.location" = "", Kind::Text;
    /// The broker's key and certificates in PKCS12, JKS or PEM; instead of ssl.certificate.location.
    ssl_keystore_location: String, "ssl.keystore.location" = "", Kind::Text;
    /// No effect: Klamm detects the key store's type from its content.
    ssl_keystore_type: String, "ssl.keystore.type" = "JKS", STORE_TYPES;
    /// The key store's password.
    ssl_keystore_password: String, "ssl.keystore.password" = "", Kind::Secret;
    /// The private key's password. Empty: the key store's.
    ssl_key_password: String, "ssl.key.password" = "", Kind::Secret;
    /// The broker's certificate chain as PEM text; instead of a file.
    ssl_keystore_certificate_chain: String, "ssl.keystore.certificate.chain" = "", Kind::Secret;
    /// The private key of ssl.keystore.certificate.chain as PEM text.
    ssl_keystore_key: String, "ssl.keystore.key" = "", Kind::Secret;
    /// The trusted certificates in PKCS12, JKS or PEM; instead of ssl.ca.location.
    ssl_truststore_location: String, "ssl.truststore.location" = "", Kind::Text;
    /// No effect: Klamm detects the trust store's type from its content.
    ssl_truststore_type: String, "ssl.truststore.type" = "JKS", STORE_TYPES;
    /// The trust store's password. Empty: its integrity is not checked.
    ssl_truststore_password: String, "ssl.truststore.password" = "", Kind::Secret;
    /// The trusted certificates as PEM text; instead of a file.
    ssl_truststore_certificates: String, "ssl.truststore.certificates" = "", Kind::Secret;
    /// Whether clients present a certificate.
    ssl_client_auth: String, "ssl.client.auth" = "none", Kind::Word(&["none", "requested", "required"]);
    /// How certificate subjects map to principals: DEFAULT, or RULE:PATTERN/REPLACEMENT/, as in Kafka.
    ssl_principal_mapping_rules: String, "ssl.principal.mapping.rules" = "DEFAULT", Kind::Text;
    /// The versions of TLS that the broker accepts. Empty: all.
    ssl_enabled_protocols: String, "ssl.enabled.protocols" = "TLSv1.2,TLSv1.3", Kind::Words(CipherSuites::PROTOCOLS);
    /// The cipher suites that the broker accepts. Empty: all.
    ssl_cipher_suites: String, "ssl.cipher.suites" = "", Kind::Words(CipherSuites::NAMES);
    /// The SASL mechanisms that clients may use.
    sasl_enabled_mechanisms: String, "sasl.enabled.mechanisms" = "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER",
        Kind::Words(&["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER", "GSSAPI"]);
    /// A super user, created if the cluster has no users yet: NAME:PASSWORD.
    sasl_first_user: String, "sasl.first.user" = "", Kind::Secret;
    /// Users as NAME:PASSWORD,…, created if the cluster has no users yet. They have no special permissions.
    sasl_initial_users: String, "sasl.initial.users" = "", Kind::Secret;
    /// The only PLAIN users: NAME:PASSWORD,… Empty: those in sasl.jaas.location, else the cluster's users.
    sasl_plain_users: String, "sasl.plain.users" = "", Kind::Secret;
    /// A Kafka JAAS file, whose PlainLoginModule defines the only PLAIN users, and Krb5LoginModule the keytab.
    sasl_jaas_location: String, "sasl.jaas.location" = "", Kind::Text;
    /// The broker's keytab for GSSAPI. Empty: that of the Krb5LoginModule in sasl.jaas.location.
    sasl_kerberos_keytab: String, "sasl.kerberos.keytab" = "", Kind::Text;
    /// The broker's Kerberos principal. Empty: any in the keytab that has the service name.
    sasl_kerberos_principal: String, "sasl.kerberos.principal" = "", Kind::Text;
    /// The first component of the broker's Kerberos principal, if no principal is set.
    sasl_kerberos_service_name: String, "sasl.kerberos.service.name" = "kafka", Kind::Text;
    /// The rules that map a Kerberos principal to a user name, as in Kafka.
    sasl_kerberos_principal_to_local_rules: String, "sasl.kerberos.principal.to.local.rules" = "DEFAULT", Kind::Text;
    /// The JWKS URL of the OAUTHBEARER token issuer: https://… or file:///…. Empty: OAUTHBEARER is disabled.
    sasl_oauthbearer_jwks_endpoint_url: String, "sasl.oauthbearer.jwks.endpoint.url" = "", Kind::Text;
    /// How often the JWKS is refreshed.
    sasl_oauthbearer_jwks_endpoint_refresh_ms: u64, "sasl.oauthbearer.jwks.endpoint.refresh.ms" = "3600000",
        Kind::Millis { min: 1000, max: MILLIS_MAX };
    /// The issuer that tokens must have. It is required with a JWKS URL.
    sasl_oauthbearer_expected_issuer: String, "sasl.oauthbearer.expected.issuer" = "", Kind::Text;
    /// The accepted token audiences, or * for any. Empty: tokens must have no audience.
    sasl_oauthbearer_expected_audience: String, "sasl.oauthbearer.expected.audience" = "", Kind::Text;
    /// The claim of a token that names the user.
    sasl_oauthbearer_sub_claim_name: String, "sasl.oauthbearer.sub.claim.name" = "sub", Kind::Text;
    /// The start of all user names from tokens and single sign-on, which keeps them apart from other users.
    sasl_oauthbearer_sub_prefix: String, "sasl.oauthbearer.sub.prefix" = "", Kind::Text;
    /// The claim that names the user if a token lacks the usual one, such as client_id. Empty: none.
    sasl_oauthbearer_fallback_claim_name: String, "sasl.oauthbearer.fallback.claim.name" = "", Kind::Text;
    /// The start of names from the fallback claim. No other token may have such a name.
    sasl_oauthbearer_fallback_prefix: String, "sasl.oauthbearer.fallback.prefix" = "", Kind::Text;
    /// Users with a password who may also log in through the identity provider, comma-separated.
    sasl_oauthbearer_shared_users: String, "sasl.oauthbearer.shared.users" = "", Kind::Text;
    /// Whether a user name from the claim email needs the claim email_verified. If present, that must be true.
    sasl_oauthbearer_require_verified_email: bool, "sasl.oauthbearer.require.verified.email" = "true", Kind::Bool;
    /// The claim that lists the user's groups, such as groups or realm_access.roles. Empty: no groups.
    sasl_oauthbearer_groups_claim_name: String, "sasl.oauthbearer.groups.claim.name" = "", Kind::Text;
    /// The allowed clock skew between the token issuer and the broker, in seconds.
    sasl_oauthbearer_clock_skew_seconds: i64, "sasl.oauthbearer.clock.skew.seconds" = "30", Kind::Int { min: 0, max: 3600 };
    /// Who may use delegation tokens. no-bearer: all but those who log in with OAUTHBEARER.
    klamm_delegation_tokens: String, "klamm.delegation.tokens" = "no-bearer", Kind::Word(&["enabled", "no-bearer", "disabled"]);
    /// How long a SASL session lasts before the client must reauthenticate. 0: no limit.
    connections_max_reauth_ms: u64, "connections.max.reauth.ms" = "0", Kind::Millis { min: 0, max: MILLIS_MAX };
    /// How requests are authorized: acls, or none. auto: acls if a listener authenticates clients.
    authorization: String, "authorization" = "auto", Kind::Word(&["auto", "acls", "none"]);
    /// Users that bypass ACLs: User:alice;User:bob.
    super_users: String, "super.users" = "", Kind::Text;
    /// Whether resources without any ACL are open to everyone.
    allow_everyone_if_no_acl_found: bool, "allow.everyone.if.no.acl.found" = "false", Kind::Bool;
    /// A topic that receives the audit events in OCSF; clients can't change it. Empty: events are only logged.
    audit_topic: String, "audit.topic" = "", Kind::Text;
    /// The OAuth token endpoints that mirrors may call: URLs, comma-separated.
    klamm_mirror_allowed_token_urls: String, "klamm.mirror.allowed.token.urls" = "", Kind::Text;
    /// Hosts where mirrors may use the broker's AWS credentials, comma-separated. .example.com: subdomains.
    klamm_mirror_allowed_aws_hosts: String, "klamm.mirror.allowed.aws.hosts" = "", Kind::Text;
    /// Hosts where mirrors may log in with Kerberos, comma-separated. .example.com: subdomains.
    klamm_mirror_allowed_kerberos_hosts: String, "klamm.mirror.allowed.kerberos.hosts" = "", Kind::Text;
    /// The keytab with which mirrors log in at their sources. Empty: the broker's ticket cache.
    klamm_mirror_kerberos_keytab: String, "klamm.mirror.kerberos.keytab" = "", Kind::Text;
    /// The Kerberos principal of mirrors. Empty: the keytab's first, or the ticket cache's.
    klamm_mirror_kerberos_principal: String, "klamm.mirror.kerberos.principal" = "", Kind::Text;
    /// The Kerberos service name of the brokers that mirrors copy from.
    klamm_mirror_kerberos_service_name: String, "klamm.mirror.kerberos.service.name" = "kafka", Kind::Text;
    /// The HTTP address for health, metrics and administration. Disabled if empty, or if the default is in use.
    http: String, "http" = "127.0.0.1:8080", Kind::Optional(&Kind::Address);
    /// More host names for unauthenticated HTTP requests, comma-separated. .example.com: subdomains. *: any.
    http_allowed_hosts: String, "http.allowed.hosts" = "", Kind::Text;
    /// The web console at the HTTP address. read-only: it makes no changes.
    http_console: String, "http.console" = "on", Kind::Word(&["on", "read-only", "off"]);
    /// The cluster's name in the console, such as production. Without it, the console shows the cluster's id.
    http_console_name: String, "http.console.name" = "", Kind::Text;
    /// The time between two of the 360 points that the broker keeps for the console's charts.
    http_history_interval_ms: u64, "http.history.interval.ms" = "10000", Kind::Millis { min: 100, max: 3_600_000 };
    /// An additional path prefix for HTTP, for a reverse proxy that does not strip it: /kafka.
    http_path_prefix: String, "http.path.prefix" = "", Kind::Text;
    /// Proxies whose X-Forwarded-For names the client: addresses or CIDR ranges, comma-separated.
    http_trusted_proxies: String, "http.trusted.proxies" = "", Kind::Text;
    /// The URL of the OpenID provider for the console's single sign-on. Empty: disabled.
    http_oidc_issuer: String, "http.oidc.issuer" = "", Kind::Text;
    /// The console's client id at the OpenID provider.
    http_oidc_client_id: String, "http.oidc.client.id" = "", Kind::Text;
    /// The console's client secret. Empty: the console is a public client.
    http_oidc_client_secret: String, "http.oidc.client.secret" = "", Kind::Secret;
    /// The scopes that single sign-on requests.
    http_oidc_scopes: String, "http.oidc.scopes" = "openid,profile,email", Kind::Text;
    /// The console's public URL, for the redirect from the provider. Empty: taken from each request.
    http_oidc_console_url: String, "http.oidc.console.url" = "", Kind::Text;
    /// The group that a user needs for single sign-on. Empty: all of the provider's users may log in.
    http_oidc_required_group: String, "http.oidc.required.group" = "", Kind::Text;
    /// How long a single sign-on session lasts. It keeps the groups that the user had at login.
    http_oidc_session_ms: u64, "http.oidc.session.ms" = "3600000", Kind::Millis { min: 1000, max: 43_200_000 };
    /// An additional HTTP address for only the schema registry, such as 127.0.0.1:8081. Empty: disabled.
    registry: String, "registry" = "", Kind::Optional(&Kind::Address);
    /// An external schema registry for REST records, filters and SQL: http(s)://USER:PASSWORD@HOST:PORT.
    registry_url: String, "registry.url" = "", Kind::Secret;
    /// The CA certificates that verify registry.url; PEM. Empty: the system's.
    registry_ca: String, "registry.ca" = "", Kind::Text;
    /// The gRPC address, such as 127.0.0.1:50051. Empty: disabled.
    grpc: String, "grpc" = "", Kind::Optional(&Kind::Address);
    /// The address for SQL over the PostgreSQL protocol, such as 127.0.0.1:5432. Empty: disabled.
    postgres: String, "postgres" = "", Kind::Optional(&Kind::Address);
    /// Whether a broker that was built with SQL runs statements and materialized views.
    sql_enable: bool, "sql.enable" = "true", Kind::Bool;
    /// The directory or object store for SQL tables. Empty: sql, in the data directory or the object store.
    sql_store: String, "sql.store" = "", Kind::Text;
    /// Directories and URLs, comma-separated, whose files SQL may use. Users need ACLs on topic __sql-files.
    sql_files: String, "sql.files" = "", Kind::Text;
    /// The memory limit of all statements together. Materialized views get the same amount again.
    sql_memory_bytes: usize, "sql.memory.bytes" = "1GiB", Kind::Bytes { min: 32 * MIB, max: 1 << 42 };
    /// The maximum number of concurrent statements; further ones wait.
    sql_statements_max: usize, "sql.statements.max" = "8", Kind::Int { min: 1, max: 256 };
    /// The scheduling priority of statements; with idle they get only spare CPU time (on Linux).
    sql_priority: String, "sql.priority" = "idle", Kind::Word(&["idle", "normal"]);
    /// A statement is stopped after this time.
    sql_timeout_ms: u64, "sql.timeout.ms" = "300000", Kind::Millis { min: 1, max: MILLIS_MAX };
    /// The output directory of clients/web/build: SQL in the browser, served over HTTP at /sql/.
    sql_web: String, "sql.web" = "", Kind::Text;
    /// The folder or object store for Iceberg tables. Empty: iceberg, in the object store or the data directory.
    iceberg_store: String, "iceberg.store" = "", Kind::Stores;
    /// The URL of an outside Iceberg REST catalog, which gets each commit too. Empty: none.
    iceberg_catalog_url: String, "iceberg.catalog.url" = "", Kind::Text;
    /// The warehouse to request from the outside catalog.
    iceberg_catalog_warehouse: String, "iceberg.catalog.warehouse" = "", Kind::Text;
    /// The namespace of the tables in the outside catalog.
    iceberg_catalog_namespace: String, "iceberg.catalog.namespace" = "topics", Kind::Text;
    /// A bearer token for the outside catalog.
    iceberg_catalog_token: String, "iceberg.catalog.token" = "", Kind::Secret;
    /// OAuth client credentials for the outside catalog, as ID:SECRET.
    iceberg_catalog_credential: String, "iceberg.catalog.credential" = "", Kind::Secret;
    /// The OAuth scope to request with iceberg.catalog.credential.
    iceberg_catalog_scope: String, "iceberg.catalog.scope" = "", Kind::Text;
    /// The OAuth token endpoint for iceberg.catalog.credential. Empty: the outside catalog's own.
    iceberg_catalog_token_url: String, "iceberg.catalog.token.url" = "", Kind::Text;
    /// The AWS service for which requests to the outside catalog are signed: glue or s3tables. Empty: none.
    iceberg_catalog_sigv4_service: String, "iceberg.catalog.sigv4.service" = "", Kind::Text;
    /// The AWS region of those signatures. Empty: the region in iceberg.catalog.url.
    iceberg_catalog_sigv4_region: String, "iceberg.catalog.sigv4.region" = "", Kind::Text;
    /// Whether HTTP, gRPC and PostgreSQL's protocol use TLS. auto: beyond loopback, if a listener does.
    http_ssl: String, "http.ssl" = "auto", TLS_MODES;
    /// The data directory.
    data: PathBuf, "data" = "./klamm-data", Kind::Folder;
    /// The stores for all data, such as s3://BUCKET/PREFIX. Empty: the data directory.
    store: String, "store" = "", Kind::Stores;
    /// The store for metadata and consumer groups. Empty: the first of store.
    store_meta: String, "store.meta" = "", Kind::Stores;
    /// The stores for records, the default first: one for each class, or several directories. Empty: as store.
    store_log: String, "store.log" = "", Kind::Stores;
    /// The store for snapshots and indexes. Empty: the first of store.
    store_index: String, "store.index" = "", Kind::Stores;
    /// A PostgreSQL or Redis for the newest writes to the object stores, for low latency. It can't be removed later.
    store_journal: String, "store.journal" = "", Kind::Stores;
    /// The cluster's stores that the configured ones replace, by the names that a refused start prints.
    store_replace: String, "store.replace" = "", Kind::Text;
    /// The peer addresses of all brokers of a cluster on local disks: a:9093,b:9093,c:9093.
    cluster_brokers: String, "cluster.brokers" = "", Kind::Text;
    /// The peer addresses of some brokers of a cluster on local disks; the others are discovered.
    cluster_seeds: String, "cluster.seeds" = "", Kind::Text;
    /// Further data directories for the replicas of a cluster's broker, beside data: /disk2,/disk3.
    cluster_data_dirs: String, "cluster.data.dirs" = "", Kind::Text;
    /// How many brokers bootstrap the cluster of cluster.seeds. 0: join, or wait for klamm cluster init.
    cluster_bootstrap_expect: usize, "cluster.bootstrap.expect" = "0", Kind::Int { min: 0, max: 1000 };
    /// The shared secret of a cluster on local disks. Empty: anyone who reaches its brokers can join.
    cluster_secret: String, "cluster.secret" = "", Kind::Secret;
    /// Whether this process is only a seed: brokers discover each other at its peer.listen. It serves no clients.
    cluster_seed_only: bool, "cluster.seed.only" = "false", Kind::Bool;
    /// This broker's id. Empty: its position in cluster.brokers, else its previous id, else a new one.
    node_id: Option<i64>, "node.id" = "", Kind::Optional(&Kind::Int { min: 0, max: INT_MAX });
    /// This broker's rack. The shards of a cluster are spread over the racks.
    broker_rack: String, "broker.rack" = "", Kind::Text;
    /// Lets consumers with client.rack fetch from a broker in their rack. Empty: they fetch from leaders.
    replica_selector_class: String, "replica.selector.class" = "",
        Kind::Optional(&Kind::Word(&["org.apache.kafka.common.replica.RackAwareReplicaSelector"]));
    /// The zone of each listener's clients, as LISTENER:ZONE, comma-separated. A zone is a broker.rack.
    klamm_zone_listeners: String, "klamm.zone.listeners" = "", Kind::Text;
    /// The zone of the clients in each subnet, as CIDR=ZONE, comma-separated. A zone is a broker.rack.
    klamm_zone_subnets: String, "klamm.zone.subnets" = "", Kind::Text;
    /// The mean time between a broker's small puts to an object store; 0: no limit. Empty: 250 in new clusters.
    klamm_put_interval_ms: Option<i64>, "klamm.put.interval.ms" = "", Kind::Optional(&Kind::Millis { min: 0, max: 1500 });
    /// A broker's most small puts a second for waiting clients. Empty: 20 in new clusters without an interval.
    klamm_put_max_per_second: Option<i64>, "klamm.put.max.per.second" = "", Kind::Optional(&Kind::Int { min: 1, max: 1000 });
    /// The same ceiling in dollars a month, for all brokers together. If both are set, the lower one counts.
    klamm_put_max_dollars: Option<i64>, "klamm.put.max.dollars" = "", Kind::Optional(&Kind::Int { min: 1, max: 1_000_000 });
    /// Bytes a second up to which one broker owns all object shards. Empty: 8MiB at put intervals over 250 ms.
    klamm_consolidate_bytes: Option<i64>, "klamm.consolidate.bytes" = "", Kind::Optional(&Kind::Bytes { min: 0, max: 1 << 40 });
    /// A shard writes small requests at most once in this time; 0: at once. Empty: as clients allow, up to 5 ms.
    klamm_write_interval_ms: Option<i64>, "klamm.write.interval.ms" = "", Kind::Optional(&Kind::Millis { min: 0, max: 100 });
    /// Where other brokers connect, if there are any. Empty: the host of listen, and a free port.
    peer_listen: String, "peer.listen" = "", Kind::Optional(&Kind::Address);
    /// The host advertised to other brokers. Empty: the one advertised to clients.
    peer_host: String, "peer.host" = "", Kind::Text;
    /// Whether brokers use TLS between them. auto: if a listener does. true: also verified with ssl.ca.location.
    peer_ssl: String, "peer.ssl" = "auto", TLS_MODES;
    /// How long a broker, a link between brokers or a disk may be silent before shards move.
    klamm_fencing_timeout_ms: u64, "klamm.fencing.timeout.ms" = "3000", Kind::Millis { min: 2000, max: 50_000 };
    /// When a lost broker's replicas are rebuilt; 0 for never. Empty: 15 minutes.
    klamm_repair_after_ms: Option<i64>, "klamm.repair.after.ms" = "", Kind::Optional(&Kind::Millis { min: 0, max: MILLIS_MAX });
    /// Whether repairs and the automatic balancing of disks are suspended. Set it for the whole cluster.
    klamm_maintenance: bool, "klamm.maintenance" = "false", Kind::Bool;
    /// The limit, in bytes per second, for copying the replicas that move to this broker.
    klamm_placement_bytes_per_second: u64, "klamm.placement.bytes.per.second" = "100MiB", Kind::Bytes { min: 1, max: i64::MAX };
    /// Whether the controller moves shards from busy brokers to less busy ones.
    auto_leader_rebalance_enable: bool, "auto.leader.rebalance.enable" = "true", Kind::Bool;
    /// The window in which load is measured. A shard moves after four unbalanced windows in a row.
    klamm_balance_interval_ms: u64, "klamm.balance.interval.ms" = "30000", Kind::Millis { min: 1000, max: MILLIS_MAX };
    /// The write rate, in bytes per second, below which no shard is moved off a broker to balance load.
    klamm_balance_min_bytes: u64, "klamm.balance.min.bytes" = "4MiB", Kind::Bytes { min: 1, max: i64::MAX };
    /// The price in dollars of a million puts, lists or copies in the object store, for the cost estimate.
    klamm_price_million_writes: f64, "klamm.price.million.writes" = "5", Kind::Float { max: 1_000_000 };
    /// The price in dollars of a million gets from the object store, for the cost estimate.
    klamm_price_million_reads: f64, "klamm.price.million.reads" = "0.4", Kind::Float { max: 1_000_000 };
    /// The price in dollars of keeping one GB in the object store for a month, for the cost estimate.
    klamm_price_gb_month: f64, "klamm.price.gb.month" = "0.023", Kind::Float { max: 1_000_000 };
    /// The price in dollars of one GB of traffic between zones, for the cost estimate.
    klamm_price_gb_cross_zone: f64, "klamm.price.gb.cross.zone" = "0.02", Kind::Float { max: 1_000_000 };
    /// Whether a topic is created when a client asks for one that does not exist.
    auto_create_topics_enable: bool, "auto.create.topics.enable" = "true", Kind::Bool;
    /// Whether topics can be deleted.
    delete_topic_enable: bool, "delete.topic.enable" = "true", Kind::Bool;
    /// The default number of partitions of a new topic.
    num_partitions: i32, "num.partitions" = "1", Kind::Int { min: 1, max: 10_000 };
    /// The default replication factor of a new topic. On the brokers' own disks, 1 and 2 give three replicas.
    default_replication_factor: i16, "default.replication.factor" = "1", Kind::Int { min: 1, max: i16::MAX as i64 };
    /// The largest record batch.
    message_max_bytes: usize, "message.max.bytes" = "1048588", Kind::Bytes { min: 1024, max: INT_MAX };
    /// The largest record of a compressed batch, after decompression.
    max_decompressed_message_bytes: usize, "max.decompressed.message.bytes" = "2147483639",
        Kind::Bytes { min: 1, max: INT_MAX - 8 };
    /// How records are compressed; producer keeps the producer's codec.
    compression_type: String, "compression.type" = "producer",
        Kind::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]);
    /// The level of gzip, if compression.type is gzip: 1 to 9, or -1 for its own default.
    compression_gzip_level: i32, "compression.gzip.level" = "-1", Kind::Int { min: -1, max: 9 };
    /// No effect: the lz4 library has one compression level.
    compression_lz4_level: i32, "compression.lz4.level" = "9", Kind::Int { min: 1, max: 17 };
    /// The level of zstd, if compression.type is zstd.
    compression_zstd_level: i32, "compression.zstd.level" = "3", Kind::Int { min: -131_072, max: 22 };
    /// The cleanup of old records: delete, by age and size; compact, to the latest for each key; or both.
    log_cleanup_policy: String, "log.cleanup.policy" = "delete", Kind::Words(&["delete", "compact"]);
    /// How long records are kept; -1 for no limit. Empty: log.retention.minutes applies.
    log_retention_ms: Option<i64>, "log.retention.ms" = "", Kind::Optional(&Kind::Millis { min: -1, max: i64::MAX });
    /// How long records are kept, in minutes; -1 for no limit. Empty: log.retention.hours applies.
    log_retention_minutes: Option<i64>, "log.retention.minutes" = "", Kind::Optional(&Kind::Int { min: -1, max: INT_MAX });
    /// How long records are kept, in hours; -1 for no limit.
    log_retention_hours: i32, "log.retention.hours" = "168", Kind::Int { min: -1, max: INT_MAX };
    /// How many bytes of a partition are kept; -1 for no limit.
    log_retention_bytes: i64, "log.retention.bytes" = "-1", Kind::Bytes { min: -1, max: i64::MAX };
    /// How often partitions are checked for records beyond their retention.
    log_retention_check_interval_ms: u64, "log.retention.check.interval.ms" = "300000", Kind::Millis { min: 1, max: MILLIS_MAX };
    /// The pause between two rounds of log compaction.
    log_cleaner_backoff_ms: u64, "log.cleaner.backoff.ms" = "15000", Kind::Millis { min: 1, max: MILLIS_MAX };
    /// The memory for record keys during log compaction; each key takes about 48 bytes.
    log_cleaner_dedupe_buffer_size: usize, "log.cleaner.dedupe.buffer.size" = "134217728", Kind::Bytes { min: MIB, max: i64::MAX };
    /// How long compaction keeps a tombstone.
    log_cleaner_delete_retention_ms: i64, "log.cleaner.delete.retention.ms" = "86400000", Kind::Millis { min: 0, max: i64::MAX };
    /// The fraction of a partition that must be uncompacted before compaction runs: a number from 0 to 1.
    log_cleaner_min_cleanable_ratio: f64, "log.cleaner.min.cleanable.ratio" = "0.5", Kind::Float { max: 1 };
    /// Records younger than this are not compacted.
    log_cleaner_min_compaction_lag_ms: i64, "log.cleaner.min.compaction.lag.ms" = "0", Kind::Millis { min: 0, max: i64::MAX };
    /// Records older than this are compacted, however few there are.
    log_cleaner_max_compaction_lag_ms: i64, "log.cleaner.max.compaction.lag.ms" = "9223372036854775807",
        Kind::Millis { min: 1, max: i64::MAX };
    /// How often the bytes of deleted records are removed from the stores; 0 for never.
    klamm_erase_interval_ms: u64, "klamm.erase.interval.ms" = "86400000", Kind::Millis { min: 0, max: MILLIS_MAX };
    /// How long segments that nothing refers to stay in a remote store; at most klamm.erase.interval.ms.
    klamm_sweep_grace_ms: u64, "klamm.sweep.grace.ms" = "3600000", Kind::Millis { min: 0, max: MILLIS_MAX };
    /// Segments that nothing refers to are not deleted if they exceed this share of their shard.
    klamm_sweep_max_percent: u64, "klamm.sweep.max.percent" = "50", Kind::Int { min: 0, max: 100 };
    /// The age at which a disk sorts files by partition; 0: never. Empty: 1 hour, where replays are likely.
    klamm_reorder_after_ms: Option<i64>, "klamm.reorder.after.ms" = "", Kind::Optional(&Kind::Millis { min: 0, max: MILLIS_MAX });
    /// In the storage class tiered, how long records stay on the brokers' disks; -2 for their whole retention.
    log_local_retention_ms: i64, "log.local.retention.ms" = "-2", Kind::Millis { min: -2, max: i64::MAX };
    /// In the storage class tiered, how many bytes of a partition stay on the brokers' disks; -2 for all.
    log_local_retention_bytes: i64, "log.local.retention.bytes" = "-2", Kind::Bytes { min: -2, max: i64::MAX };
    /// In the storage class tiered, how often complete segments are copied to the object store.
    remote_log_manager_task_interval_ms: u64, "remote.log.manager.task.interval.ms" = "30000", Kind::Millis { min: 1, max: MILLIS_MAX };
    /// The timestamp type of records: CreateTime is the producer's, LogAppendTime the broker's.
    log_message_timestamp_type: String, "log.message.timestamp.type" = "CreateTime",
        Kind::Word(&["CreateTime", "LogAppendTime"]);
    /// How far a record's timestamp may be behind the broker's.
    log_message_timestamp_before_max_ms: i64, "log.message.timestamp.before.max.ms" = "9223372036854775807",
        Kind::Millis { min: 0, max: i64::MAX };
    /// How far a record's timestamp may be ahead of the broker's.
    log_message_timestamp_after_max_ms: i64, "log.message.timestamp.after.max.ms" = "3600000",
        Kind::Millis { min: 0, max: i64::MAX };
    /// How many replicas must have a batch before an acks=all response, at most those that a partition has.
    min_insync_replicas: i32, "min.insync.replicas" = "1", Kind::Int { min: 1, max: INT_MAX };
    /// The limit, in bytes per second, for copying replicas and partitions to this broker.
    follower_replication_throttled_rate: u64, "follower.replication.throttled.rate" = "9223372036854775807",
        Kind::Bytes { min: 0, max: i64::MAX };
    /// The limit, in bytes per second, for copying partitions from this broker to others.
    leader_replication_throttled_rate: u64, "leader.replication.throttled.rate" = "9223372036854775807",
        Kind::Bytes { min: 0, max: i64::MAX };
    /// The limit, in bytes per second, for copying partitions between the stores of this broker.
    replica_alter_log_dirs_io_max_bytes_per_second: u64, "replica.alter.log.dirs.io.max.bytes.per.second" = "9223372036854775807",
        Kind::Bytes { min: 0, max: i64::MAX };
    /// The largest request. A connection that announces a larger one is closed.
    socket_request_max_bytes: usize, "socket.request.max.bytes" = "104857600", Kind::Bytes { min: 1024, max: INT_MAX };
    /// The connection limit; the default is capped by the open file limit. Further connections are closed.
    max_connections: usize, "max.connections" = "20000", Kind::Int { min: 1, max: INT_MAX };
    /// The connection limit for each IP address. Further connections are closed.
    max_connections_per_ip: usize, "max.connections.per.ip" = "10000", Kind::Int { min: 1, max: INT_MAX };
    /// After this time without traffic a connection is closed.
    connections_max_idle_ms: u64, "connections.max.idle.ms" = "600000", Kind::Millis { min: 1000, max: MILLIS_MAX };
    /// After this time without a write, an idempotent producer's state expires.
    producer_id_expiration_ms: u64, "producer.id.expiration.ms" = "86400000", Kind::Millis { min: 1, max: INT_MAX };
    /// The longest transaction.timeout.ms that a producer may ask for.
    transaction_max_timeout_ms: i32, "transaction.max.timeout.ms" = "900000", Kind::Millis { min: 1, max: INT_MAX };
    /// After this time without a transaction, a transactional id expires.
    transactional_id_expiration_ms: i64, "transactional.id.expiration.ms" = "604800000", Kind::Millis { min: 1, max: INT_MAX };
    /// The largest fetch response.
    fetch_max_bytes: usize, "fetch.max.bytes" = "57671680", Kind::Bytes { min: 1024, max: INT_MAX };
    /// The maximum number of incremental fetch sessions.
    max_incremental_fetch_session_cache_slots: usize, "max.incremental.fetch.session.cache.slots" = "1000",
        Kind::Int { min: 0, max: 1_000_000 };
    /// How long the first rebalance of a group waits for more members.
    group_initial_rebalance_delay_ms: u64, "group.initial.rebalance.delay.ms" = "3000", Kind::Millis { min: 0, max: INT_MAX };
    /// The shortest session timeout that a member of a group may ask for.
    group_min_session_timeout_ms: i32, "group.min.session.timeout.ms" = "6000", Kind::Millis { min: 1, max: INT_MAX };
    /// The longest session timeout that a member of a group may ask for.
    group_max_session_timeout_ms: i32, "group.max.session.timeout.ms" = "1800000", Kind::Millis { min: 1, max: INT_MAX };
    /// How many members a group may have.
    group_max_size: usize, "group.max.size" = "2147483647", Kind::Int { min: 1, max: INT_MAX };
    /// The default session timeout in groups of the consumer protocol (KIP-848).
    group_consumer_session_timeout_ms: i32, "group.consumer.session.timeout.ms" = "45000", Kind::Millis { min: 1, max: INT_MAX };
    /// The shortest consumer.session.timeout.ms that a group may be given.
    group_consumer_min_session_timeout_ms: i32, "group.consumer.min.session.timeout.ms" = "45000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The longest consumer.session.timeout.ms that a group may be given.
    group_consumer_max_session_timeout_ms: i32, "group.consumer.max.session.timeout.ms" = "60000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The default heartbeat interval in groups of the consumer protocol.
    group_consumer_heartbeat_interval_ms: i32, "group.consumer.heartbeat.interval.ms" = "5000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The shortest consumer.heartbeat.interval.ms that a group may be given.
    group_consumer_min_heartbeat_interval_ms: i32, "group.consumer.min.heartbeat.interval.ms" = "5000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The longest consumer.heartbeat.interval.ms that a group may be given.
    group_consumer_max_heartbeat_interval_ms: i32, "group.consumer.max.heartbeat.interval.ms" = "15000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// How many members a group of the consumer protocol may have.
    group_consumer_max_size: usize, "group.consumer.max.size" = "2147483647", Kind::Int { min: 1, max: INT_MAX };
    /// The assignors that members may choose with group.remote.assignor; the first is the default.
    group_consumer_assignors: String, "group.consumer.assignors" = "uniform,range", ASSIGNORS;
    /// Whether groups with members may change from the classic to the consumer protocol (upgrade), and back.
    group_consumer_migration_policy: String, "group.consumer.migration.policy" = "bidirectional",
        Kind::Word(&["bidirectional", "upgrade", "downgrade", "disabled"]);
    /// The default minimum time between two assignments of a large consumer group.
    group_consumer_assignment_interval_ms: i32, "group.consumer.assignment.interval.ms" = "1000",
        Kind::Millis { min: 0, max: INT_MAX };
    /// The shortest consumer.assignment.interval.ms that a group may be given.
    group_consumer_min_assignment_interval_ms: i32, "group.consumer.min.assignment.interval.ms" = "0",
        Kind::Millis { min: 0, max: INT_MAX };
    /// The longest consumer.assignment.interval.ms that a group may be given.
    group_consumer_max_assignment_interval_ms: i32, "group.consumer.max.assignment.interval.ms" = "15000",
        Kind::Millis { min: 0, max: INT_MAX };
    /// The default session timeout in share groups (KIP-932).
    group_share_session_timeout_ms: i32, "group.share.session.timeout.ms" = "45000", Kind::Millis { min: 1, max: INT_MAX };
    /// The shortest share.session.timeout.ms that a group may be given.
    group_share_min_session_timeout_ms: i32, "group.share.min.session.timeout.ms" = "45000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The longest share.session.timeout.ms that a group may be given.
    group_share_max_session_timeout_ms: i32, "group.share.max.session.timeout.ms" = "60000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The default heartbeat interval in share groups.
    group_share_heartbeat_interval_ms: i32, "group.share.heartbeat.interval.ms" = "5000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The shortest share.heartbeat.interval.ms that a group may be given.
    group_share_min_heartbeat_interval_ms: i32, "group.share.min.heartbeat.interval.ms" = "5000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The longest share.heartbeat.interval.ms that a group may be given.
    group_share_max_heartbeat_interval_ms: i32, "group.share.max.heartbeat.interval.ms" = "15000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// How long a member of a share group may hold a record, by default.
    group_share_record_lock_duration_ms: i32, "group.share.record.lock.duration.ms" = "30000",
        Kind::Millis { min: 1_000, max: 3_600_000 };
    /// The shortest share.record.lock.duration.ms that a group may be given.
    group_share_min_record_lock_duration_ms: i32, "group.share.min.record.lock.duration.ms" = "15000",
        Kind::Millis { min: 1_000, max: 30_000 };
    /// The longest share.record.lock.duration.ms that a group may be given.
    group_share_max_record_lock_duration_ms: i32, "group.share.max.record.lock.duration.ms" = "60000",
        Kind::Millis { min: 30_000, max: 3_600_000 };
    /// The default maximum number of times that a share group delivers a record.
    group_share_delivery_count_limit: i32, "group.share.delivery.count.limit" = "5", Kind::Int { min: 2, max: 10 };
    /// The lowest share.delivery.count.limit that a group may be given.
    group_share_min_delivery_count_limit: i32, "group.share.min.delivery.count.limit" = "2", Kind::Int { min: 2, max: 5 };
    /// The highest share.delivery.count.limit that a group may be given.
    group_share_max_delivery_count_limit: i32, "group.share.max.delivery.count.limit" = "10", Kind::Int { min: 5, max: 25 };
    /// How many records of a partition the members of a share group may hold together, by default.
    group_share_partition_max_record_locks: i32, "group.share.partition.max.record.locks" = "2000",
        Kind::Int { min: 100, max: 10_000 };
    /// The lowest share.partition.max.record.locks that a group may be given.
    group_share_min_partition_max_record_locks: i32, "group.share.min.partition.max.record.locks" = "100",
        Kind::Int { min: 100, max: 2_000 };
    /// The highest share.partition.max.record.locks that a group may be given.
    group_share_max_partition_max_record_locks: i32, "group.share.max.partition.max.record.locks" = "4000",
        Kind::Int { min: 2_000, max: 10_000 };
    /// How many members a share group may have.
    group_share_max_size: i32, "group.share.max.size" = "200", Kind::Int { min: 1, max: 1_000 };
    /// The maximum number of share sessions on a broker. A member has one with each leader that it reads from.
    group_share_max_share_sessions: i32, "group.share.max.share.sessions" = "2000", Kind::Int { min: 1, max: INT_MAX };
    /// The required prefix of the name of a share group's dead-letter topic.
    errors_deadletterqueue_topic_name_prefix: String, "errors.deadletterqueue.topic.name.prefix" = "dlq.", Kind::Text;
    /// The default session timeout in streams groups (KIP-1071).
    group_streams_session_timeout_ms: i32, "group.streams.session.timeout.ms" = "45000", Kind::Millis { min: 1, max: INT_MAX };
    /// The shortest streams.session.timeout.ms that a group may be given.
    group_streams_min_session_timeout_ms: i32, "group.streams.min.session.timeout.ms" = "45000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The longest streams.session.timeout.ms that a group may be given.
    group_streams_max_session_timeout_ms: i32, "group.streams.max.session.timeout.ms" = "60000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The default heartbeat interval in streams groups.
    group_streams_heartbeat_interval_ms: i32, "group.streams.heartbeat.interval.ms" = "5000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The shortest streams.heartbeat.interval.ms that a group may be given.
    group_streams_min_heartbeat_interval_ms: i32, "group.streams.min.heartbeat.interval.ms" = "5000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The longest streams.heartbeat.interval.ms that a group may be given.
    group_streams_max_heartbeat_interval_ms: i32, "group.streams.max.heartbeat.interval.ms" = "15000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The maximum number of members of a streams group.
    group_streams_max_size: i32, "group.streams.max.size" = "2147483647", Kind::Int { min: 1, max: INT_MAX };
    /// The default number of standby replicas of each stateful task.
    group_streams_num_standby_replicas: i32, "group.streams.num.standby.replicas" = "0", Kind::Int { min: 0, max: INT_MAX };
    /// The highest streams.num.standby.replicas that a group may be given.
    group_streams_max_standby_replicas: i32, "group.streams.max.standby.replicas" = "2", Kind::Int { min: 0, max: INT_MAX };
    /// The default time that the first assignment of a streams group waits for more members.
    group_streams_initial_rebalance_delay_ms: i32, "group.streams.initial.rebalance.delay.ms" = "3000",
        Kind::Millis { min: 0, max: INT_MAX };
    /// The default minimum time between two assignments of a streams group.
    group_streams_assignment_interval_ms: i32, "group.streams.assignment.interval.ms" = "1000",
        Kind::Millis { min: 0, max: INT_MAX };
    /// The shortest streams.assignment.interval.ms that a group may be given.
    group_streams_min_assignment_interval_ms: i32, "group.streams.min.assignment.interval.ms" = "0",
        Kind::Millis { min: 0, max: INT_MAX };
    /// The longest streams.assignment.interval.ms that a group may be given.
    group_streams_max_assignment_interval_ms: i32, "group.streams.max.assignment.interval.ms" = "15000",
        Kind::Millis { min: 0, max: INT_MAX };
    /// The default interval at which the members of a streams group report their tasks' offsets.
    group_streams_task_offset_interval_ms: i32, "group.streams.task.offset.interval.ms" = "60000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The shortest streams.task.offset.interval.ms that a group may be given.
    group_streams_min_task_offset_interval_ms: i32, "group.streams.min.task.offset.interval.ms" = "15000",
        Kind::Millis { min: 1, max: INT_MAX };
    /// The default changelog lag, in offsets, up to which a member considers a task caught up.
    group_streams_acceptable_recovery_lag: i64, "group.streams.acceptable.recovery.lag" = "10000",
        Kind::Int { min: 0, max: i64::MAX };
    /// The client tags that the members of a streams group should have by default, separated by commas.
    group_streams_rack_aware_assignment_tags: String, "group.streams.rack.aware.assignment.tags" = "", Kind::Text;
    /// The task assignors that a streams group may choose. Klamm has only the sticky assignor.
    group_streams_assignors: String, "group.streams.assignors" = "sticky", Kind::Words(&["sticky"]);
    /// Without streams, streams groups are refused. classic and consumer are required; share has no effect.
    group_coordinator_rebalance_protocols: String, "group.coordinator.rebalance.protocols" = "classic,consumer,streams",
        Kind::Words(&["classic", "consumer", "share", "streams"]);
    /// The longest metadata that a client may commit with an offset, in UTF-16 units.
    offset_metadata_max_bytes: usize, "offset.metadata.max.bytes" = "4096", Kind::Int { min: 0, max: INT_MAX };
    /// How long the offsets of a group without members are kept, in minutes.
    offsets_retention_minutes: i32, "offsets.retention.minutes" = "10080", Kind::Int { min: 1, max: INT_MAX };
    /// How often committed offsets are checked for expiry.
    offsets_retention_check_interval_ms: u64, "offsets.retention.check.interval.ms" = "600000", Kind::Millis { min: 1, max: MILLIS_MAX };
    /// The default storage class of topics. Empty: that of the first store for records.
    klamm_storage_class: Option<StorageClass>, "klamm.storage.class" = "", Kind::Optional(&Kind::Word(&StorageClass::NAMES));
    /// The format level of a new cluster. Empty: the highest that this broker supports.
    klamm_format_level_initial: Option<i64>, "klamm.format.level.initial" = "", Kind::Optional(&FORMAT_LEVELS);
    /// The highest format level that this broker supports; the cluster can't exceed it. Empty: the newest.
    klamm_format_level_max: Option<i64>, "klamm.format.level.max" = "", Kind::Optional(&FORMAT_LEVELS);
    /// The core count that sets the number of shards. Empty: the cores available; 1 in an embedded broker.
    klamm_cores: Option<i64>, "klamm.cores" = "", Kind::Optional(&Kind::Int { min: 1, max: 4096 });
    /// Shards of each durable class per broker. Empty: on local disks by cores and directories; else 1.
    klamm_shards_per_broker: Option<i64>, "klamm.shards.per.broker" = "", Kind::Optional(&Kind::Int { min: 1, max: 64 });
    /// The minimum number of shards of each durable storage class in a cluster. Empty: 3, or 1 on local disks.
    klamm_shards_min: Option<i64>, "klamm.shards.min" = "", Kind::Optional(&Kind::Int { min: 1, max: 1000 });
    /// The memory budget for buffers. Empty: the cgroup's limit, or 1/32 of the machine's memory, at least 1 GiB.
    klamm_memory_bytes: Option<i64>, "klamm.memory.bytes" = "", Kind::Optional(&Kind::Bytes { min: 128 * MIB, max: 1 << 50 });
    /// The memory for topics, groups, schemas and producers. Empty: half of a set budget, or of the machine.
    klamm_memory_state_bytes: Option<i64>, "klamm.memory.state.bytes" = "", Kind::Optional(&Kind::Bytes { min: MIB, max: 1 << 50 });
    /// Below this free disk space, records are refused. Empty: 8 journal files, at most 1/4 of the disk.
    klamm_disk_min_free_bytes: Option<i64>, "klamm.disk.min.free.bytes" = "", Kind::Optional(&Kind::Bytes { min: 0, max: 1 << 50 });
    /// The pause between two scrubs, which verify this broker's disks and repair its replicas; 0 for none.
    klamm_scrub_interval_ms: u64, "klamm.scrub.interval.ms" = "604800000", Kind::Millis { min: 0, max: MILLIS_MAX };
    /// The read rate of a scrub, in bytes per second.
    klamm_scrub_bytes_per_second: u64, "klamm.scrub.bytes.per.second" = "8MiB", Kind::Bytes { min: 1024, max: i64::MAX };
    /// The maximum number of partitions, and of committed offsets and groups, that have series in /metrics.
    klamm_metrics_partitions_max: usize, "klamm.metrics.partitions.max" = "20000", Kind::Int { min: 0, max: INT_MAX };
    /// A shard's memory for recent records, which serves readers. Unless set, it grows for readers that lag.
    klamm_tail_bytes: usize, "klamm.tail.bytes" = "64MiB", Kind::Bytes { min: MIB, max: 1 << 40 };
    /// The size of the read cache for remote stores.
    klamm_cache_bytes: u64, "klamm.cache.bytes" = "128MiB", Kind::Bytes { min: 16 * MIB, max: 1 << 40 };
    /// The size of a journal file. In a local shard with over 256 files it grows, up to 16-fold and 1 GiB.
    klamm_journal_file_bytes: u64, "klamm.journal.file.bytes" = "64MiB", Kind::Bytes { min: MIB, max: 16 << 30 };
    /// The most that a shard keeps in store.journal while its object store is down. Empty: four journal files.
    klamm_journal_backlog_bytes: Option<i64>, "klamm.journal.backlog.bytes" = "", Kind::Optional(&Kind::Bytes { min: 2 * MIB, max: 1 << 40 });
    /// The log level, or levels by module, such as info,klamm_net=debug.
    klamm_log: String, "klamm.log" = "info", Kind::LogFilter;
    /// The log format: text, or json with one object per line.
    klamm_log_format: String, "klamm.log.format" = "text", Kind::Word(&["text", "json"]);
    /// A request that takes longer is logged. Waiting for records or for other members of a group does not count.
    klamm_log_slow_request_ms: u64, "klamm.log.slow.request.ms" = "1000", Kind::Millis { min: 1, max: MILLIS_MAX };
    /// The OTLP endpoint for traces, such as http://localhost:4318. Needs a binary with the feature traces.
    klamm_traces: String, "klamm.traces" = "", Kind::Text;
}
