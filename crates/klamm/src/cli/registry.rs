//! Chooses the schema registry of a command: `--registry-url`, else that of the context or KLAMM_REGISTRY_URL, else the cluster's own.

use std::{env, path::PathBuf};

use clap::{Args, ValueEnum};
use klamm_node::Env;
use klamm_registry_client::{Error, RegistryClient};
use klamm_schema::Side;

use super::{CliError, ConnectionArgs, say::print_stderr};

/// The environment variable with the registry's URL. A broker reads it as `registry.url`.
pub(super) const URL_VARIABLE: &str = "KLAMM_REGISTRY_URL";
/// The environment variable with the path of the CA certificates. A broker reads it as `registry.ca`.
const CA_VARIABLE: &str = "KLAMM_REGISTRY_CA";

pub(super) fn is_named_by_variable() -> bool {
    env::var_os(URL_VARIABLE).is_some_and(|value| !value.is_empty())
}

/// The flags that choose an external schema registry.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct RegistryArgs {
    /// A schema registry instead of the cluster's own: http(s)://USER:PASSWORD@HOST:PORT; also KLAMM_REGISTRY_URL
    #[arg(long, value_name = "URL", global = true)]
    registry_url: Option<String>,
    /// Trust the CA certificates in this file for that registry; also KLAMM_REGISTRY_CA
    #[arg(long, value_name = "FILE", global = true)]
    registry_ca: Option<PathBuf>,
}

impl RegistryArgs {
    /// Returns the flags of a second cluster's registry.
    pub(super) fn of_other_cluster(registry_url: Option<String>, registry_ca: Option<PathBuf>) -> Self {
        Self { registry_url, registry_ca }
    }

    /// Returns true if either flag was given.
    pub(super) fn is_given(&self) -> bool {
        self.registry_url.is_some() || self.registry_ca.is_some()
    }

    /// Names `registry` before a change, unless it is the cluster's own.
    pub(super) fn announce(registry: &RegistryClient) {
        if registry.is_external() {
            print_stderr(format_args!("registry: {}", registry.api()));
        }
    }

    /// Returns the flags as a context saves them.
    pub(super) fn saved(&self) -> Result<(Option<String>, Option<PathBuf>), CliError> {
        let ca = self.registry_ca.as_ref().map(std::path::absolute).transpose().map_err(CliError::failed)?;
        Ok((self.registry_url.clone(), ca))
    }

    /// Returns a client of the registry that the flag, the context or the variable names, if any. It does not connect yet.
    pub(super) async fn external_client(
        &self,
        remote: &ConnectionArgs,
    ) -> Result<Option<RegistryClient>, CliError> {
        let variable = |name| remote.variable(name).filter(|value| !value.is_empty());
        let ca = self.registry_ca.clone();
        let (url, ca) = match (&self.registry_url, remote.active_context().await?, variable(URL_VARIABLE)) {
            (Some(url), ..) => (Some(url.clone()), ca),
            (_, Some((_, context)), _) if context.registry_url.is_some() => {
                (context.registry_url, ca.or(context.registry_ca))
            }
            (_, Some((name, _)), Some(_)) => {
                return Err(CliError::failed(format!(
                    "{URL_VARIABLE} may name the registry of another cluster than the context {name}; unset it, pass --registry-url, \
                     or give that flag to `klamm context set`"
                )));
            }
            (.., url) => (url, ca),
        };
        match url {
            Some(url) => {
                client_for_url(&url, ca.or_else(|| Some(variable(CA_VARIABLE)?.into()))).await.map(Some)
            }
            None if ca.is_some() => Err(CliError::failed(
                "--registry-ca needs --registry-url; the cluster's own registry is reached with --tls-ca",
            )),
            None => Ok(None),
        }
    }

    /// Returns a client of the named registry, or else of the cluster's own.
    pub(super) async fn client(&self, remote: &ConnectionArgs) -> Result<RegistryClient, CliError> {
        match self.external_client(remote).await? {
            Some(registry) => Ok(registry),
            None => Ok(RegistryClient::of_cluster(remote.client().await?)),
        }
    }
}

/// Creates a client of the registry at a URL. The certificates in the file `ca` replace the system's trust roots.
pub(super) async fn client_for_url(url: &str, ca: Option<PathBuf>) -> Result<RegistryClient, CliError> {
    let env = Env::os();
    let roots = match ca {
        Some(file) => {
            let roots = env.disk.read_input(&file).await;
            let roots =
                roots.map_err(|error| CliError::failed(format!("can't read {}: {error}", file.display())))?;
            Some(
                klamm_text_files::without_mark(roots)
                    .map_err(|cause| CliError::failed(format!("{} {cause}", file.display())))?,
            )
        }
        None => None,
    };
    Ok(RegistryClient::at_url_trusting(url, roots.as_deref(), &env)?)
}

/// The parts of a record that have a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum RecordPartsArg {
    Value,
    Key,
    Both,
}

impl RecordPartsArg {
    pub(super) fn list(self) -> &'static [Side] {
        match self {
            Self::Value => &[Side::Value],
            Self::Key => &[Side::Key],
            Self::Both => &[Side::Key, Side::Value],
        }
    }
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        match error {
            Error::NoRegistry => Self::failed(format!("{error}, with --registry-url or {URL_VARIABLE}")),
            error => Self::failed(error),
        }
    }
}
