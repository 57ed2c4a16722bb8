//! SASL GSSAPI (RFC 4752) over MIT's Kerberos library, which is loaded at its first use (`docs/adr/0077`).
//!
//! [`Acceptor`] is the broker's side, and [`Initiator`] the client's. As in Kafka, the exchange only authenticates: it negotiates no security
//! layer. The library reads `krb5.conf`, keytabs and the clock itself, so it is not simulated.
//!
//! ```text
//! client                               broker
//!   ticket and authenticator      ->
//!                                 <-   proof of the broker's identity   } only with mutual
//!   an empty token                ->                                    } authentication
//!                                 <-   signed offer of security layers
//!   signed choice                 ->
//! ```

mod acceptor;
mod error;
mod ffi;
mod initiator;
#[cfg(test)]
mod tests;
mod token;
mod workers;

pub use acceptor::{Acceptor, ServerExchange, ServerStep, ServiceIdentity};
pub use error::{FailureKind, KerberosError};
pub use initiator::{AwaitingOffer, AwaitingProof, CredentialSource, Initiator};
pub use token::is_initial_token;
