//! The allowlist of directories and URLs that statements may read and write.

use std::sync::Arc;

use datafusion::{datasource::listing::ListingTableUrl, error::Result, execution::runtime_env::RuntimeEnv};

use crate::{ErrorKind, OpenStore, store::CompatStore};

/// The files that statements may read and write.
#[derive(Debug, Clone)]
pub enum FileAccess {
    /// Every file that the process can access.
    All,
    /// Only files below these directories and URLs.
    Below(Vec<String>),
}

pub(crate) struct FileStores {
    /// The allowed URL prefixes, each ending with a slash. `None` allows every location.
    allowed: Option<Vec<ListingTableUrl>>,
    open: Arc<OpenStore>,
    pub(crate) runtime: Arc<RuntimeEnv>,
}

impl FileStores {
    pub(crate) fn new(access: FileAccess, open: Arc<OpenStore>, runtime: Arc<RuntimeEnv>) -> Result<Self> {
        let parse_prefix =
            |location: &String| ListingTableUrl::parse(format!("{}/", location.trim_end_matches('/')));
        let allowed = match access {
            FileAccess::All => None,
            FileAccess::Below(locations) => Some(locations.iter().map(parse_prefix).collect::<Result<_>>()?),
        };
        Ok(Self { allowed, open, runtime })
    }

    /// Checks a path or URL against the allowlist, and registers its object store with DataFusion.
    pub(crate) fn check_and_register(&self, location: &str) -> Result<ListingTableUrl> {
        // Parsing resolves or rejects `..`, so a path can't escape from an allowed prefix.
        let url = ListingTableUrl::parse(location)?;
        if self
            .allowed
            .as_ref()
            .is_some_and(|allowed| !allowed.iter().any(|folder| url.as_str().starts_with(folder.as_str())))
        {
            let reason = format!(
                "the broker may not use {location}: add its folder to sql.files, or use `klamm sql` without --server"
            );
            return Err(ErrorKind::Denied.with_message(reason));
        }
        let bucket = url.object_store();
        if self.runtime.object_store(&bucket).is_err() {
            let (store, _) =
                (self.open)(bucket.as_str()).map_err(|reason| ErrorKind::Invalid.with_message(reason))?;
            self.runtime.register_object_store(bucket.as_ref(), Arc::new(CompatStore(store)));
        }
        Ok(url)
    }
}
