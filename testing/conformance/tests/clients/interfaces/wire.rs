//! Small HTTP and gRPC clients that leave headers, connections and flow control to the test.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use bytes::Bytes;
use h2::{RecvStream, SendStream, client::SendRequest};
use http::{HeaderMap, Request, Response};
use tokio::runtime::{Builder, Runtime};

use super::LIMIT;

pub(super) const OK: u16 = 0;
pub(super) const PERMISSION_DENIED: u16 = 7;
pub(super) const UNAUTHENTICATED: u16 = 16;

/// The status and the body of the response to `METHOD PATH [BODY]`.
pub(super) fn http(address: &str, headers: &[&str], request: &str) -> (u16, String) {
    let mut parts = request.splitn(3, ' ');
    let [method, path, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let (headers, length) = (headers.join("\r\n"), body.len());
    let head = format!("{method} {path} HTTP/1.0\r\n{headers}\r\ncontent-type: application/json");
    exchange(address, &format!("{head}\r\ncontent-length: {length}\r\n\r\n{body}"))
}

pub(super) fn exchange(address: &str, request: &str) -> (u16, String) {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), String::new());
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// A short string or message in Protobuf's encoding.
pub(super) fn field(number: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    let value = value.as_ref();
    assert!(value.len() < 128);
    [&[(number << 3) | 2, value.len() as u8][..], value].concat()
}

/// One connection.
pub(super) struct Grpc {
    sender: SendRequest<Bytes>,
    runtime: Runtime,
}

/// A call whose response has begun.
pub(super) struct Call<'a> {
    grpc: &'a Grpc,
    response: Response<RecvStream>,
    _requests: SendStream<Bytes>,
}

impl Grpc {
    pub(super) fn connect(address: &str) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (sender, connection) = runtime.block_on(async {
            let stream = tokio::net::TcpStream::connect(address).await.unwrap();
            stream.set_nodelay(true).unwrap();
            h2::client::handshake(stream).await.unwrap()
        });
        runtime.spawn(connection);
        Self { sender, runtime }
    }

    fn wait<T>(&self, event: impl Future<Output = T>) -> T {
        self.runtime
            .block_on(async { tokio::time::timeout(LIMIT, event).await.expect("the broker responds") })
    }

    /// Sends one message. The requests of `PublishStream` stay open.
    pub(super) fn call(&self, login: &str, method: &str, message: &[u8]) -> Call<'_> {
        let request = Request::post(format!("http://localhost/klamm.v1.BrokerService/{method}"))
            .header("content-type", "application/grpc")
            .header("authorization", login);
        let mut sender = self.wait(self.sender.clone().ready()).unwrap();
        let (response, mut requests) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        let frame = [&[0_u8][..], &(message.len() as u32).to_be_bytes()[..], message].concat();
        // A refusal may close the stream first.
        let _ = requests.send_data(frame.into(), method != "PublishStream");
        Call { grpc: self, response: self.wait(response).unwrap(), _requests: requests }
    }
}

fn status_in(headers: &HeaderMap) -> Option<u16> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}

impl Call<'_> {
    /// The next bytes of the response, or the status with which it ended.
    pub(super) fn read(&mut self) -> Result<Bytes, u16> {
        if let Some(status) = status_in(self.response.headers()) {
            return Err(status);
        }
        let body = self.response.body_mut();
        let Some(bytes) = self.grpc.wait(body.data()).transpose().unwrap() else {
            return Err(status_in(&self.grpc.wait(body.trailers()).unwrap().unwrap()).unwrap());
        };
        body.flow_control().release_capacity(bytes.len()).unwrap();
        Ok(bytes)
    }

    /// Reads to the end.
    pub(super) fn status(mut self) -> u16 {
        loop {
            if let Err(status) = self.read() {
                return status;
            }
        }
    }
}
