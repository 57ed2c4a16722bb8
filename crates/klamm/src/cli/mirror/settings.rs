//! Builds a mirror's settings from the flags of `klamm mirror start`, and from the files and environment variables that they refer to.
//!
//! Contract: no error quotes an address, a URL, a user or the contents of a file, because any of them may contain a password.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser as _},
};
use klamm_api::mirror::{AWS_MSK_IAM, Part, Registry, Sasl, Secret, Settings, Source, Tls};
use klamm_node::Env;

use crate::cli::{
    CliError, InvalidValue, client_file, remote::addresses, say::print_stderr, tls_files::MIRROR_PASSWORDS,
    units,
};

/// The environment variable with the password of `--from-user`.
const PASSWORD_VARIABLE: &str = "KLAMM_MIRROR_PASSWORD";
/// The environment variable with the URL of the source's schema registry.
const REGISTRY_VARIABLE: &str = "KLAMM_MIRROR_REGISTRY";

/// The flags of `klamm mirror start`: the source cluster, and the data to copy.
#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    /// Brokers of the cluster to copy from
    #[arg(long, value_name = "HOST:PORT,…", required_unless_present = "from_config")]
    from: Option<String>,
    /// The topics to copy, also future ones; * stands for any characters [default: all]
    #[arg(short, long, alias = "topic", value_name = "TOPIC,…", value_delimiter = ',', value_parser = parse_topic_pattern)]
    topics: Vec<String>,
    /// The topics to leave out, in the same form
    #[arg(long, value_name = "TOPIC,…", value_delimiter = ',', value_parser = parse_topic_pattern)]
    exclude_topics: Vec<String>,
    /// The kinds of data to leave out
    #[arg(long, value_name = "PART,…", value_delimiter = ',', value_parser = skipped_part_parser())]
    skip: Vec<Part>,
    /// The most bytes per second that all brokers together copy, such as 50MiB
    #[arg(long, value_name = "RATE", value_parser = parse_throttle)]
    throttle: Option<u64>,
    /// How often topics, configurations, group offsets, ACLs and quotas are synced [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = parse_sync_interval)]
    sync_interval: Option<Duration>,
    /// The source's schema registry, unless the source is a Klamm; a URL with a password belongs in KLAMM_MIRROR_REGISTRY
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// Trust the CA certificates in this file for that registry
    #[arg(long, value_name = "FILE")]
    registry_ca: Option<PathBuf>,
    /// Connect to the source with TLS
    #[arg(long)]
    from_tls: bool,
    /// Connect to the source with TLS, and trust the CA certificates in this file (PEM, PKCS12 or JKS)
    #[arg(long, value_name = "FILE")]
    from_tls_ca: Option<PathBuf>,
    /// The client certificate for the source (PEM); without --from-tls-key, a key store (PEM, PKCS12 or JKS)
    #[arg(long, value_name = "FILE")]
    from_tls_cert: Option<PathBuf>,
    /// The private key of that certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "from_tls_cert")]
    from_tls_key: Option<PathBuf>,
    /// Log in at the source as this user, with the password in KLAMM_MIRROR_PASSWORD or --from-password-file
    #[arg(long, value_name = "USER")]
    from_user: Option<String>,
    /// The file that has that user's password
    #[arg(long, value_name = "FILE", requires = "from_user")]
    from_password_file: Option<PathBuf>,
    /// The SASL mechanism for that user [default: PLAIN]
    #[arg(long, value_name = "MECHANISM", requires = "from_user", ignore_case = true,
        value_parser = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])]
    from_mechanism: Option<String>,
    /// Log in at the source with the OAUTHBEARER token in this file, which is read once
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from_user", "from_password_file", "from_mechanism"])]
    from_token_file: Option<PathBuf>,
    /// Log in at the source with Kerberos, with the brokers' klamm.mirror.kerberos.keytab
    #[arg(long, conflicts_with_all = ["from_user", "from_password_file", "from_mechanism", "from_token_file",
        "from_aws_iam", "from_config"])]
    from_kerberos: bool,
    /// Log in at Amazon MSK with IAM: with the brokers' AWS credentials, or with the access key of --from-user
    #[arg(long, conflicts_with_all = ["from_mechanism", "from_token_file", "from_config"])]
    from_aws_iam: bool,
    /// The AWS region of that cluster [default: the one in its address]
    #[arg(long, value_name = "REGION")]
    from_aws_region: Option<String>,
    /// Connect and log in with the settings of this Kafka client.properties; without --from, at its bootstrap.servers
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from_tls", "from_tls_ca", "from_tls_cert", "from_tls_key",
        "from_user", "from_password_file", "from_mechanism", "from_token_file"])]
    from_config: Option<PathBuf>,
}

/// Parses a topic name or pattern. An empty value, as from an unset shell variable, is rejected so that it can't select all topics.
pub(super) fn parse_topic_pattern(text: &str) -> Result<String, InvalidValue> {
    let text = text.trim();
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-*".contains(&byte));
    match is_plain && !text.is_empty() {
        true => Ok(text.to_owned()),
        false => Err(InvalidValue::TopicPattern),
    }
}

fn skipped_part_parser() -> impl clap::builder::TypedValueParser<Value = Part> {
    let names = PossibleValuesParser::new(["groups", "acls", "quotas", "schemas"]);
    names.try_map(|name| serde_json::from_value::<Part>(name.into()))
}

fn parse_throttle(text: &str) -> Result<u64, InvalidValue> {
    let rate = units::rate(text).ok().filter(|rate| *rate >= 1024);
    rate.ok_or(InvalidValue::MirrorThrottle)
}

fn parse_sync_interval(text: &str) -> Result<Duration, InvalidValue> {
    let interval = units::duration(text).ok().filter(|time| (100..=3_600_000).contains(&time.as_millis()));
    interval.ok_or(InvalidValue::MirrorSyncInterval)
}

impl SettingsArgs {
    pub(super) async fn read(self, env: &Env) -> Result<Settings, CliError> {
        Ok(Settings {
            source: self.source(env).await?,
            registry: self.registry(env).await?,
            topics: self.topics,
            exclude_topics: self.exclude_topics,
            skip: self.skip,
            throttle: self.throttle,
            sync_interval_ms: self.sync_interval.and_then(|interval| interval.as_millis().try_into().ok()),
        })
    }

    async fn source(&self, env: &Env) -> Result<Source, CliError> {
        let (mut source, in_file) = match &self.from_config {
            Some(path) => {
                let mut file = client_file::read(env, path).await?;
                if let Some(login) = file.kerberos {
                    print_stderr(format_args!(
                        "note: the brokers' klamm.mirror.kerberos.* keys replace the file's keytab, ticket cache and service name"
                    ));
                    file.source.sasl = Some(Sasl::kerberos(login.principal.unwrap_or_default()));
                }
                (file.source, file.servers)
            }
            None => (
                Source { bootstrap: Vec::new(), tls: self.tls(env).await?, sasl: self.sasl(env).await? },
                None,
            ),
        };
        match &mut source.sasl {
            Some(sasl) if sasl.is_aws_iam() => sasl.aws_region.clone_from(&self.from_aws_region),
            _ if self.from_aws_region.is_some() => {
                return Err(CliError::failed(
                    "--from-aws-region needs --from-aws-iam, or a --from-config with IAM",
                ));
            }
            _ => {}
        }
        let (text, origin) = match (&self.from, &in_file) {
            (Some(text), _) => (text, "--from"),
            (None, Some(text)) => (text, "bootstrap.servers"),
            (None, None) => {
                return Err(CliError::failed(
                    "the file has no bootstrap.servers; name the source with --from",
                ));
            }
        };
        let bootstrap = addresses(text).filter(|_| !text.contains('@')).ok_or_else(|| {
            CliError::failed(format!(
                "{origin} expects HOST:PORT, or several with commas, such as kafka-1:9092,kafka-2:9092"
            ))
        })?;
        Ok(Source { bootstrap, ..source })
    }

    async fn tls(&self, env: &Env) -> Result<Option<Tls>, CliError> {
        let key_pair = MIRROR_PASSWORDS
            .key_pair(env, self.from_tls_cert.as_deref(), self.from_tls_key.as_deref())
            .await?;
        let tls = client_file::tls(MIRROR_PASSWORDS.roots(env, self.from_tls_ca.as_deref()).await?, key_pair);
        Ok((self.from_tls || tls != Tls::default()).then_some(tls))
    }

    async fn sasl(&self, env: &Env) -> Result<Option<Sasl>, CliError> {
        let in_variable = read_env_variable(PASSWORD_VARIABLE)?.map(Secret);
        let Some(user) = self.from_user.clone() else {
            if in_variable.is_some() {
                print_stderr(format_args!("note: {PASSWORD_VARIABLE} is not used without --from-user"));
            }
            if self.from_kerberos {
                return Ok(Some(Sasl::kerberos(String::new())));
            }
            if self.from_aws_iam {
                return Ok(Some(Sasl { mechanism: AWS_MSK_IAM.to_owned(), ..Sasl::default() }));
            }
            let token = read_secret(env, self.from_token_file.as_deref()).await?;
            let mechanism = "OAUTHBEARER".to_owned();
            return Ok(token.map(|password| Sasl { mechanism, password, ..Sasl::default() }));
        };
        let password = read_secret(env, self.from_password_file.as_deref()).await?.or(in_variable);
        let password = password.ok_or_else(|| {
            CliError::failed(format!(
                "--from-user needs a password, in {PASSWORD_VARIABLE} or in --from-password-file FILE"
            ))
        })?;
        let default_mechanism = if self.from_aws_iam { AWS_MSK_IAM } else { "PLAIN" };
        let mechanism = self.from_mechanism.as_deref().unwrap_or(default_mechanism).to_ascii_uppercase();
        Ok(Some(Sasl { mechanism, user, password, ..Sasl::default() }))
    }

    async fn registry(&self, env: &Env) -> Result<Option<Registry>, CliError> {
        let has_flag = self.registry.is_some() || self.registry_ca.is_some();
        let (url, origin) = match (&self.registry, read_env_variable(REGISTRY_VARIABLE)?) {
            _ if self.skip.contains(&Part::Schemas) && has_flag => {
                return Err(CliError::failed(
                    "--skip schemas can't be used with --registry or --registry-ca",
                ));
            }
            _ if self.skip.contains(&Part::Schemas) => return Ok(None),
            (Some(url), _) => (url.clone(), "--registry"),
            (None, Some(url)) => (url, REGISTRY_VARIABLE),
            (None, None) if has_flag => {
                return Err(CliError::failed(format!(
                    "--registry-ca needs --registry or {REGISTRY_VARIABLE}"
                )));
            }
            (None, None) => return Ok(None),
        };
        klamm_registry_client::check_url(&url).map_err(|cause| {
            CliError::failed(format!(
                "{origin} is malformed: {cause}; expected http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]"
            ))
        })?;
        if self.registry.is_some() && url.contains('@') {
            print_stderr(format_args!(
                "note: a password in --registry is visible in the process list; prefer {REGISTRY_VARIABLE}"
            ));
        }
        Ok(Some(Registry { url: Secret(url), ca: read(env, self.registry_ca.as_deref()).await? }))
    }
}

/// Reads an environment variable. An empty one counts as unset.
fn read_env_variable(name: &str) -> Result<Option<String>, CliError> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    value
        .map(|value| value.into_string().map_err(|_| CliError::failed(format!("{name} is not UTF-8"))))
        .transpose()
}

async fn read(env: &Env, file: Option<&Path>) -> Result<Option<String>, CliError> {
    let Some(file) = file else { return Ok(None) };
    let bytes = env.disk.read_input(file).await;
    let bytes = bytes.map_err(|error| CliError::failed(format!("can't read {}: {error}", file.display())))?;
    match klamm_text_files::decode(&bytes) {
        Ok(text) if text.trim().is_empty() => Err(CliError::failed(format!("{} is empty", file.display()))),
        Ok(text) => Ok(Some(text)),
        Err(cause) => Err(CliError::failed(format!("{} {cause}", file.display()))),
    }
}

/// Reads a password or a token from a file, and removes the trailing line break.
async fn read_secret(env: &Env, file: Option<&Path>) -> Result<Option<Secret>, CliError> {
    Ok(read(env, file).await?.map(|text| Secret(text.trim_end_matches(['\r', '\n']).to_owned())))
}
