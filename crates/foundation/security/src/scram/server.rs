//! The server side of SCRAM.

use super::{
    ScramError,
    message::{decode_base64, encode_base64, take_attribute, text, xor},
};
use crate::{Credential, Mechanism};

/// The size limit of a client's first message, which the broker holds in memory until the final message arrives.
const MESSAGE_BYTES_MAX: usize = 4096;

/// The parsed first message of a SCRAM client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientFirst {
    /// The name of the user that is authenticating.
    pub user: String,
    /// True if `user` is the id of a delegation token (KIP-48).
    pub is_token: bool,
    nonce: String,
    /// The GS2 header, with the channel binding flag. The client must repeat it in its final message.
    gs2_header: String,
    client_first_bare: String,
}

/// A SCRAM exchange in which the broker has sent its challenge, and waits for the client's final message.
#[derive(Debug)]
pub struct AwaitingClientFinal {
    mechanism: Mechanism,
    credential: Credential,
    nonce: String,
    gs2_header: String,
    /// The client's first message without its GS2 header, followed by the challenge. SCRAM's `AuthMessage` starts with them.
    first_messages: String,
}

impl ClientFirst {
    /// Parses a client's first message.
    ///
    /// # Errors
    /// If the message is malformed, or requests an unsupported feature: channel binding, or an authorization id other than the user name.
    pub fn read(message: &[u8]) -> Result<Self, ScramError> {
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(ScramError("the first SCRAM message is too long"));
        }
        let text = text(message)?;
        let mut parts = text.splitn(3, ',');
        let (Some(binding), Some(authorization_id), Some(bare)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(ScramError("the first SCRAM message is too short"));
        };
        if !["n", "y"].contains(&binding) {
            return Err(ScramError("SCRAM with channel binding is not supported"));
        }
        let mut rest = bare;
        let user = take_attribute(&mut rest, 'n')?;
        if user.is_empty()
            || !authorization_id.is_empty() && authorization_id.strip_prefix("a=") != Some(user)
        {
            return Err(ScramError("the authorization id differs from the user name"));
        }
        let nonce = take_attribute(&mut rest, 'r')?;
        if nonce.is_empty() {
            return Err(ScramError("the client's SCRAM nonce is empty"));
        }
        Ok(Self {
            is_token: rest.split(',').any(|part| part == "tokenauth=true"),
            user: user.replace("=2C", ",").replace("=3D", "="),
            nonce: nonce.to_owned(),
            gs2_header: format!("{binding},{authorization_id},"),
            client_first_bare: bare.to_owned(),
        })
    }

    /// Returns the broker's challenge, with the state for the next step. `random` is the broker's part of the nonce, and must never be
    /// reused.
    pub fn challenge(
        self,
        mechanism: Mechanism,
        credential: Credential,
        random: [u8; 16],
    ) -> (AwaitingClientFinal, Vec<u8>) {
        let nonce = format!("{}{}", self.nonce, encode_base64(&random));
        let message = format!("r={nonce},s={},i={}", encode_base64(&credential.salt), credential.iterations);
        let first_messages = format!("{},{message}", self.client_first_bare);
        (
            AwaitingClientFinal { mechanism, credential, nonce, gs2_header: self.gs2_header, first_messages },
            message.into_bytes(),
        )
    }
}

impl AwaitingClientFinal {
    /// Verifies the client's final message. Returns the broker's final message, which proves that the broker has the user's credential.
    ///
    /// # Errors
    /// If the message is malformed, or does not prove that the client has the password.
    pub fn finish(self, message: &[u8]) -> Result<Vec<u8>, ScramError> {
        let text = text(message)?;
        let mut rest = text;
        let (gs2_header, nonce) = (take_attribute(&mut rest, 'c')?, take_attribute(&mut rest, 'r')?);
        if decode_base64(gs2_header)? != self.gs2_header.as_bytes() {
            return Err(ScramError("the client's SCRAM messages contradict each other"));
        }
        if nonce != self.nonce {
            return Err(ScramError("the client's SCRAM nonce does not match"));
        }
        let (without_proof, proof) =
            text.rsplit_once(",p=").ok_or(ScramError("the last SCRAM message has no proof"))?;
        let auth_message = format!("{},{without_proof}", self.first_messages);
        let Credential { stored_key, server_key, .. } = &self.credential;
        let signature = self.mechanism.sign(stored_key, auth_message.as_bytes());
        let proof = decode_base64(proof)?;
        if proof.len() != signature.len() || self.mechanism.hash(&xor(&proof, &signature)) != *stored_key {
            return Err(ScramError("invalid credentials"));
        }
        Ok(format!("v={}", encode_base64(&self.mechanism.sign(server_key, auth_message.as_bytes())))
            .into_bytes())
    }
}
