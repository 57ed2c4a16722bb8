//! An HTTP server on 127.0.0.1 whose responses a test decides: a mock of a service, or a proxy that injects errors before a real one.
//! Each connection carries one request, whose body has a `Content-Length`.

use std::{
    collections::HashMap,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// A request that a mock received.
#[derive(Debug, Clone)]
pub struct Request {
    /// Such as `PUT`.
    pub method: String,
    /// The path with its query, or the host and port of a CONNECT.
    pub target: String,
    /// The body.
    pub body: Vec<u8>,
    headers: Vec<String>,
}

impl Request {
    /// A header's value; empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        let mut headers = self.headers.iter().filter_map(|line| line.split_once(':'));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value.trim())
    }

    /// Whether it is a put on the condition that its name is free.
    pub fn is_create(&self) -> bool {
        self.method == "PUT" && self.header("if-none-match") == "*"
    }
}

/// A mock's reaction to a request.
#[derive(Debug, Clone)]
pub enum Reply {
    /// Responds with this status and body.
    Status(u16, String),
    /// Passes it to this port of 127.0.0.1. A CONNECT becomes a tunnel to that port.
    Forward(u16),
}

impl Reply {
    /// An object store's error response.
    pub fn error(status: u16, code: &str) -> Self {
        Self::Status(status, format!("<Error><Code>{code}</Code><Message>Injected.</Message></Error>"))
    }
}

/// The limit of GCS and R2: one put or delete of a name a second.
#[derive(Debug, Default)]
pub struct WriteLimit(HashMap<String, Instant>);

impl WriteLimit {
    /// Whether the limit allows a request now. If so, it is counted.
    pub fn admits(&mut self, request: &Request) -> bool {
        if !["PUT", "DELETE"].contains(&request.method.as_str()) {
            return true;
        }
        self.0.retain(|_, written| written.elapsed() < Duration::from_secs(1));
        !self.0.contains_key(&request.target)
            && self.0.insert(request.target.clone(), Instant::now()).is_none()
    }
}

/// The server. It serves until the process ends.
#[derive(Debug)]
pub struct HttpMock {
    port: u16,
}

impl HttpMock {
    /// A server that calls `decide` for each request, one at a time.
    ///
    /// # Panics
    /// When there is no port for it.
    pub fn new(decide: impl FnMut(&Request) -> Reply + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("it listens").port();
        let decide = Arc::new(Mutex::new(decide));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let decide = Arc::clone(&decide);
                thread::spawn(move || {
                    let request = read(&client)?;
                    let reply = (*decide.lock().unwrap_or_else(PoisonError::into_inner))(&request);
                    respond(&client, &request, reply)
                });
            }
        });
        Self { port }
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its URL, without a path.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }
}

fn read(client: &TcpStream) -> io::Result<Request> {
    let mut reader = BufReader::new(client);
    let mut lines = (&mut reader).lines();
    let mut next_line = || lines.next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
    let first = next_line()?;
    let mut words = first.split(' ').map(str::to_owned);
    let (method, target) = words.next().zip(words.next()).ok_or(io::ErrorKind::InvalidData)?;
    let mut request = Request { method, target, body: Vec::new(), headers: Vec::new() };
    while let Some(header) = Some(next_line()?).filter(|line| !line.is_empty()) {
        request.headers.push(header);
    }
    request.body = vec![0; request.header("content-length").parse().unwrap_or(0)];
    reader.read_exact(&mut request.body)?;
    Ok(request)
}

fn respond(mut client: &TcpStream, request: &Request, reply: Reply) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut server = match reply {
        Reply::Forward(port) => TcpStream::connect(("127.0.0.1", port))?,
        Reply::Status(status, body) => {
            // A store's client needs the ETag, and that of EC2's metadata service the lifetime.
            let extra = "ETag: \"1\"\r\nX-Aws-Ec2-Metadata-Token-Ttl-Seconds: 600";
            let headers = format!("Connection: close\r\n{extra}\r\nContent-Length: {}", body.len());
            return client.write_all(format!("HTTP/1.1 {status} Mock\r\n{headers}\r\n\r\n{body}").as_bytes());
        }
    };
    server.set_nodelay(true)?;
    let Request { method, target, body, headers } = request;
    if method == "CONNECT" {
        client.write_all(b"HTTP/1.1 200 Connected\r\n\r\n")?;
        let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
    } else {
        let head =
            format!("{method} {target} HTTP/1.1\r\n{}\r\nConnection: close\r\n\r\n", headers.join("\r\n"));
        server.write_all(&[head.as_bytes(), body.as_slice()].concat())?;
    }
    io::copy(&mut server, &mut client).and(client.shutdown(Shutdown::Both))
}
