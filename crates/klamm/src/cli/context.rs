//! `klamm context`: named connection settings and credentials for clusters. They are stored in the user's `contexts.toml`.

use std::{collections::BTreeMap, io::ErrorKind, path::PathBuf};

use clap::Subcommand;
use klamm_env::Umask;
use klamm_node::Env;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputTable, print},
    registry::RegistryArgs,
    say::print_stderr,
};

/// The subcommands of `klamm context`.
#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Save connection settings under a name, and make it the current context
    #[command(after_help = "\
Examples:
  klamm context set production -b kafka.example.com:9093 --as alice:wonderland --tls-ca ca.pem
  klamm topic list                             uses it from now on
  klamm topic list --context staging           uses another context
  klamm topic list -b 127.0.0.1:9092           uses neither: -b and KLAMM_BOOTSTRAP take precedence")]
    Set {
        /// The context's name
        name: String,
        #[command(flatten)]
        registry: RegistryArgs,
    },
    /// Set the current context
    #[command(after_help = "\
Examples:
  klamm context use staging")]
    Use {
        /// The context's name
        name: String,
    },
    /// Unset the current context
    #[command(after_help = "\
Examples:
  klamm context leave")]
    Leave,
    /// List the contexts
    #[command(after_help = "\
Examples:
  klamm context list")]
    List(OutputArgs),
    /// Delete a context
    #[command(after_help = "\
Examples:
  klamm context delete staging")]
    Delete {
        /// The context's name
        name: String,
    },
}

/// The saved connection settings of a cluster. The fields match those of [`ConnectionArgs`] and [`RegistryArgs`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Context {
    pub(super) bootstrap: Option<String>,
    /// The SASL credentials, as `USER:PASSWORD`.
    #[serde(rename = "as")]
    pub(super) login: Option<String>,
    pub(super) mechanism: Option<String>,
    pub(super) token_file: Option<PathBuf>,
    pub(super) kerberos: Option<String>,
    pub(super) tls: bool,
    pub(super) tls_ca: Option<PathBuf>,
    pub(super) tls_cert: Option<PathBuf>,
    pub(super) tls_key: Option<PathBuf>,
    pub(super) registry_url: Option<String>,
    pub(super) registry_ca: Option<PathBuf>,
}

/// The contents of `contexts.toml`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ContextsFile {
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    contexts: BTreeMap<String, Context>,
}

/// Returns the path of `contexts.toml`.
fn path() -> Result<PathBuf, CliError> {
    let folder = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let folder = folder.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".config")));
    let folder = folder
        .ok_or_else(|| CliError::failed("contexts are stored in the home directory, but HOME is not set"))?;
    Ok(folder.join("klamm").join("contexts.toml"))
}

impl ContextsFile {
    async fn read(env: &Env) -> Result<Self, CliError> {
        let path = path()?;
        let text = match env.disk.read_input(&path).await {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(CliError::failed(format!("can't read {}: {error}", path.display()))),
        };
        let text = klamm_text_files::without_mark(text)
            .map_err(|cause| CliError::failed(format!("{} {cause}", path.display())))?;
        let text = String::from_utf8_lossy(&text);
        // The parser's full error quotes the line, which may contain a password, so report only the line number.
        toml::from_str(&text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            CliError::failed(format!("{}, line {line}: {}", path.display(), error.message()))
        })
    }

    async fn write(&self, env: &Env) -> Result<(), CliError> {
        let path = path()?;
        let text = toml::to_string(self).map_err(CliError::failed)?;
        let failed = |error| CliError::failed(format!("can't write {}: {error}", path.display()));
        env.disk.create_folder(path.parent().expect("it is in a folder")).await.map_err(failed)?;
        // The file may contain passwords, so only its owner may read it.
        let previous_mask = Umask::PRIVATE.apply();
        let written = env.disk.replace(&path, text.as_bytes()).await;
        previous_mask.apply();
        written.map_err(failed)
    }

    fn named(&self, name: &str) -> Result<&Context, CliError> {
        let missing =
            || CliError::failed(format!("there is no context {name}; `klamm context list` shows all"));
        self.contexts.get(name).ok_or_else(missing)
    }
}

/// Returns the context with this name. Without a name, returns the current context, if one is set.
pub(super) async fn find(env: &Env, name: Option<&str>) -> Result<Option<(String, Context)>, CliError> {
    if name.is_none() && path().is_err() {
        return Ok(None);
    }
    let saved = ContextsFile::read(env).await?;
    name.or(saved.current.as_deref())
        .map(|name| Ok((name.to_owned(), saved.named(name)?.clone())))
        .transpose()
}

/// Runs `klamm context`.
pub(super) async fn run(command: ContextCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let env = Env::os();
    let mut saved = ContextsFile::read(&env).await?;
    let message = match command {
        ContextCommand::List(args) => {
            let mut listing = OutputTable::new(&["name", "broker", "user", "tls", "current"]);
            for (name, context) in &saved.contexts {
                let user = context.login.as_deref().and_then(|login| login.split(':').next());
                let tls = context.tls || context.tls_ca.is_some() || context.tls_cert.is_some();
                let is_current = saved.current.as_ref() == Some(name);
                listing.push(vec![
                    json!(name),
                    json!(context.bootstrap),
                    json!(user),
                    json!(tls),
                    json!(is_current),
                ]);
            }
            ConnectionArgs::overriding_variable(saved.current.as_deref()).into_iter().for_each(print_stderr);
            return listing.print(&args);
        }
        ContextCommand::Set { name, registry } => {
            let (registry_url, registry_ca) = registry.saved()?;
            let context = Context { registry_url, registry_ca, ..remote.context()? };
            if context.bootstrap.is_none() {
                return Err(CliError::failed("specify the cluster's address: -b HOST:PORT"));
            }
            saved.contexts.insert(name.clone(), context);
            saved.current = Some(name);
            None
        }
        ContextCommand::Use { name } => {
            saved.named(&name)?;
            saved.current = Some(name);
            None
        }
        ContextCommand::Leave => {
            saved.current = None;
            None
        }
        ContextCommand::Delete { name } => {
            saved.named(&name)?;
            saved.contexts.remove(&name);
            saved.current.take_if(|current| *current == name);
            Some(format!("{name} is forgotten\n"))
        }
    };
    saved.write(&env).await?;
    let current = saved.current.as_deref();
    match (message, ConnectionArgs::overriding_variable(current)) {
        (Some(message), _) => print(&message),
        (None, None) => {
            print(&format!("commands go to {} from now on\n", current.unwrap_or("127.0.0.1:9092")))
        }
        (None, Some(warning)) => {
            let printed = print(&format!("the current context is {}\n", current.unwrap_or("unset")));
            print_stderr(warning);
            printed
        }
    }
}
