//! The broker's end.

use super::{
    Refused,
    message::{decode, encode, take, text, xor},
};
use crate::{Credential, Mechanism};

/// A client's first message is kept until its last one.
const MESSAGE_BYTES_MAX: usize = 4096;

/// A client's first message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct First {
    /// Who logs in.
    pub user: String,
    /// Whether the user is the id of a delegation token (KIP-48).
    pub is_token: bool,
    nonce: String,
    /// What the client said of channel binding, and says again.
    head: String,
    bare: String,
}

/// An exchange of which the client's last message is to come.
#[derive(Debug)]
pub struct Pending {
    mechanism: Mechanism,
    credential: Credential,
    nonce: String,
    head: String,
    /// Both first messages.
    said: String,
}

impl First {
    /// Reads it.
    ///
    /// # Errors
    /// If it is none, or if the client wants what is not served: channel binding, another name than its own.
    pub fn read(message: &[u8]) -> Result<Self, Refused> {
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(Refused("the first SCRAM message is too long"));
        }
        let text = text(message)?;
        let mut parts = text.splitn(3, ',');
        let (Some(binding), Some(in_name_of), Some(bare)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(Refused("the first SCRAM message is too short"));
        };
        if !["n", "y"].contains(&binding) {
            return Err(Refused("SCRAM with channel binding is not supported"));
        }
        let mut rest = bare;
        let user = take(&mut rest, 'n')?;
        if user.is_empty() || !in_name_of.is_empty() && in_name_of.strip_prefix("a=") != Some(user) {
            return Err(Refused("the authorization id differs from the user name"));
        }
        let nonce = take(&mut rest, 'r')?;
        if nonce.is_empty() {
            return Err(Refused("the client's SCRAM nonce is empty"));
        }
        Ok(Self {
            is_token: rest.split(',').any(|part| part == "tokenauth=true"),
            user: user.replace("=2C", ",").replace("=3D", "="),
            nonce: nonce.to_owned(),
            head: format!("{binding},{in_name_of},"),
            bare: bare.to_owned(),
        })
    }

    /// The broker's first message. `random` must not come twice.
    pub fn challenge(
        self,
        mechanism: Mechanism,
        credential: Credential,
        random: [u8; 16],
    ) -> (Pending, Vec<u8>) {
        let nonce = format!("{}{}", self.nonce, encode(&random));
        let message = format!("r={nonce},s={},i={}", encode(&credential.salt), credential.iterations);
        let said = format!("{},{message}", self.bare);
        (Pending { mechanism, credential, nonce, head: self.head, said }, message.into_bytes())
    }
}

impl Pending {
    /// Checks the client's last message, and gives the broker's: it proves that the broker knows the user.
    ///
    /// # Errors
    /// If the client does not have the password.
    pub fn finish(self, message: &[u8]) -> Result<Vec<u8>, Refused> {
        let text = text(message)?;
        let mut rest = text;
        let (head, nonce) = (take(&mut rest, 'c')?, take(&mut rest, 'r')?);
        if decode(head)? != self.head.as_bytes() {
            return Err(Refused("the client's SCRAM messages contradict each other"));
        }
        if nonce != self.nonce {
            return Err(Refused("the client's SCRAM nonce does not match"));
        }
        let (without_proof, proof) =
            text.rsplit_once(",p=").ok_or(Refused("the last SCRAM message has no proof"))?;
        let said = format!("{},{without_proof}", self.said);
        let Credential { stored_key, server_key, .. } = &self.credential;
        let signature = self.mechanism.sign(stored_key, said.as_bytes());
        let proof = decode(proof)?;
        if proof.len() != signature.len() || self.mechanism.hash(&xor(&proof, &signature)) != *stored_key {
            return Err(Refused("invalid credentials"));
        }
        Ok(format!("v={}", encode(&self.mechanism.sign(server_key, said.as_bytes()))).into_bytes())
    }
}
