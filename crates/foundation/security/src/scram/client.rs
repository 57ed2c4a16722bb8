//! The client side of SCRAM.

use std::num::NonZeroU32;

use super::{
    ScramError,
    message::{decode_base64, encode_base64, take_attribute, text, xor},
};
use crate::{Credential, Mechanism};

/// The highest iteration count that the client accepts. No real broker requests more, and it would only waste the client's CPU.
const ITERATIONS_MAX: u32 = 1 << 20;

/// A SCRAM client that has sent its first message, and waits for the broker's challenge.
pub struct Client {
    mechanism: Mechanism,
    password: String,
    nonce: String,
    client_first_bare: String,
}

/// A SCRAM client that has sent its final message. It holds the expected final message of the broker.
pub struct AwaitingServerFinal(String);

impl Client {
    /// Creates a client, and returns it with its first message. `random` is the nonce, and must never be reused.
    pub fn new(mechanism: Mechanism, user: &str, password: &str, random: [u8; 16]) -> (Self, Vec<u8>) {
        let nonce = encode_base64(&random);
        let client_first_bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let message = format!("n,,{client_first_bare}").into_bytes();
        (Self { mechanism, password: password.to_owned(), nonce, client_first_bare }, message)
    }

    /// Processes the broker's challenge, and returns the client's final message.
    ///
    /// # Errors
    /// If the challenge is malformed, or does not belong to this exchange.
    pub fn respond(self, message: &[u8]) -> Result<(AwaitingServerFinal, Vec<u8>), ScramError> {
        let text = text(message)?;
        let mut rest = text;
        let (nonce, salt, iterations) = (
            take_attribute(&mut rest, 'r')?,
            decode_base64(take_attribute(&mut rest, 's')?)?,
            take_attribute(&mut rest, 'i')?,
        );
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(ScramError("the broker's SCRAM nonce does not match"));
        }
        let iterations = iterations.parse().ok().filter(|count: &NonZeroU32| count.get() <= ITERATIONS_MAX);
        let iterations =
            iterations.ok_or(ScramError("the broker's SCRAM message has a bad number of iterations"))?;
        let salted = self.mechanism.salt(&self.password, &salt, iterations);
        let Credential { stored_key, server_key, .. } =
            Credential::from_salted_password(self.mechanism, &salted, salt, iterations);
        let without_proof = format!("c={},r={nonce}", encode_base64(b"n,,"));
        let auth_message = format!("{},{text},{without_proof}", self.client_first_bare);
        let signature = self.mechanism.sign(&stored_key, auth_message.as_bytes());
        let proof = xor(&self.mechanism.sign(&salted, b"Client Key"), &signature);
        let expected =
            format!("v={}", encode_base64(&self.mechanism.sign(&server_key, auth_message.as_bytes())));
        Ok((
            AwaitingServerFinal(expected),
            format!("{without_proof},p={}", encode_base64(&proof)).into_bytes(),
        ))
    }
}

impl AwaitingServerFinal {
    /// Verifies the server signature in the broker's final message.
    ///
    /// # Errors
    /// If the signature is invalid, which means that the broker does not have the user's credential.
    pub fn finish(self, message: &[u8]) -> Result<(), ScramError> {
        match message == self.0.as_bytes() {
            true => Ok(()),
            false => Err(ScramError("the broker does not know this user's password")),
        }
    }
}
