//! An object store that is far away: a real server behind a proxy that is late, and that counts.

use std::{io, sync::Arc, time::Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_bench::{distance, outcome::Quantiles};
use klamm_store::{Backend, Blobs, Request, Usage};
use klamm_testing::servers::{Server, environment};
use tokio::{net::TcpListener, runtime::Runtime};

/// A single broker with its defaults has no more shards.
const SHARDS_MAX: u32 = 16;

/// About what one connection to S3 gives.
const CONNECTION_BYTES_S: f64 = 90e6;

/// The server, and a client without a broker.
pub(super) struct Far {
    _server: Server,
    runtime: Runtime,
    url: String,
    /// The same server, with [`CONNECTION_BYTES_S`].
    limited_url: String,
    usage: Arc<Usage>,
    client: Arc<dyn Backend>,
}

impl Far {
    pub(super) fn start() -> io::Result<Self> {
        let server = Server::s3().map_err(io::Error::other)?;
        let runtime = Runtime::new()?;
        let (usage, to) = (Arc::<Usage>::default(), format!("127.0.0.1:{}", server.port()));
        let proxy = |connection_bytes_s| -> io::Result<String> {
            let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
            let url = server.url_at(listener.local_addr()?.port());
            let distance = distance::Distance { connection_bytes_s, ..distance::Distance::default() };
            runtime.spawn(distance::serve(listener, to.clone(), distance, 1, Arc::clone(&usage)));
            Ok(url)
        };
        let (url, limited_url) = (proxy(None)?, proxy(Some(CONNECTION_BYTES_S))?);
        let client = klamm_store_object::open(&url, &environment()).map_err(io::Error::other)?;
        Ok(Self { _server: server, runtime, url, limited_url, usage, client })
    }

    /// Its URL, with a prefix.
    pub(super) fn url(&self, prefix: &str) -> String {
        self.url.replacen("klamm?", &format!("klamm/{prefix}?"), 1)
    }

    /// [`Far::url`], where each connection is as slow as one to S3.
    pub(super) fn limited_url(&self, prefix: &str) -> String {
        self.limited_url.replacen("klamm?", &format!("klamm/{prefix}?"), 1)
    }

    /// How many requests came, by kind.
    pub(super) fn asked(&self) -> [u64; Request::ALL.len()] {
        Request::ALL.map(|request| self.usage.count(request).requests)
    }

    /// Puts values of one size for so long, so many at a time. Gives the times, and MB/s.
    pub(super) fn put(&self, bytes: usize, at_a_time: usize, seconds: f64) -> io::Result<(Quantiles, f64)> {
        let (value, blobs) = (bytes::Bytes::from(vec![7; bytes]), self.client.blobs());
        let began = Instant::now();
        let one = |number: u64| {
            let (value, blobs) = (value.clone(), Arc::clone(&blobs));
            async move {
                let sent = Instant::now();
                blobs.put(&format!("alone/{bytes}/{number}"), vec![value]).await.map_err(io::Error::other)?;
                io::Result::Ok(sent.elapsed().as_micros() as u32)
            }
        };
        let goes_on = |_: &u64| std::future::ready(began.elapsed().as_secs_f64() < seconds);
        let puts = stream::iter(0..).take_while(goes_on).map(one).buffer_unordered(at_a_time);
        let times: Vec<u32> = self.runtime.block_on(puts.try_collect())?;
        let mb_s = (times.len() * bytes) as f64 / 1e6 / began.elapsed().as_secs_f64();
        Ok((Quantiles::of(times).ok_or_else(|| io::Error::other("no put came to an end"))?, mb_s))
    }

    /// Reads the segments of a broker's shards whole, so many at a time, and gives MB/s.
    pub(super) fn read_segments(&self, url: &str, at_a_time: usize) -> io::Result<f64> {
        let store = klamm_store_object::open(url, &environment()).map_err(io::Error::other)?;
        let read = async {
            let blobs: Arc<dyn Blobs> = store.blobs();
            let mut segments = Vec::new();
            for shard in 1..=SHARDS_MAX {
                segments.extend(blobs.list(&format!("shard-{shard:04}/segments")).await?);
            }
            let began = Instant::now();
            let gets = stream::iter(&segments).map(|segment| blobs.get(&segment.name));
            let bytes = gets
                .buffer_unordered(at_a_time)
                .try_fold(0, async |sum, value| Ok(sum + value.map_or(0, |value| value.len())))
                .await?;
            Ok::<_, klamm_store::StorageError>(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
        };
        self.runtime.block_on(read).map_err(io::Error::other)
    }
}
