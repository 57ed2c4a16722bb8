//! TLS for listeners and connections. The crate reads no files: its callers pass in PEM text.
//!
//! [`Acceptor`] is the server side. Its certificate can be replaced without affecting open connections. [`Connector`] is the client side.
//! [`SecuredNet`] combines both. [`open_key_store`] and [`open_trust_store`] convert PKCS12 and JKS to PEM.

mod acceptor;
mod cipher_suites;
mod connection;
mod connector;
mod key_store;
mod leaf;
mod names;
mod net;
mod optional;
mod pem;
mod provider;
mod refusal;
#[cfg(test)]
mod tests;
mod trust_store;
mod verifier;

pub use acceptor::{Acceptor, ClientAuth, Identity};
pub use cipher_suites::CipherSuites;
pub use connector::{Connector, Trust};
pub use key_store::{
    KeyPair, Passwords, Role, StoreError, decrypt_key, open_key_store, open_trust_store, rewrap_pem,
};
pub use names::expiry_time;
pub use net::SecuredNet;
pub use pem::BadPem;
pub use refusal::describe_failure;
pub use verifier::server_verifier;
