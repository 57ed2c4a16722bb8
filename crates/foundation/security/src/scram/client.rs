//! The client's end.

use std::num::NonZeroU32;

use super::{
    Refused,
    message::{decode, encode, take, text, xor},
};
use crate::{Credential, Mechanism};

/// More iterations than any broker asks for would only keep the client busy.
const ITERATIONS_MAX: u32 = 1 << 20;

/// A client that has a password.
pub struct Client {
    mechanism: Mechanism,
    password: String,
    nonce: String,
    bare: String,
}

/// A client that has sent its last message.
pub struct Proving(String);

impl Client {
    /// A client, and its first message. `random` must not come twice.
    pub fn new(mechanism: Mechanism, user: &str, password: &str, random: [u8; 16]) -> (Self, Vec<u8>) {
        let nonce = encode(&random);
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let message = format!("n,,{bare}").into_bytes();
        (Self { mechanism, password: password.to_owned(), nonce, bare }, message)
    }

    /// Answers the broker's first message.
    ///
    /// # Errors
    /// If it does not belong to this exchange.
    pub fn answer(self, message: &[u8]) -> Result<(Proving, Vec<u8>), Refused> {
        let text = text(message)?;
        let mut rest = text;
        let (nonce, salt, iterations) =
            (take(&mut rest, 'r')?, decode(take(&mut rest, 's')?)?, take(&mut rest, 'i')?);
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(Refused("the broker's SCRAM nonce does not match"));
        }
        let iterations = iterations.parse().ok().filter(|count: &NonZeroU32| count.get() <= ITERATIONS_MAX);
        let iterations =
            iterations.ok_or(Refused("the broker's SCRAM message has a bad number of iterations"))?;
        let salted = self.mechanism.salt(&self.password, &salt, iterations);
        let Credential { stored_key, server_key, .. } =
            Credential::of_salted(self.mechanism, &salted, salt, iterations);
        let without_proof = format!("c={},r={nonce}", encode(b"n,,"));
        let said = format!("{},{text},{without_proof}", self.bare);
        let signature = self.mechanism.sign(&stored_key, said.as_bytes());
        let proof = xor(&self.mechanism.sign(&salted, b"Client Key"), &signature);
        let expected = format!("v={}", encode(&self.mechanism.sign(&server_key, said.as_bytes())));
        Ok((Proving(expected), format!("{without_proof},p={}", encode(&proof)).into_bytes()))
    }
}

impl Proving {
    /// Checks the broker's last message.
    ///
    /// # Errors
    /// If the broker does not know the user.
    pub fn finish(self, message: &[u8]) -> Result<(), Refused> {
        match message == self.0.as_bytes() {
            true => Ok(()),
            false => Err(Refused("the broker does not know this user's password")),
        }
    }
}
