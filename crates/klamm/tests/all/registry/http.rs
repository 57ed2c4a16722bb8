//! A minimal HTTP/1.1 client that gives tests full control of the headers. Connections stay open between requests.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
};

use serde_json::Value;

use crate::common::stores::LIMIT;

pub(super) const MEDIA_TYPE_V1: &str = "application/vnd.schemaregistry.v1+json";

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    /// The status line and the headers, in lower case.
    head: String,
    pub(super) text: String,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// Asserts status 200, and returns the body parsed as JSON.
    #[track_caller]
    pub(super) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        serde_json::from_str(&self.text).unwrap()
    }

    /// Asserts that the response is an error in Confluent's format, with this status and with `words` in its message.
    #[track_caller]
    pub(super) fn check_error(&self, status: u16, words: &str) {
        assert_eq!((self.status, self.header("content-type")), (status, Some(MEDIA_TYPE_V1)), "{self:?}");
        let body: Value = serde_json::from_str(&self.text).unwrap();
        assert!(body["error_code"].to_string().starts_with(&status.to_string()), "{body}");
        assert!(body["message"].as_str().unwrap().contains(words), "{body}");
    }
}

pub(super) struct Connection {
    stream: BufReader<TcpStream>,
    /// The value of the `Authorization` header that is sent with each request.
    pub(super) authorization: Option<&'static str>,
}

impl Connection {
    pub(super) fn open(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(Self { stream: BufReader::new(stream), authorization: None })
    }

    /// Sends a request like [`Self::send`], but does not read the response.
    pub(super) fn write(&mut self, request_line: &str, headers: &[&str], body: &str) -> io::Result<()> {
        let mut request = format!("{request_line} HTTP/1.1\r\nContent-Length: {}\r\n", body.len());
        let host = (!headers.iter().any(|header| header.starts_with("Host:"))).then_some("Host: localhost");
        let authorization = self.authorization.map(|value| format!("Authorization: {value}"));
        for header in headers.iter().copied().chain(host).chain(authorization.as_deref()) {
            request.extend([header, "\r\n"]);
        }
        request.extend(["\r\n", body]);
        self.stream.get_mut().write_all(request.as_bytes())
    }

    /// Sends a request and reads the response. `request_line` is the method and the target, such as `GET /subjects`. The `Host` header defaults to
    /// `localhost`.
    pub(super) fn send(&mut self, request_line: &str, headers: &[&str], body: &str) -> io::Result<Response> {
        self.write(request_line, headers, body)?;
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

    /// Sends a request with a JSON body, and reads the response. A null `body` means no body.
    pub(super) fn call(&mut self, request_line: &str, body: &Value) -> io::Result<Response> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send(request_line, &["Content-Type: application/json"], &body)
    }
}

/// Sends one request on a new connection, and returns the response.
pub(super) fn call(address: &str, request_line: &str, body: &Value) -> io::Result<Response> {
    Connection::open(address)?.call(request_line, body)
}

pub(super) fn get(address: &str, target: &str) -> Response {
    call(address, &format!("GET {target}"), &Value::Null).unwrap()
}
