//! The storage backend for one object store URL. Its objects are laid out as follows:
//!
//! ```text
//! <prefix>/shard/<number>/…     the journal of a shard
//! <prefix>/blob/<name>          blobs
//! <prefix>/check/<random>       temporary objects of a check
//! ```

use std::sync::{Arc, OnceLock, atomic::AtomicBool};

use async_trait::async_trait;
use klamm_env::OsClock;
use klamm_model::ShardId;
use klamm_store::{Backend, Blobs, ConnectError, Driver, Pace, Usage};
use object_store::{ObjectStore, local::LocalFileSystem, memory::InMemory, path::Path};
use tokio::task::JoinSet;

use crate::{
    ObjectDriver,
    address::{StoreKind, StoreUrl},
    blobs::ObjectBlobs,
    client::Client,
    cloud,
    environment::Options,
    error::ConfigError,
    failure::Failure,
    library::LibraryStore,
    probes::Leftovers,
    simulated::SimulatedCloudStore,
    staging,
};

/// Opens the store at a URL, such as `s3://bucket/prefix?region=eu-central-1`. `options` holds the environment variables that the store's
/// own tools read, under their usual names. No request is made before the first call.
pub fn open(url: &str, options: &Options) -> Result<Arc<dyn Backend>, ConnectError> {
    Ok(Arc::new(ObjectBackend::open(url, options)?))
}

/// Direct access to an object store, for a library that manages its own objects there.
pub struct DirectStoreAccess {
    /// The same store as a backend, as [`open`] returns it.
    pub backend: Arc<dyn Backend>,
    /// The raw object store. Deletes and the parts of multipart uploads are retried; other calls have no deadline and are not retried.
    pub store: Arc<dyn ObjectStore>,
    /// The common prefix of all object names.
    pub prefix: Path,
    /// The URL without its parameters, for messages.
    pub place: String,
    /// True if the store is a local directory.
    pub is_folder: bool,
}

/// Opens the store at a URL for direct access. The arguments are as for [`open`].
pub fn objects(url: &str, options: &Options) -> Result<DirectStoreAccess, ConnectError> {
    let backend = ObjectBackend::open(url, options)?;
    let (store, address) = (LibraryStore::wrap(&backend.client), &backend.address);
    let (prefix, place) = (address.prefix.clone(), address.to_string());
    let is_folder = address.kind == StoreKind::Folder;
    Ok(DirectStoreAccess { backend: Arc::new(backend), store, prefix, place, is_folder })
}

/// Returns an in-memory store that simulates a cloud store's latency, and counts requests as a cloud store would.
pub fn simulated() -> Arc<dyn Backend> {
    let usage = Arc::<Usage>::default();
    let store = Arc::new(SimulatedCloudStore::new(Arc::clone(&usage)));
    let client =
        Client::new(Arc::clone(&store) as _).with_multipart(store).with_clock(Arc::new(OsClock::new()));
    let address = StoreUrl::parse("s3://simulated").expect("it is a URL");
    Arc::new(ObjectBackend::new(client, address, Some(usage), true))
}

/// Returns an in-memory store without added latency, for several brokers in one process.
pub fn in_memory() -> Arc<dyn Backend> {
    let store = Arc::new(InMemory::new());
    let client =
        Client::new(Arc::clone(&store) as _).with_multipart(store).with_clock(Arc::new(OsClock::new()));
    let address = StoreUrl::parse("s3://memory").expect("it is a URL");
    Arc::new(ObjectBackend { pace: Pace::DATABASE, ..ObjectBackend::new(client, address, None, true) })
}

/// Deletes all objects under the URL's prefix. Fails if the URL has no prefix.
pub async fn remove(url: &str, options: &Options) -> Result<(), ConnectError> {
    let ObjectBackend { client, address, .. } = &ObjectBackend::open(url, options)?;
    if address.prefix.is_root() {
        return Err(ConnectError::Refused(format!("{address}: a whole bucket is not removed")));
    }
    let failed = |failure: Failure| ConnectError::Unreachable(format!("{address}: {failure}"));
    let all = client.list(&address.prefix, None, |object| Some(object.location)).await.map_err(failed)?;
    if all.is_empty() { Ok(()) } else { client.delete(&all).await.map_err(failed) }
}

pub(crate) struct ObjectBackend {
    pub(crate) client: Client,
    pub(crate) address: StoreUrl,
    /// The request counters; None if no requests are counted, as for a local directory.
    pub(crate) usage: Option<Arc<Usage>>,
    /// True if credentials were configured, or none are needed.
    pub(crate) has_credentials: bool,
    /// True once the full check has passed.
    pub(crate) is_verified: AtomicBool,
    pub(crate) leftovers: Leftovers,
    pace: Pace,
    /// The task that removes a local directory's abandoned staging files. It runs from the first check until this backend is dropped.
    sweeper: OnceLock<JoinSet<()>>,
}

impl ObjectBackend {
    fn new(client: Client, address: StoreUrl, usage: Option<Arc<Usage>>, has_credentials: bool) -> Self {
        Self {
            client,
            address,
            usage,
            has_credentials,
            is_verified: AtomicBool::new(false),
            leftovers: Leftovers::default(),
            pace: Pace::OBJECT,
            sweeper: OnceLock::new(),
        }
    }

    fn open(url: &str, options: &Options) -> Result<Self, ConnectError> {
        let address = StoreUrl::parse(url).map_err(|error| ConnectError::Refused(error.to_string()))?;
        let named = |error: ConfigError| ConnectError::Refused(format!("{address}: {error}"));
        let usage = Arc::<Usage>::default();
        let opened = match address.kind {
            StoreKind::S3 => cloud::open_s3(&address, options, &usage),
            StoreKind::Gcs => cloud::open_gcs(&address, options, &usage),
            StoreKind::Azure => cloud::open_azure(&address, options, &usage),
            StoreKind::Folder => {
                let folder = LocalFileSystem::new_with_prefix(address.folder());
                let folder = folder.map_err(|_| named(ConfigError::MissingFolder))?;
                let client = Client::new(Arc::new(folder.with_fsync(true)));
                return Ok(Self::new(client, address, None, true));
            }
        };
        let cloud = opened.map_err(named)?;
        let mut client =
            Client::new(cloud.store).with_multipart(cloud.multipart).with_clock(Arc::new(OsClock::new()));
        if cloud.can_fill_up {
            client = client.with_reserve(address.prefix.clone().join("reserve"));
        }
        Ok(Self::new(client, address, Some(usage), cloud.has_credentials))
    }

    pub(crate) fn folder(&self, name: &str) -> Path {
        self.address.prefix.clone().join(name)
    }
}

#[async_trait]
impl Backend for ObjectBackend {
    async fn check(&self) -> Result<(), ConnectError> {
        if self.address.kind == StoreKind::Folder {
            self.sweeper.get_or_init(|| {
                let mut task = JoinSet::new();
                task.spawn(staging::sweep_forever(self.address.folder()));
                task
            });
        }
        self.check_store().await
    }

    fn pace(&self) -> Pace {
        self.pace
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        let driver =
            ObjectDriver::from_client(self.client.clone(), self.folder("shard").join(shard.to_string()));
        // Each listing of a local directory reads all its names.
        Arc::new(driver.with_retained_entries(self.address.kind != StoreKind::Folder))
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::new(ObjectBlobs::from_client(self.client.clone(), self.folder("blob")))
    }

    fn usage(&self) -> Option<Arc<Usage>> {
        self.usage.clone()
    }
}
