//! The connection settings and credentials of a command. The broker's address comes from `-b`, else KLAMM_BOOTSTRAP, else the context, else
//! it is 127.0.0.1:9092.

use std::{
    fmt,
    net::Ipv6Addr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use clap::Args;
use klamm_client::{ApiKey, Client, CredentialSource, Initiator, Login, Options, TokenSource};
use klamm_node::Env;
use klamm_security::Mechanism;
use klamm_tls::{Connector, Identity, KeyPair, Trust};

use super::{
    CliError,
    client_file::{self, ClientSettings},
    context::{self, Context},
    say::print_stderr,
    tls_files::COMMAND_PASSWORDS,
};

/// The environment variable with the bootstrap address.
const BOOTSTRAP_VARIABLE: &str = "KLAMM_BOOTSTRAP";
/// The environment variable with the name of the context.
const CONTEXT_VARIABLE: &str = "KLAMM_CONTEXT";
/// The environment variable with the SASL credentials, as `USER:PASSWORD`.
const USER_VARIABLE: &str = "KLAMM_USER";
/// The environment variable with the path of the CA certificates.
const TLS_CA_VARIABLE: &str = "KLAMM_TLS_CA";
const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// The global flags that choose the broker, the credentials and the TLS settings.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ConnectionArgs {
    /// The broker that commands talk to; also KLAMM_BOOTSTRAP [default: 127.0.0.1:9092]
    #[arg(short = 'b', long, value_name = "HOST:PORT", global = true)]
    #[arg(visible_alias = "bootstrap-server", aliases = ["bootstrap-servers", "broker-list"])]
    pub(super) bootstrap: Option<String>,
    /// The context to use, saved by `klamm context set`; also KLAMM_CONTEXT
    #[arg(long, value_name = "NAME", global = true, conflicts_with = "bootstrap")]
    context: Option<String>,
    /// The address, TLS and SASL settings in a client.properties file of Kafka's tools
    #[arg(long, value_name = "FILE", global = true)]
    #[arg(aliases = ["consumer.config", "producer.config", "consumer-config", "producer-config"])]
    pub(super) command_config: Option<PathBuf>,
    /// The SASL credentials; prefer KLAMM_USER, which is not visible in the process list
    #[arg(long = "as", value_name = "USER:PASSWORD", global = true)]
    login: Option<String>,
    /// The SASL mechanism for the password [default: SCRAM-SHA-256, and then SCRAM-SHA-512]
    #[arg(long, value_name = "NAME", global = true, ignore_case = true, value_parser = MECHANISMS)]
    #[arg(conflicts_with_all = ["token_file", "kerberos", "command_config"])]
    mechanism: Option<String>,
    /// Log in with the OAUTHBEARER token in this file, which is read again for each login
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "login")]
    token_file: Option<PathBuf>,
    /// Log in with the Kerberos ticket from kinit; SERVICE is the brokers' service name, usually kafka
    #[arg(long, value_name = "SERVICE", global = true, conflicts_with_all = ["login", "token_file"])]
    kerberos: Option<String>,
    /// Connect with TLS
    #[arg(long, global = true)]
    tls: bool,
    /// Connect with TLS, and trust the CA certificates in this file (PEM, PKCS12 or JKS); also KLAMM_TLS_CA
    #[arg(long, value_name = "FILE", global = true)]
    tls_ca: Option<PathBuf>,
    /// The client certificate (PEM); without --tls-key, a key store (PEM, PKCS12 or JKS)
    #[arg(long, value_name = "FILE", global = true)]
    tls_cert: Option<PathBuf>,
    /// The private key of the client certificate (PEM)
    #[arg(long, value_name = "FILE", global = true, requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Whether the variables for credentials and TLS belong to another cluster.
    #[arg(skip)]
    ignores_variables: bool,
    #[arg(skip)]
    cache: SettingsCache,
}

#[derive(Clone)]
struct Settings {
    options: Options,
    /// The source of a token or a Kerberos ticket, which replaces the user and password.
    token: Option<TokenSource>,
    /// Whether the mechanism of the password is a guess.
    guesses_mechanism: bool,
    context: Option<String>,
}

/// The settings that all clients of a command share. Their files are read once, because a pipe such as `<(…)` is empty the second time.
#[derive(Clone, Default)]
struct SettingsCache(Arc<OnceLock<Settings>>);

impl fmt::Debug for SettingsCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SettingsCache").finish_non_exhaustive()
    }
}

impl ConnectionArgs {
    /// Returns the settings of a second cluster, which one of these names.
    pub(super) fn of_other_cluster(
        context: Option<String>,
        bootstrap: Option<String>,
        command_config: Option<PathBuf>,
    ) -> Self {
        Self { context, bootstrap, command_config, ignores_variables: true, ..Self::default() }
    }

    /// Creates a Kafka client. It does not connect yet.
    pub(super) async fn client(&self) -> Result<Client, CliError> {
        let Settings { options, token, guesses_mechanism, .. } = self.resolved().await?.clone();
        let client = Client::new(Env::os(), options);
        Ok(match token {
            Some(token) => client.with_token(token),
            None if guesses_mechanism => client.with_sha_512_fallback(),
            None => client,
        })
    }

    /// Whether a flag names the cluster to connect to.
    pub(super) fn names_cluster(&self) -> bool {
        self.bootstrap.is_some() || self.context.is_some() || self.command_config.is_some()
    }

    /// Returns the cluster's addresses, after the name of its context if it has one.
    pub(super) async fn cluster_name(&self) -> Result<String, CliError> {
        let Settings { options, context, .. } = self.resolved().await?;
        let addresses = options.bootstrap.join(",");
        Ok(context.as_ref().map_or(addresses.clone(), |context| format!("{context} ({addresses})")))
    }

    /// Returns the client's options, and the token source for a token file or Kerberos. It does not connect.
    #[cfg(feature = "sql")]
    pub(super) async fn settings(&self) -> Result<(Options, Option<TokenSource>), CliError> {
        self.resolved().await.map(|settings| (settings.options.clone(), settings.token.clone()))
    }

    /// Returns the options and the token source for a client that is created elsewhere. If the mechanism is a guess, it logs in first.
    pub(super) async fn tested_settings(&self) -> Result<(Options, Option<TokenSource>), CliError> {
        let (client, settings) = (self.client().await?, self.resolved().await?);
        if settings.guesses_mechanism {
            client.serves(ApiKey::Metadata).await?;
        }
        Ok((client.effective_options().clone(), settings.token.clone()))
    }

    async fn resolved(&self) -> Result<&Settings, CliError> {
        if let Some(settings) = self.cache.0.get() {
            return Ok(settings);
        }
        let settings = Box::pin(self.read_settings()).await?;
        Ok(self.cache.0.get_or_init(|| settings))
    }

    async fn read_settings(&self) -> Result<Settings, CliError> {
        let env = Env::os();
        if let Some(file) = &self.command_config {
            let (options, token) = Box::pin(self.settings_from_file(&env, file)).await?;
            return Ok(Settings { options, token, guesses_mechanism: false, context: None });
        }
        let remote = self.merged_with_context().await?;
        let options = Options {
            bootstrap: remote.addresses()?,
            tls: remote.connector(&env).await?,
            login: if remote.has_token_source() { None } else { remote.login()? },
            ..Options::default()
        };
        let kerberos = remote.kerberos.map(|service| {
            TokenSource::kerberos(Initiator::new(service, None, CredentialSource::DefaultCache))
        });
        let token = kerberos.or(remote.token_file.map(|file| file_token_source(env, file)));
        let guesses_mechanism = options.login.is_some() && remote.mechanism.is_none();
        Ok(Settings { options, token, guesses_mechanism, context: remote.context })
    }

    /// Returns a warning if a variable takes precedence over the current context.
    pub(super) fn overriding_variable(current: Option<&str>) -> Option<String> {
        let (name, value) = [CONTEXT_VARIABLE, BOOTSTRAP_VARIABLE]
            .into_iter()
            .find_map(|name| Some((name, std::env::var(name).ok()?)))?;
        let is_same = name == CONTEXT_VARIABLE && current == Some(&value);
        (!is_same).then(|| {
            format!("warning: {name} takes precedence: commands go to {value} until you run `unset {name}`")
        })
    }

    pub(super) fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok().filter(|_| !self.ignores_variables)
    }

    fn has_token_source(&self) -> bool {
        self.token_file.is_some() || self.kerberos.is_some()
    }

    /// Reads the options from the file of `--command-config`. The current context and the variables for credentials and TLS do not apply.
    async fn settings_from_file(
        &self,
        env: &Env,
        file: &Path,
    ) -> Result<(Options, Option<TokenSource>), CliError> {
        let files = [&self.token_file, &self.tls_ca, &self.tls_cert];
        if self.context.is_some()
            || self.login.is_some()
            || self.kerberos.is_some()
            || self.tls
            || files.iter().any(|file| file.is_some())
        {
            return Err(CliError::failed(
                "--command-config replaces --context, --as, --token-file, --kerberos and the --tls flags; leave them out",
            ));
        }
        let ClientSettings { source: settings, servers, kerberos } = client_file::read(env, file).await?;
        let failed = |reason: &str| CliError::failed(format!("{}: {reason}", file.display()));
        let bootstrap = match servers.filter(|servers| self.bootstrap.is_none() && !servers.is_empty()) {
            Some(servers) => {
                addresses(&servers).ok_or_else(|| failed("bootstrap.servers is not a list of HOST:PORT"))?
            }
            None => self.addresses()?,
        };
        let login = settings.sasl.map(|sasl| {
            let mechanism = match sasl.mechanism.as_str() {
                "PLAIN" => None,
                "SCRAM-SHA-256" => Some(Mechanism::Sha256),
                "SCRAM-SHA-512" => Some(Mechanism::Sha512),
                _ => {
                    return Err(failed(
                        "the tools do not request tokens; pass --token-file instead of --command-config",
                    ));
                }
            };
            Ok(Login { user: sasl.user, password: sasl.password.0, mechanism })
        });
        let tls = settings.tls.map(|tls| {
            let trust = tls.ca.as_ref().map_or(Trust::System, |roots| Trust::Only(roots.as_bytes()));
            let identity = tls.certificate.as_ref().zip(tls.key.as_ref());
            let identity = identity
                .map(|(chain, key)| Identity { certificates: chain.as_bytes(), key: key.0.as_bytes() });
            Connector::new(trust, identity)
                .map_err(|error| failed(&format!("can't use its certificates: {error}")))
        });
        let options =
            Options { bootstrap, tls: tls.transpose()?, login: login.transpose()?, ..Options::default() };
        let kerberos =
            kerberos.map(|login| Initiator::new(login.service_name, login.principal, login.source));
        Ok((options, kerberos.map(TokenSource::kerberos)))
    }

    /// Returns the context that applies, with its name. `-b` and `--command-config` bypass every context, and KLAMM_BOOTSTRAP the current
    /// one, so that a context's password is not sent to another broker.
    pub(super) async fn active_context(&self) -> Result<Option<(String, Context)>, CliError> {
        let name = self
            .context
            .clone()
            .or_else(|| self.variable(CONTEXT_VARIABLE).filter(|_| self.bootstrap.is_none()));
        if self.command_config.is_some()
            || name.is_none() && (self.bootstrap.is_some() || std::env::var_os(BOOTSTRAP_VARIABLE).is_some())
        {
            return Ok(None);
        }
        context::find(&Env::os(), name.as_deref()).await
    }

    /// Fills the unset flags from the context.
    async fn merged_with_context(&self) -> Result<Self, CliError> {
        let Some((name, context)) = self.active_context().await? else { return Ok(self.clone()) };
        if self.login.is_none()
            && context.login.is_some()
            && self.variable(USER_VARIABLE).is_some_and(|login| Some(login) != context.login)
        {
            print_stderr(format_args!(
                "warning: the login of the context {name} replaces {USER_VARIABLE}; --as overrides it"
            ));
        }
        let has_own_login = self.login.is_some() || self.has_token_source();
        Ok(Self {
            context: Some(name),
            command_config: None,
            ignores_variables: self.ignores_variables,
            mechanism: self.mechanism.clone().or(context.mechanism),
            cache: SettingsCache::default(),
            bootstrap: context.bootstrap,
            login: self.login.clone().or(context.login),
            token_file: self.token_file.clone().or(context.token_file.filter(|_| !has_own_login)),
            kerberos: self.kerberos.clone().or(context.kerberos.filter(|_| !has_own_login)),
            tls: self.tls || context.tls,
            tls_ca: self.tls_ca.clone().or(context.tls_ca),
            tls_cert: self.tls_cert.clone().or(context.tls_cert),
            tls_key: self.tls_key.clone().or(context.tls_key),
        })
    }

    /// Converts the flags to a context that can be saved. Paths become absolute, so that they work from any directory.
    pub(super) fn context(&self) -> Result<Context, CliError> {
        if self.command_config.is_some() {
            return Err(CliError::failed(
                "a context can't keep --command-config; give -b, --as and the --tls flags",
            ));
        }
        self.addresses()?;
        self.login()?;
        let absolute = |file: &Option<PathBuf>| match file {
            Some(file) => std::path::absolute(file).map(Some).map_err(CliError::failed),
            None => Ok(None),
        };
        Ok(Context {
            bootstrap: self.bootstrap.clone(),
            login: self
                .login
                .clone()
                .or_else(|| std::env::var(USER_VARIABLE).ok())
                .filter(|_| !self.has_token_source()),
            mechanism: self.mechanism.clone(),
            kerberos: self.kerberos.clone(),
            token_file: absolute(&self.token_file)?,
            tls: self.tls,
            tls_ca: absolute(&self.tls_ca)?,
            tls_cert: absolute(&self.tls_cert)?,
            tls_key: absolute(&self.tls_key)?,
            ..Context::default()
        })
    }

    fn addresses(&self) -> Result<Vec<String>, CliError> {
        let (text, source) = match (&self.bootstrap, self.variable(BOOTSTRAP_VARIABLE)) {
            (Some(text), _) => (text.clone(), "-b"),
            (None, Some(text)) => (text, BOOTSTRAP_VARIABLE),
            (None, None) if self.ignores_variables => {
                return Err(CliError::failed("the other cluster has no address"));
            }
            (None, None) => return Ok(Options::default().bootstrap),
        };
        addresses(&text).ok_or_else(|| {
            CliError::failed(format!("{source} is {text:?}; expected HOST:PORT, such as 127.0.0.1:9092"))
        })
    }

    fn login(&self) -> Result<Option<Login>, CliError> {
        let Some(text) = self.login.clone().or_else(|| self.variable(USER_VARIABLE)) else {
            return match self.mechanism {
                Some(_) => Err(CliError::failed("--mechanism needs --as USER:PASSWORD")),
                None => Ok(None),
            };
        };
        let (user, password) = text.split_once(':').ok_or_else(|| {
            CliError::failed(format!("--as and {USER_VARIABLE} have the form USER:PASSWORD"))
        })?;
        let (user, password) = (user.to_owned(), password.to_owned());
        let mechanism = match self.mechanism.as_deref().map(str::to_uppercase).as_deref() {
            None => Some(Mechanism::Sha256),
            Some("PLAIN") => None,
            Some(name) => Some(Mechanism::named(name).ok_or_else(|| {
                CliError::failed(format!(
                    "the context has the mechanism {name}; expected {}",
                    MECHANISMS.join(", ")
                ))
            })?),
        };
        Ok(Some(Login { user, password, mechanism }))
    }

    async fn connector(&self, env: &Env) -> Result<Option<Connector>, CliError> {
        let ca = std::env::var_os(TLS_CA_VARIABLE).filter(|_| !self.ignores_variables).map(Into::into);
        let (ca, address) = (
            self.tls_ca.clone().or(ca),
            self.bootstrap.clone().or_else(|| self.variable(BOOTSTRAP_VARIABLE)),
        );
        // Without TLS, a login would be sent in the clear to an address that says otherwise.
        let names_tls = address.is_some_and(|address| address.to_uppercase().contains("SSL://"));
        if !self.tls && !names_tls && ca.is_none() && self.tls_cert.is_none() {
            return Ok(None);
        }
        let roots = COMMAND_PASSWORDS.roots(env, ca.as_deref()).await?;
        let key_pair =
            COMMAND_PASSWORDS.key_pair(env, self.tls_cert.as_deref(), self.tls_key.as_deref()).await?;
        let trust = roots.as_deref().map_or(Trust::System, Trust::Only);
        let connector = Connector::new(trust, key_pair.as_ref().map(KeyPair::identity));
        connector
            .map(Some)
            .map_err(|error| CliError::failed(format!("can't use these certificates: {error}")))
    }
}

/// Returns a token source that reads the file for each login, because another program may replace the token.
fn file_token_source(env: Env, file: PathBuf) -> TokenSource {
    TokenSource::from_fn(move || {
        let (env, file) = (env.clone(), file.clone());
        async move {
            let bytes = env.disk.read_input(&file).await;
            let token = bytes.and_then(|bytes| Ok(klamm_text_files::decode(&bytes)?));
            Ok(token.map_err(|cause| UnreadableToken { file, cause })?)
        }
    })
}

#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", .file.display())]
struct UnreadableToken {
    file: PathBuf,
    cause: std::io::Error,
}

/// Parses comma-separated `HOST:PORT` addresses. The port defaults to 9092. As in Kafka's clients, a listener's name may come first.
pub(super) fn addresses(text: &str) -> Option<Vec<String>> {
    let address = |text: &str| {
        let is_listener = |name: &str| {
            !name.is_empty()
                && !["http", "https"].contains(&name)
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        };
        let text = text
            .trim()
            .split_once("://")
            .filter(|(name, _)| is_listener(name))
            .map_or(text.trim(), |(_, rest)| rest);
        let (host, port) = match text.rsplit_once(':') {
            _ if text.parse::<Ipv6Addr>().is_ok() => (text, "9092"),
            Some(parts) => parts,
            None => (text, "9092"),
        };
        let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if let Ok(v6) = bare.parse::<Ipv6Addr>() {
            return Some(format!("[{v6}]:{port}"));
        }
        let is_valid = |c: char| !c.is_whitespace() && !matches!(c, ':' | '/' | '[' | ']');
        (!host.is_empty() && host.chars().all(is_valid)).then(|| format!("{host}:{port}"))
    };
    text.split(',').map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::addresses;

    #[test]
    fn parses_addresses() {
        let check = |text: &str, expected: &str| {
            let got = addresses(text).map(|all| all.join(" ")).unwrap_or_default();
            assert_eq!(got, expected, "{text}");
        };
        check("a:1", "a:1");
        check("a, b:2", "a:9092 b:2");
        check("[::1]:3", "[::1]:3");
        check("PLAINTEXT://a:1, SASL_SSL://[::1]:2", "a:1 [::1]:2");
        check("::1", "[::1]:9092");
        for bad in ["", ":1", "a:0", "a:x", "a b:1", "a:1,", "http://a:1", "a:1:2", "[a]:1", "1::2::3"] {
            check(bad, "");
        }
    }
}
