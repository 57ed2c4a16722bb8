//! A TCP proxy that loses responses. The server gets the request and does what it says; the client sees its connection end.

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

/// Which responses are lost: those to requests with these bytes in them, so many times.
type Lost = Arc<Mutex<(Vec<u8>, u32)>>;

/// A proxy in front of a server on this machine. It serves until the process ends.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    lost: Lost,
}

impl Proxy {
    /// A proxy for what listens on this port of 127.0.0.1, now or later.
    ///
    /// # Panics
    /// When there is no port for it.
    pub fn new(server: u16) -> Self {
        Self::at("127.0.0.1", server)
    }

    /// The same, reached by another address of this machine.
    ///
    /// # Panics
    /// When the address is none of this machine's, or has no port for it.
    pub fn at(address: &str, server: u16) -> Self {
        let listener = TcpListener::bind((address, 0)).expect("a free port");
        let port = listener.local_addr().expect("it listens").port();
        let lost = Lost::default();
        let shared = Arc::clone(&lost);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let lost = Arc::clone(&shared);
                // Where nobody listens, the client's connection ends at once.
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)) else { continue };
                let _ = client.set_nodelay(true).and(server.set_nodelay(true));
                thread::spawn(move || serve(&client, &server, &lost));
            }
        });
        Self { port, lost }
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Loses the responses to the next requests that have these bytes in them, together in one packet: the connection ends when
    /// the response comes.
    pub fn lose_answers(&self, request: impl AsRef<[u8]>, times: u32) {
        *self.lost.lock().unwrap_or_else(PoisonError::into_inner) = (request.as_ref().to_vec(), times);
    }

    /// How many responses are still to be lost.
    pub fn left(&self) -> u32 {
        self.lost.lock().unwrap_or_else(PoisonError::into_inner).1
    }
}

/// Carries bytes both ways until one side ends.
fn serve(client: &TcpStream, server: &TcpStream, lost: &Lost) {
    let loses = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = carry(client, server, |request| {
                let mut lost = lost.lock().unwrap_or_else(PoisonError::into_inner);
                let (wanted, times) = &mut *lost;
                if *times > 0 && request.windows(wanted.len()).any(|bytes| bytes == wanted) {
                    *times -= 1;
                    loses.store(true, Ordering::Relaxed);
                }
                true
            });
            // The server reads to the end what was sent.
            let _ = server.shutdown(Shutdown::Write);
        });
        let _ = carry(server, client, |_| !loses.load(Ordering::Relaxed));
        let _ = client.shutdown(Shutdown::Both);
        let _ = io::copy(&mut &*server, &mut io::sink());
    });
}

/// Carries bytes while they pass.
fn carry(mut from: &TcpStream, mut to: &TcpStream, passes: impl Fn(&[u8]) -> bool) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let bytes = match from.read(&mut buffer)? {
            0 => return Ok(()),
            count => &buffer[..count],
        };
        if !passes(bytes) {
            return Ok(());
        }
        to.write_all(bytes)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Says each byte again, and counts them.
    fn echo() -> (u16, Arc<Mutex<Vec<u8>>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let heard = Arc::<Mutex<Vec<u8>>>::default();
        let all = Arc::clone(&heard);
        thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let mut byte = [0];
                while client.read_exact(&mut byte).is_ok() {
                    all.lock().unwrap().extend(byte);
                    let _ = client.write_all(&byte);
                }
            }
        });
        (port, heard)
    }

    fn call(port: u16, request: &[u8]) -> Vec<u8> {
        let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        client.write_all(request).unwrap();
        let mut response = vec![0; request.len()];
        client.read_exact(&mut response).map(|()| response).unwrap_or_default()
    }

    #[test]
    fn the_request_arrives_and_its_response_is_lost() {
        let (server, heard) = echo();
        let proxy = Proxy::new(server);
        proxy.lose_answers("b", 2);
        assert_eq!(call(proxy.port(), b"a"), b"a");
        assert_eq!((call(proxy.port(), b"abc"), proxy.left()), (vec![], 1));
        assert_eq!((call(proxy.port(), b"b"), proxy.left()), (vec![], 0));
        assert_eq!(call(proxy.port(), b"b"), b"b");
        assert_eq!(*heard.lock().unwrap(), b"aabcbb");
    }
}
