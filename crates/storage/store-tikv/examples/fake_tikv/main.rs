//! A fake TiKV cluster for tests. One process acts as PD and as two stores, and implements only the calls that the raw client needs.
//!
//! `fake_tikv FOLDER PORT [CERTIFICATE KEY]` serves the data in the folder. `fake_tikv --ask PORT` succeeds once the server accepts
//! connections. The fake is based only on the protocol's definition and the client's source, so it does not prove how a real cluster
//! behaves.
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
        Empty, GetByIdRequest, GetMembersResponse, GetRegionRequest, GetStoreResponse, Member,
        RawBatchDeleteRequest, RawBatchScanRequest, RawCasRequest, RawCasResponse, RawDeleteRequest,
        RawGetRequest, RawGetResponse, RawPutRequest, RawScanRequest, RawScanResponse, RawWriteResponse,
        RegionError, ResponseHeader, Store,
    },
    regions::Regions,
    storage::{Storage, VALUE_BYTES_MAX},
};

/// The gRPC layer rejects larger messages.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

struct Cluster {
    storage: Storage,
    regions: Regions,
}

type SharedCluster = Arc<Mutex<Cluster>>;

fn header() -> ResponseHeader {
    ResponseHeader { cluster_id: 7 }
}

/// Adapts a closure to a unary gRPC method, which has one request and one response.
struct Unary<F>(F);

impl<Q: Message, A: Message, F: FnMut(Q) -> A> UnaryService<Q> for Unary<F> {
    type Response = A;
    type Future = std::future::Ready<Result<Response<A>, Status>>;

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        std::future::ready(Ok(Response::new((self.0)(request.into_inner()))))
    }
}

type ResponseFuture = BoxFuture<http::Response<BoxBody>, Infallible>;

fn unary<Q, A>(request: http::Request<Body>, handler: impl FnMut(Q) -> A + Send + 'static) -> ResponseFuture
where
    Q: Message + Default + 'static,
    A: Message + Default + 'static,
{
    let codec = ProstCodec::<A, Q>::default();
    let mut grpc =
        Grpc::new(codec).apply_max_message_size_config(Some(MESSAGE_BYTES_MAX), Some(MESSAGE_BYTES_MAX));
    Box::pin(async move { Ok(grpc.unary(Unary(handler), request).await) })
}

fn unimplemented_method() -> ResponseFuture {
    Box::pin(async { Ok(Status::unimplemented("not a part of the stand-in").to_http()) })
}

/// The fake placement driver (PD). It advertises itself and all stores under the address that the client connected to.
#[derive(Clone)]
struct Pd(SharedCluster);

impl NamedService for Pd {
    const NAME: &'static str = "pdpb.PD";
}

impl Service<http::Request<Body>> for Pd {
    type Response = http::Response<BoxBody>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> ResponseFuture {
        let address = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let cluster = Arc::clone(&self.0);
        match request.uri().path() {
            "/pdpb.PD/GetMembers" => unary(request, move |_: Empty| {
                let member = Member {
                    name: "pd".to_owned(),
                    member_id: 1,
                    client_urls: vec![format!("http://{address}")],
                };
                GetMembersResponse {
                    header: Some(header()),
                    members: vec![member.clone()],
                    leader: Some(member),
                }
            }),
            "/pdpb.PD/GetRegion" => unary(request, move |query: GetRegionRequest| {
                locked(&cluster).regions.find_by_key(&query.key)
            }),
            "/pdpb.PD/GetRegionByID" => {
                unary(request, move |query: GetByIdRequest| locked(&cluster).regions.find_by_id(query.id))
            }
            "/pdpb.PD/GetStore" => unary(request, move |query: GetByIdRequest| {
                let store = Store { id: query.id, address: address.clone() };
                GetStoreResponse { header: Some(header()), store: Some(store) }
            }),
            _ => unimplemented_method(),
        }
    }
}

/// The fake key-value service, which serves as both stores.
#[derive(Clone)]
struct Kv(SharedCluster);

impl NamedService for Kv {
    const NAME: &'static str = "tikvpb.Tikv";
}

impl Service<http::Request<Body>> for Kv {
    type Response = http::Response<BoxBody>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> ResponseFuture {
        let cluster = Arc::clone(&self.0);
        match request.uri().path() {
            "/tikvpb.Tikv/RawGet" => unary(request, move |get| locked(&cluster).get(&get)),
            "/tikvpb.Tikv/RawPut" => unary(request, move |put| locked(&cluster).put(put)),
            "/tikvpb.Tikv/RawDelete" => unary(request, move |delete| locked(&cluster).delete(delete)),
            "/tikvpb.Tikv/RawBatchDelete" => {
                unary(request, move |delete| locked(&cluster).batch_delete(&delete))
            }
            "/tikvpb.Tikv/RawCompareAndSwap" => unary(request, move |swap| locked(&cluster).swap(swap)),
            "/tikvpb.Tikv/RawScan" => unary(request, move |scan| locked(&cluster).scan(&scan)),
            "/tikvpb.Tikv/RawBatchScan" => unary(request, move |scan| locked(&cluster).batch_scan(&scan)),
            _ => unimplemented_method(),
        }
    }
}

fn locked(cluster: &SharedCluster) -> MutexGuard<'_, Cluster> {
    cluster.lock().unwrap_or_else(PoisonError::into_inner)
}

fn check_value_size(value: &[u8]) -> Option<RegionError> {
    let message = "the entry is too large".to_owned();
    (value.len() >= VALUE_BYTES_MAX).then(|| RegionError {
        message,
        raft_entry_too_large: Some(Empty {}),
        ..RegionError::default()
    })
}

impl Cluster {
    fn get(&mut self, get: &RawGetRequest) -> RawGetResponse {
        if let Some(refusal) = self.regions.region_error(get.context.as_ref(), &get.key) {
            return RawGetResponse { region_error: Some(refusal), ..RawGetResponse::default() };
        }
        let value = self.storage.get(&get.key).cloned();
        RawGetResponse { region_error: None, not_found: value.is_none(), value: value.unwrap_or_default() }
    }

    fn put(&mut self, put: RawPutRequest) -> RawWriteResponse {
        let refusal = self
            .regions
            .region_error(put.context.as_ref(), &put.key)
            .or_else(|| check_value_size(&put.value));
        match refusal {
            Some(refusal) => RawWriteResponse { region_error: Some(refusal), error: String::new() },
            None => write_response(self.storage.change(&put.key, Some(put.value), put.for_cas)),
        }
    }

    fn delete(&mut self, delete: RawDeleteRequest) -> RawWriteResponse {
        let RawDeleteRequest { context, key, for_cas } = delete;
        self.batch_delete(&RawBatchDeleteRequest { context, keys: vec![key], for_cas })
    }

    fn batch_delete(&mut self, delete: &RawBatchDeleteRequest) -> RawWriteResponse {
        let context = delete.context.as_ref();
        if let Some(refusal) = delete.keys.iter().find_map(|key| self.regions.region_error(context, key)) {
            return RawWriteResponse { region_error: Some(refusal), error: String::new() };
        }
        write_response(delete.keys.iter().try_for_each(|key| self.storage.change(key, None, delete.for_cas)))
    }

    fn swap(&mut self, swap: RawCasRequest) -> RawCasResponse {
        let refusal = self
            .regions
            .region_error(swap.context.as_ref(), &swap.key)
            .or_else(|| check_value_size(&swap.value));
        if refusal.is_some() || !swap.previous_not_exist {
            return RawCasResponse { region_error: refusal, ..RawCasResponse::default() };
        }
        let found = self.storage.put_if_absent(&swap.key, swap.value).expect("the file can be written");
        RawCasResponse {
            region_error: None,
            succeed: found.is_none(),
            previous_not_exist: found.is_none(),
            previous_value: found.unwrap_or_default(),
        }
    }

    fn scan(&mut self, scan: &RawScanRequest) -> RawScanResponse {
        let RawScanRequest { context, start_key, limit, key_only, end_key } = scan;
        if let Some(refusal) = self.regions.region_error(context.as_ref(), start_key) {
            return RawScanResponse { region_error: Some(refusal), pairs: Vec::new() };
        }
        let region_end = self.regions.region_end_key(start_key);
        let bounds = [end_key, &region_end].into_iter().filter(|end| !end.is_empty());
        let end = bounds.min().cloned().unwrap_or_default();
        RawScanResponse { region_error: None, pairs: self.storage.scan(start_key, &end, *limit, *key_only) }
    }

    fn batch_scan(&mut self, scan: &RawBatchScanRequest) -> RawScanResponse {
        let mut all = RawScanResponse::default();
        for range in &scan.ranges {
            let (start_key, end_key) = (range.start_key.clone(), range.end_key.clone());
            let RawBatchScanRequest { context, limit, key_only, .. } = scan.clone();
            let scanned = self.scan(&RawScanRequest { context, start_key, limit, key_only, end_key });
            if scanned.region_error.is_some() {
                return scanned;
            }
            all.pairs.extend(scanned.pairs);
        }
        all
    }
}

fn write_response(result: Result<(), String>) -> RawWriteResponse {
    RawWriteResponse { region_error: None, error: result.err().unwrap_or_default() }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [first, port, files @ ..] = &args[..] else { return Err("fake_tikv FOLDER PORT".into()) };
    let address = (Ipv4Addr::LOCALHOST, port.parse()?);
    if first == "--ask" {
        TcpStream::connect(address)?;
        return Ok(());
    }
    let cluster = Cluster { storage: Storage::open(Path::new(first))?, regions: Regions::new() };
    let cluster = Arc::new(Mutex::new(cluster));
    let mut server = Server::builder();
    if let [certificate, key] = files {
        // The self-signed certificate is also the CA, and the certificate of the only client.
        let identity = Identity::from_pem(fs::read(certificate)?, fs::read(key)?);
        let client = Certificate::from_pem(fs::read(certificate)?);
        server = server.tls_config(ServerTlsConfig::new().identity(identity).client_ca_root(client))?;
    }
    let server = server.add_service(Pd(Arc::clone(&cluster))).add_service(Kv(cluster));
    Ok(server.serve(address.into()).await?)
}
