//! A seed: a process without a disk in the cluster, which only passes on the brokers' addresses. It stands in for a dedicated Kafka
//! controller.
//!
//! Invariant: a broker's address is durable before that broker gets a response. So if two brokers contact the same seed, the later one
//! learns of the earlier one, and founds no cluster without it.

use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use klamm_env::{Disk, Env, Listener};
use klamm_machine::PayloadReader;
use klamm_model::BrokerId;
use klamm_peer::{Call as _, PeerHandler, PeerServer, Refusal};
use tokio::sync::Mutex;

use crate::{
    cluster::{Introduction, NO_DISK, PeerStatus},
    discovery::KNOWN_ADDRESSES_MAX,
    rpc::{Introduce, peer_identity},
};

/// The name of the file that lists the brokers' addresses, one per line.
const ADDRESSES_FILE: &str = "broker-addresses";

/// A running seed, which passes on the brokers' addresses so that they can discover each other.
pub struct Seed(PeerServer);

impl Seed {
    /// Starts a seed that responds to brokers that know `secret`, and stores their addresses in `folder`.
    ///
    /// # Errors
    /// If the folder can't be read.
    #[klamm_env::boxed]
    pub async fn start(
        env: &Env,
        folder: &Path,
        listener: Box<dyn Listener>,
        secret: &str,
    ) -> io::Result<Self> {
        env.disk.create_folder(folder).await?;
        let path = folder.join(ADDRESSES_FILE);
        let known = match env.disk.read(&path).await {
            Ok(bytes) => String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeSet::new(),
            Err(error) => return Err(error),
        };
        let addresses =
            BrokerAddressFile { disk: Arc::clone(&env.disk), path, known_addresses: Mutex::new(known) };
        PeerServer::start(env, listener, peer_identity(secret), SeedHandler(Arc::new(addresses))).map(Self)
    }

    /// Returns the address that the seed listens on.
    pub fn address(&self) -> SocketAddr {
        self.0.local_address()
    }

    /// Stops the seed and closes its port.
    pub async fn stop(self) {
        self.0.stop().await;
    }
}

struct BrokerAddressFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    known_addresses: Mutex<BTreeSet<String>>,
}

impl BrokerAddressFile {
    /// Durably adds an address, unless it is empty, as an operator's is. Returns all known addresses.
    async fn add(self: Arc<Self>, address: String) -> io::Result<Vec<String>> {
        let mut known = self.known_addresses.lock().await;
        if !address.is_empty() && !known.contains(&address) && known.len() < KNOWN_ADDRESSES_MAX {
            let text: String = known.iter().chain([&address]).flat_map(|one| [one.as_str(), "\n"]).collect();
            if let Err(error) = self.disk.replace(&self.path, text.as_bytes()).await {
                tracing::error!(file = %self.path.display(), %error, "the seed can't store a broker's address");
                return Err(error);
            }
            tracing::info!(address, "the seed stored the address of a broker");
            known.insert(address);
        }
        Ok(known.iter().cloned().collect())
    }
}

struct SeedHandler(Arc<BrokerAddressFile>);

impl PeerHandler for SeedHandler {
    async fn handle(&self, _: BrokerId, kind: u16, body: Bytes) -> Result<Bytes, Refusal> {
        if kind != Introduce::KIND {
            return Err(Refusal::new("this is a seed, not a broker"));
        }
        let caller = Introduce::decode_request(PayloadReader::new(body))?;
        // The write runs in its own task, so that it finishes even if the caller gives up.
        let known_addresses = tokio::spawn(Arc::clone(&self.0).add(caller.info.address)).await??;
        let introduction = Introduction { disk: NO_DISK, known_addresses, ..Introduction::default() };
        Ok(Introduce::encode_response(&PeerStatus { introduction, cluster: None, refusal: String::new() }))
    }
}
