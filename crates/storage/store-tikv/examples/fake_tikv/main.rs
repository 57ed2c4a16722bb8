//! A stand-in for a TiKV cluster, for tests: one process that speaks as PD and as two stores, as much as the raw client needs.
//!
//! `fake_tikv FOLDER PORT [CERTIFICATE KEY]` serves what is in the folder. `fake_tikv --ask PORT` succeeds when it serves. What it knows of TiKV is
//! what the protocol's description and the client say; it is no proof of how a real cluster behaves.
#![allow(clippy::disallowed_methods, reason = "it is a server of its own")]

mod messages;
mod regions;
mod storage;

use std::{
    convert::Infallible,
    env,
    error::Error,
    fs,
    net::{Ipv4Addr, TcpStream},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
};

use prost::Message;
use tonic::{
    Request, Response, Status,
    body::BoxBody,
    codec::ProstCodec,
    codegen::{BoxFuture, Service, http},
    server::{Grpc, NamedService, UnaryService},
    transport::{Body, Certificate, Identity, Server, ServerTlsConfig},
};

use crate::{
    messages::{
        BatchDelete, BatchScan, Delete, Done, Empty, Get, Got, Member, Members, OfId, OfKey, Put,
        RegionError, ResponseHeader, Scan, Scanned, Store, StoreFound, Swap, Swapped,
    },
    regions::Regions,
    storage::{Storage, VALUE_BYTES_MAX},
};

/// Larger requests are refused by gRPC itself.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

struct Cluster {
    storage: Storage,
    regions: Regions,
}

type Shared = Arc<Mutex<Cluster>>;

fn header() -> ResponseHeader {
    ResponseHeader { cluster_id: 7 }
}

/// A method: one request, one answer.
struct Unary<F>(F);

impl<Q: Message, A: Message, F: FnMut(Q) -> A> UnaryService<Q> for Unary<F> {
    type Response = A;
    type Future = std::future::Ready<Result<Response<A>, Status>>;

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        std::future::ready(Ok(Response::new((self.0)(request.into_inner()))))
    }
}

type Answer = BoxFuture<http::Response<BoxBody>, Infallible>;

fn unary<Q, A>(request: http::Request<Body>, answer: impl FnMut(Q) -> A + Send + 'static) -> Answer
where
    Q: Message + Default + 'static,
    A: Message + Default + 'static,
{
    let codec = ProstCodec::<A, Q>::default();
    let mut grpc =
        Grpc::new(codec).apply_max_message_size_config(Some(MESSAGE_BYTES_MAX), Some(MESSAGE_BYTES_MAX));
    Box::pin(async move { Ok(grpc.unary(Unary(answer), request).await) })
}

fn unknown() -> Answer {
    Box::pin(async { Ok(Status::unimplemented("not a part of the stand-in").to_http()) })
}

/// The placement driver. Its clients find everything under the address by which they reached it.
#[derive(Clone)]
struct Pd(Shared);

impl NamedService for Pd {
    const NAME: &'static str = "pdpb.PD";
}

impl Service<http::Request<Body>> for Pd {
    type Response = http::Response<BoxBody>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Answer {
        let address = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let cluster = Arc::clone(&self.0);
        match request.uri().path() {
            "/pdpb.PD/GetMembers" => unary(request, move |_: Empty| {
                let member = Member {
                    name: "pd".to_owned(),
                    member_id: 1,
                    client_urls: vec![format!("http://{address}")],
                };
                Members { header: Some(header()), members: vec![member.clone()], leader: Some(member) }
            }),
            "/pdpb.PD/GetRegion" => unary(request, move |of: OfKey| locked(&cluster).regions.of_key(&of.key)),
            "/pdpb.PD/GetRegionByID" => unary(request, move |of: OfId| locked(&cluster).regions.of_id(of.id)),
            "/pdpb.PD/GetStore" => unary(request, move |of: OfId| {
                let store = Store { id: of.id, address: address.clone() };
                StoreFound { header: Some(header()), store: Some(store) }
            }),
            _ => unknown(),
        }
    }
}

/// The stores.
#[derive(Clone)]
struct Kv(Shared);

impl NamedService for Kv {
    const NAME: &'static str = "tikvpb.Tikv";
}

impl Service<http::Request<Body>> for Kv {
    type Response = http::Response<BoxBody>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Answer {
        let cluster = Arc::clone(&self.0);
        match request.uri().path() {
            "/tikvpb.Tikv/RawGet" => unary(request, move |get| locked(&cluster).get(&get)),
            "/tikvpb.Tikv/RawPut" => unary(request, move |put| locked(&cluster).put(put)),
            "/tikvpb.Tikv/RawDelete" => unary(request, move |delete| locked(&cluster).delete(delete)),
            "/tikvpb.Tikv/RawBatchDelete" => {
                unary(request, move |delete| locked(&cluster).delete_all(&delete))
            }
            "/tikvpb.Tikv/RawCompareAndSwap" => unary(request, move |swap| locked(&cluster).swap(swap)),
            "/tikvpb.Tikv/RawScan" => unary(request, move |scan| locked(&cluster).scan(&scan)),
            "/tikvpb.Tikv/RawBatchScan" => unary(request, move |scan| locked(&cluster).scan_all(&scan)),
            _ => unknown(),
        }
    }
}

fn locked(cluster: &Shared) -> MutexGuard<'_, Cluster> {
    cluster.lock().unwrap_or_else(PoisonError::into_inner)
}

fn too_large(value: &[u8]) -> Option<RegionError> {
    let message = "the entry is too large".to_owned();
    (value.len() >= VALUE_BYTES_MAX).then(|| RegionError {
        message,
        raft_entry_too_large: Some(Empty {}),
        ..RegionError::default()
    })
}

impl Cluster {
    fn get(&mut self, get: &Get) -> Got {
        if let Some(refusal) = self.regions.refusal(get.context.as_ref(), &get.key) {
            return Got { region_error: Some(refusal), ..Got::default() };
        }
        let value = self.storage.get(&get.key).cloned();
        Got { region_error: None, not_found: value.is_none(), value: value.unwrap_or_default() }
    }

    fn put(&mut self, put: Put) -> Done {
        let refusal = self.regions.refusal(put.context.as_ref(), &put.key).or_else(|| too_large(&put.value));
        match refusal {
            Some(refusal) => Done { region_error: Some(refusal), error: String::new() },
            None => done(self.storage.change(&put.key, Some(put.value), put.for_cas)),
        }
    }

    fn delete(&mut self, delete: Delete) -> Done {
        let Delete { context, key, for_cas } = delete;
        self.delete_all(&BatchDelete { context, keys: vec![key], for_cas })
    }

    fn delete_all(&mut self, delete: &BatchDelete) -> Done {
        let context = delete.context.as_ref();
        if let Some(refusal) = delete.keys.iter().find_map(|key| self.regions.refusal(context, key)) {
            return Done { region_error: Some(refusal), error: String::new() };
        }
        done(delete.keys.iter().try_for_each(|key| self.storage.change(key, None, delete.for_cas)))
    }

    fn swap(&mut self, swap: Swap) -> Swapped {
        let refusal =
            self.regions.refusal(swap.context.as_ref(), &swap.key).or_else(|| too_large(&swap.value));
        if refusal.is_some() || !swap.previous_not_exist {
            return Swapped { region_error: refusal, ..Swapped::default() };
        }
        let found = self.storage.put_new(&swap.key, swap.value).expect("the file can be written");
        Swapped {
            region_error: None,
            succeed: found.is_none(),
            previous_not_exist: found.is_none(),
            previous_value: found.unwrap_or_default(),
        }
    }

    fn scan(&mut self, scan: &Scan) -> Scanned {
        let Scan { context, start_key, limit, key_only, end_key } = scan;
        if let Some(refusal) = self.regions.refusal(context.as_ref(), start_key) {
            return Scanned { region_error: Some(refusal), pairs: Vec::new() };
        }
        let region_end = self.regions.end_of(start_key);
        let bounds = [end_key, &region_end].into_iter().filter(|end| !end.is_empty());
        let end = bounds.min().cloned().unwrap_or_default();
        Scanned { region_error: None, pairs: self.storage.scan(start_key, &end, *limit, *key_only) }
    }

    fn scan_all(&mut self, scan: &BatchScan) -> Scanned {
        let mut all = Scanned::default();
        for range in &scan.ranges {
            let (start_key, end_key) = (range.start_key.clone(), range.end_key.clone());
            let BatchScan { context, limit, key_only, .. } = scan.clone();
            let scanned = self.scan(&Scan { context, start_key, limit, key_only, end_key });
            if scanned.region_error.is_some() {
                return scanned;
            }
            all.pairs.extend(scanned.pairs);
        }
        all
    }
}

fn done(result: Result<(), String>) -> Done {
    Done { region_error: None, error: result.err().unwrap_or_default() }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = env::args().skip(1).collect();
    let [first, port, files @ ..] = &words[..] else { return Err("fake_tikv FOLDER PORT".into()) };
    let address = (Ipv4Addr::LOCALHOST, port.parse()?);
    if first == "--ask" {
        TcpStream::connect(address)?;
        return Ok(());
    }
    let cluster = Cluster { storage: Storage::open(Path::new(first))?, regions: Regions::new() };
    let cluster = Arc::new(Mutex::new(cluster));
    let mut server = Server::builder();
    if let [certificate, key] = files {
        // It is its own authority, and its only client's.
        let identity = Identity::from_pem(fs::read(certificate)?, fs::read(key)?);
        let client = Certificate::from_pem(fs::read(certificate)?);
        server = server.tls_config(ServerTlsConfig::new().identity(identity).client_ca_root(client))?;
    }
    let server = server.add_service(Pd(Arc::clone(&cluster))).add_service(Kv(cluster));
    Ok(server.serve(address.into()).await?)
}
