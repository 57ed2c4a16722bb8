//! The handshake in which two brokers authenticate each other and negotiate a version, before anything else is read.
//!
//! ```text
//! caller   hello:   magic, oldest and newest version, caller's id, server's expected id, nonce
//! server   welcome: 1, version, nonce, cluster id, proof       or a refusal: 0, length, message
//! caller   cluster id, proof
//! ```
//!
//! A proof covers everything that was sent before it, except for the other proof, and the side that computed it. So it is valid only for
//! these two brokers and this connection. From version 4 on, a proof also covers the TLS session, so
//! a relay with a session to each broker fails whatever certificate it has. Later versions must start with the same hello.

use std::ops::RangeInclusive;

use bytes::{Buf as _, BufMut as _};
use klamm_env::{Connection, Entropy};
use klamm_model::BrokerId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{
    Member,
    error::{HandshakeError, HelloError},
    member::ClusterId,
    secret::{PROOF_BYTES, Secret},
};

/// The supported versions of the protocol: that of the previous release, and the current one.
pub(crate) const PROTOCOL_VERSIONS: RangeInclusive<u16> = 3..=4;
/// The first version whose proofs cover the TLS session.
const CHANNEL_BINDING_VERSION_MIN: u16 = 4;
/// The cluster id that an unbound side sends.
const NO_CLUSTER: ClusterId = [0; 16];
const MAGIC: [u8; 4] = *b"KLPR";
const NONCE_BYTES: usize = 32;
const HELLO_BYTES: usize = 4 + 2 + 2 + 4 + 4 + NONCE_BYTES;
const WELCOME_BYTES: usize = 2 + NONCE_BYTES;
const REFUSED_TAG: u8 = 0;
const WELCOME_TAG: u8 = 1;
/// The first byte of a TLS client's hello.
const TLS_HANDSHAKE_TAG: u8 = 0x16;
/// The first byte of a TLS server's response to plain text.
const TLS_ALERT_TAG: u8 = 0x15;

type Nonce = [u8; NONCE_BYTES];

#[derive(Debug, Clone, PartialEq, Eq)]
struct Hello {
    versions: RangeInclusive<u16>,
    from: BrokerId,
    to: BrokerId,
    nonce: Nonce,
}

impl Hello {
    fn encode(&self) -> [u8; HELLO_BYTES] {
        let mut bytes = [0; HELLO_BYTES];
        let mut rest = &mut bytes[..];
        rest.put_slice(&MAGIC);
        rest.put_u16(*self.versions.start());
        rest.put_u16(*self.versions.end());
        rest.put_i32(self.from);
        rest.put_i32(self.to);
        rest.put_slice(&self.nonce);
        bytes
    }

    fn decode(bytes: &[u8; HELLO_BYTES]) -> Option<Self> {
        let mut rest = bytes.strip_prefix(&MAGIC)?;
        let versions = rest.get_u16()..=rest.get_u16();
        let (from, to) = (rest.get_i32(), rest.get_i32());
        Some(Self { versions, from, to, nonce: rest.try_into().expect("the rest is the nonce") })
    }
}

/// The handshake messages of one connection, which both proofs authenticate.
#[derive(Clone)]
struct Transcript {
    hello: [u8; HELLO_BYTES],
    welcome: [u8; WELCOME_BYTES],
    /// The cluster ids that were sent so far.
    clusters: Vec<u8>,
    /// The channel binding of the connection's TLS session. It is never sent.
    session: Option<[u8; 32]>,
}

/// The authenticated caller of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) id: BrokerId,
    pub(crate) cluster: Option<ClusterId>,
}

#[derive(Clone, Copy)]
enum Side {
    Caller,
    Server,
}

impl Transcript {
    fn new(hello: [u8; HELLO_BYTES], connection: &dyn Connection) -> Self {
        Self {
            hello,
            welcome: [0; WELCOME_BYTES],
            clusters: Vec::new(),
            session: connection.channel_binding(),
        }
    }

    fn version(&self) -> u16 {
        (&self.welcome[..]).get_u16()
    }

    /// Returns this side's cluster id and proof, as they are sent.
    fn credentials(&mut self, me: &Member, side: Side) -> Vec<u8> {
        let start = self.clusters.len();
        self.clusters.extend(me.cluster.id().unwrap_or(NO_CLUSTER));
        [&self.clusters[start..], &self.prove(&me.secret, side)].concat()
    }

    /// Reads the other side's cluster id and proof.
    async fn read_credentials(
        &mut self,
        connection: &mut dyn Connection,
    ) -> std::io::Result<(Option<ClusterId>, [u8; PROOF_BYTES])> {
        let (mut cluster, mut proof) = (NO_CLUSTER, [0; PROOF_BYTES]);
        connection.read_exact(&mut cluster).await?;
        self.clusters.extend(cluster);
        connection.read_exact(&mut proof).await?;
        Ok(((cluster != NO_CLUSTER).then_some(cluster), proof))
    }

    fn signed_bytes(&self, side: Side) -> Vec<u8> {
        let label: &[u8] = match side {
            Side::Caller => b"klamm peer, caller",
            Side::Server => b"klamm peer, server",
        };
        let session = self.session.as_slice().as_flattened();
        let session = if self.version() >= CHANNEL_BINDING_VERSION_MIN { session } else { &[] };
        [label, &self.hello, &self.welcome, &self.clusters, session].concat()
    }

    fn prove(&self, secret: &Secret, side: Side) -> [u8; PROOF_BYTES] {
        secret.prove(&self.signed_bytes(side))
    }

    fn accepts(&self, secret: &Secret, side: Side, proof: &[u8; PROOF_BYTES]) -> bool {
        secret.accepts(&self.signed_bytes(side), proof)
    }
}

/// Returns the newest version that both sides support.
fn newest_common_version(ours: &RangeInclusive<u16>, theirs: &RangeInclusive<u16>) -> Option<u16> {
    let newest = *ours.end().min(theirs.end());
    (ours.contains(&newest) && theirs.contains(&newest)).then_some(newest)
}

fn nonce(entropy: &dyn Entropy) -> Nonce {
    let mut nonce = [0; NONCE_BYTES];
    entropy.fill(&mut nonce);
    nonce
}

/// Runs the caller's side of the handshake on a new connection to broker `to`.
pub(crate) async fn client_handshake(
    connection: &mut dyn Connection,
    me: &Member,
    to: BrokerId,
    entropy: &dyn Entropy,
    versions: RangeInclusive<u16>,
) -> Result<(), HandshakeError> {
    let hello = Hello { versions: versions.clone(), from: me.id, to, nonce: nonce(entropy) }.encode();
    connection.write_all(&hello).await?;
    connection.flush().await?;
    match connection.read_u8().await? {
        WELCOME_TAG => {}
        REFUSED_TAG => {
            let mut message = vec![0; connection.read_u8().await?.into()];
            connection.read_exact(&mut message).await?;
            return Err(HandshakeError::RefusedByServer(String::from_utf8_lossy(&message).into_owned()));
        }
        TLS_ALERT_TAG => return Err(HandshakeError::TlsRequired),
        _ => return Err(HandshakeError::OtherProtocol),
    }
    let mut transcript = Transcript::new(hello, connection);
    connection.read_exact(&mut transcript.welcome).await?;
    let (cluster, proof) = transcript.read_credentials(connection).await?;
    if !transcript.accepts(&me.secret, Side::Server, &proof) {
        return Err(HandshakeError::BadServerProof);
    }
    let version = transcript.version();
    if !versions.contains(&version) {
        return Err(HandshakeError::VersionNotOffered(version));
    }
    connection.write_all(&transcript.credentials(me, Side::Caller)).await?;
    connection.flush().await?;
    // This is checked last, so that the server can log the reason too.
    if me.cluster.conflicts_with(cluster) {
        return Err(HandshakeError::OtherCluster);
    }
    Ok(())
}

/// Reads a caller's hello.
pub(crate) async fn read_hello(connection: &mut dyn Connection) -> Result<[u8; HELLO_BYTES], HandshakeError> {
    let mut hello = [0; HELLO_BYTES];
    let read = connection.read(&mut hello).await?;
    // A caller for which TLS is optional tries it first.
    if read == 0 || hello[0] == TLS_HANDSHAKE_TAG {
        return Err(HandshakeError::Probe);
    }
    connection.read_exact(&mut hello[read..]).await?;
    Ok(hello)
}

/// Returns the id of the broker that a hello is addressed to, or `None` if the bytes are not a hello.
pub(crate) fn addressed_broker(hello: &[u8; HELLO_BYTES]) -> Option<BrokerId> {
    Hello::decode(hello).map(|hello| hello.to)
}

/// Runs the server's complete side of the handshake.
#[cfg(test)]
pub(crate) async fn server_handshake(
    connection: &mut dyn Connection,
    me: &Member,
    entropy: &dyn Entropy,
    versions: RangeInclusive<u16>,
) -> Result<Caller, HandshakeError> {
    let hello = read_hello(connection).await?;
    authenticate(connection, hello, me, entropy, versions).await
}

/// Runs the server's side of the handshake after the hello.
pub(crate) async fn authenticate(
    connection: &mut dyn Connection,
    hello: [u8; HELLO_BYTES],
    me: &Member,
    entropy: &dyn Entropy,
    versions: RangeInclusive<u16>,
) -> Result<Caller, HandshakeError> {
    let mut transcript = Transcript::new(hello, connection);
    let Some(hello) = Hello::decode(&transcript.hello) else {
        return Err(HandshakeError::OtherProtocol);
    };
    let version = match negotiate_version(&hello, me.id, versions) {
        Ok(version) => version,
        Err(reason) => {
            let message = reason.to_string();
            let length = u8::try_from(message.len()).expect("refusals are short");
            let refusal = [&[REFUSED_TAG, length], message.as_bytes()].concat();
            connection.write_all(&refusal).await?;
            connection.flush().await?;
            return Err(HandshakeError::RefusedClient { from: hello.from, reason });
        }
    };
    let mut welcome = &mut transcript.welcome[..];
    welcome.put_u16(version);
    welcome.put_slice(&nonce(entropy));
    let credentials = transcript.credentials(me, Side::Server);
    let bytes = [&[WELCOME_TAG][..], &transcript.welcome, &credentials].concat();
    connection.write_all(&bytes).await?;
    connection.flush().await?;
    let read = transcript.read_credentials(connection).await;
    let (cluster, proof) = read
        .map_err(|error| HandshakeError::NoClientProof { from: hello.from, io_error: error.to_string() })?;
    if !transcript.accepts(&me.secret, Side::Caller, &proof) {
        return Err(HandshakeError::BadClientProof(hello.from));
    }
    if me.cluster.conflicts_with(cluster) {
        return Err(HandshakeError::OtherCluster);
    }
    Ok(Caller { id: hello.from, cluster })
}

/// Checks that the hello is addressed to broker `me`, and returns the version to use.
fn negotiate_version(hello: &Hello, me: BrokerId, ours: RangeInclusive<u16>) -> Result<u16, HelloError> {
    if hello.to != me {
        return Err(HelloError::WrongBroker { me, wanted: hello.to });
    }
    newest_common_version(&ours, &hello.versions)
        .ok_or_else(|| HelloError::NoCommonVersion { theirs: hello.versions.clone(), ours })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chooses_the_newest_common_version() {
        for (ours, theirs, version) in [
            (1..=1, 1..=1, Some(1)),
            (1..=3, 2..=7, Some(3)),
            (2..=7, 1..=3, Some(3)),
            (1..=3, 4..=7, None),
            (4..=7, 1..=3, None),
            (0..=u16::MAX, 5..=5, Some(5)),
        ] {
            assert_eq!(newest_common_version(&ours, &theirs), version, "{ours:?} {theirs:?}");
        }
    }

    #[test]
    fn hello_yields_a_version_or_an_error_message() {
        let hello = Hello { versions: 1..=9, from: 1, to: 2, nonce: [7; NONCE_BYTES] };
        assert_eq!(Hello::decode(&hello.encode()).as_ref(), Some(&hello));
        assert_eq!(negotiate_version(&hello, 2, 1..=1), Ok(1));
        assert_eq!(
            negotiate_version(&hello, 3, 1..=1).unwrap_err().to_string(),
            "this is broker 3, not broker 2"
        );
        let newer = Hello { versions: 8..=9, ..hello };
        let message = "it speaks versions 8 to 9, this broker 1 to 1; upgrade the older one";
        assert_eq!(negotiate_version(&newer, 2, 1..=1).unwrap_err().to_string(), message);
    }

    #[test]
    fn proof_is_valid_for_one_transcript_and_one_side() {
        let secret = Secret::new([1; 32]);
        let hello = Hello { versions: PROTOCOL_VERSIONS, from: 1, to: 2, nonce: [7; NONCE_BYTES] };
        let transcript = Transcript {
            hello: hello.encode(),
            welcome: [3; WELCOME_BYTES],
            clusters: vec![4; 32],
            session: Some([6; 32]),
        };
        let proof = transcript.prove(&secret, Side::Caller);
        assert!(transcript.accepts(&secret, Side::Caller, &proof));
        assert!(!transcript.accepts(&secret, Side::Server, &proof), "the other end");
        assert!(!transcript.accepts(&Secret::new([2; 32]), Side::Caller, &proof), "another secret");
        for session in [None, Some([7; 32])] {
            let other = Transcript { session, ..transcript.clone() };
            assert!(!other.accepts(&secret, Side::Caller, &proof), "another TLS session");
        }
        let other = Transcript { clusters: vec![5; 32], ..transcript };
        assert!(!other.accepts(&secret, Side::Caller, &proof), "other clusters");
        for at in 0..HELLO_BYTES {
            let mut other = transcript.clone();
            other.hello[at] ^= 1;
            assert!(!other.accepts(&secret, Side::Caller, &proof), "another byte {at} of the hello");
        }
        for at in 0..WELCOME_BYTES {
            let mut other = transcript.clone();
            other.welcome[at] ^= 1;
            assert!(!other.accepts(&secret, Side::Caller, &proof), "another byte {at} of the welcome");
        }
    }
}
