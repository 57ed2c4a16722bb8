//! TLS around listeners and connections. The crate reads no files: its callers hand it PEM text.
//!
//! [`Acceptor`] is a broker's end. Its certificate can be replaced while connections go on. [`Connector`] is a client's end.
//! [`SecuredNet`] has both.

mod acceptor;
mod cipher_suites;
mod connection;
mod connector;
mod leaf;
mod names;
mod net;
mod pem;
mod provider;
mod refusal;
#[cfg(test)]
mod tests;
mod trust_store;
mod verifier;

pub use acceptor::{Acceptor, Clients, Identity};
pub use cipher_suites::CipherSuites;
pub use connector::{Connector, Trust};
pub use names::expires;
pub use net::SecuredNet;
pub use pem::BadPem;
pub use verifier::server_verifier;
