//! TLS around listeners and connections. The crate reads no files: its callers hand it PEM text.
//!
//! [`Acceptor`] is a broker's end. Its certificate can be replaced while connections go on. [`Connector`] is a client's end.
//! [`SecuredNet`] has both. [`open_key_store`] and [`open_trust_store`] make PEM of PKCS12 and JKS.

mod acceptor;
mod cipher_suites;
mod connection;
mod connector;
mod key_store;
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
pub use key_store::{
    KeyPair, Passwords, Role, StoreError, decrypt_key, open_key_store, open_trust_store, rewrap_pem,
};
pub use names::expires;
pub use net::SecuredNet;
pub use pem::BadPem;
pub use verifier::server_verifier;
