//! HTTP/1.1 with full control of the headers. A connection stays open between its requests.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
};

use serde_json::Value;

use crate::common::stores::LIMIT;

pub(super) const V1: &str = "application/vnd.schemaregistry.v1+json";

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    /// In lower case.
    head: String,
    pub(super) text: String,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The body of a success.
    #[track_caller]
    pub(super) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        serde_json::from_str(&self.text).unwrap()
    }

    /// Checks that it is an error in Confluent's form, with these words in its message.
    #[track_caller]
    pub(super) fn check_error(&self, status: u16, words: &str) {
        assert_eq!((self.status, self.header("content-type")), (status, Some(V1)), "{self:?}");
        let body: Value = serde_json::from_str(&self.text).unwrap();
        assert!(body["error_code"].to_string().starts_with(&status.to_string()), "{body}");
        assert!(body["message"].as_str().unwrap().contains(words), "{body}");
    }
}

pub(super) struct Connection {
    stream: BufReader<TcpStream>,
    /// The header `Authorization` of each request.
    pub(super) authorization: Option<&'static str>,
}

impl Connection {
    pub(super) fn open(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(Self { stream: BufReader::new(stream), authorization: None })
    }

    /// [`Self::send`] without reading the response.
    pub(super) fn write(&mut self, line: &str, headers: &[&str], body: &str) -> io::Result<()> {
        let mut request = format!("{line} HTTP/1.1\r\nContent-Length: {}\r\n", body.len());
        let host = (!headers.iter().any(|header| header.starts_with("Host:"))).then_some("Host: localhost");
        let authorization = self.authorization.map(|value| format!("Authorization: {value}"));
        for header in headers.iter().copied().chain(host).chain(authorization.as_deref()) {
            request.extend([header, "\r\n"]);
        }
        request.extend(["\r\n", body]);
        self.stream.get_mut().write_all(request.as_bytes())
    }

    /// `line` is the method and the target. `Host` is `localhost`, unless `headers` has it.
    pub(super) fn send(&mut self, line: &str, headers: &[&str], body: &str) -> io::Result<Response> {
        self.write(line, headers, body)?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.stream.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        let mut response = Response { status, head: head.to_lowercase(), text: String::new() };
        let length = response.header("content-length").map_or(0, |length| length.parse().unwrap());
        (&mut self.stream).take(length).read_to_string(&mut response.text)?;
        Ok(response)
    }

    /// A request with JSON. Null stands for no body.
    pub(super) fn call(&mut self, line: &str, body: &Value) -> io::Result<Response> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send(line, &["Content-Type: application/json"], &body)
    }
}

/// One request on a connection of its own.
pub(super) fn call(address: &str, line: &str, body: &Value) -> io::Result<Response> {
    Connection::open(address)?.call(line, body)
}

pub(super) fn get(address: &str, target: &str) -> Response {
    call(address, &format!("GET {target}"), &Value::Null).unwrap()
}
