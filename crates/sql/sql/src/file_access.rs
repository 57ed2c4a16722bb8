//! The allowlist of folders and URLs that statements may read and write.

use std::sync::Arc;

use datafusion::{datasource::listing::ListingTableUrl, error::Result, execution::runtime_env::RuntimeEnv};

use crate::{ErrorKind, OpenStore, store::Bridge};

/// The files that statements may read and write.
#[derive(Debug, Clone)]
pub enum FileAccess {
    /// All that the process may.
    All,
    /// Those in these folders, and below these URLs.
    Below(Vec<String>),
}

pub(crate) struct Files {
    /// Each ends with a slash. None allows everything.
    allowed: Option<Vec<ListingTableUrl>>,
    open: Arc<OpenStore>,
    pub(crate) runtime: Arc<RuntimeEnv>,
}

impl Files {
    pub(crate) fn new(access: FileAccess, open: Arc<OpenStore>, runtime: Arc<RuntimeEnv>) -> Result<Self> {
        let folder = |place: &String| ListingTableUrl::parse(format!("{}/", place.trim_end_matches('/')));
        let allowed = match access {
            FileAccess::All => None,
            FileAccess::Below(places) => Some(places.iter().map(folder).collect::<Result<_>>()?),
        };
        Ok(Self { allowed, open, runtime })
    }

    /// Checks a path or a URL, and makes its store known to DataFusion.
    pub(crate) fn admit(&self, location: &str) -> Result<ListingTableUrl> {
        // This resolves `..`, or refuses it.
        let url = ListingTableUrl::parse(location)?;
        if self
            .allowed
            .as_ref()
            .is_some_and(|allowed| !allowed.iter().any(|folder| url.as_str().starts_with(folder.as_str())))
        {
            let why = format!(
                "the broker may not use {location}: add its folder to sql.files, or use `klamm sql` without --server"
            );
            return Err(ErrorKind::Denied.because(why));
        }
        let bucket = url.object_store();
        if self.runtime.object_store(&bucket).is_err() {
            let (store, _) = (self.open)(bucket.as_str()).map_err(|why| ErrorKind::Invalid.because(why))?;
            self.runtime.register_object_store(bucket.as_ref(), Arc::new(Bridge(store)));
        }
        Ok(url)
    }
}
