//! Calls to the other brokers of the cluster, and the answers to theirs. Heartbeats and registrations belong to the member crate.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_cluster::{Cluster, Effect};
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, Offset, PartitionId, ProducerId, repeats_calls};
use klamm_peer::{PeerAddress, PeerError, Peers};

use crate::{Answer, Broker, Listeners, Principal, Session, request::listener::Endpoint};

/// The kinds of calls that brokers answer here; lower ones belong to the member crate.
pub const KINDS_FROM: u16 = 16;
/// A client's request that only the controller can answer.
const FORWARD: u16 = 16;
/// A client's request that the broker has to answer which is asked.
const ASK: u16 = 27;
/// To a broker in a consumer's rack: start a read replica.
pub(crate) const FOLLOW: u16 = 48;
/// To a shard's owner, from a read replica: how far the journal is durable.
pub(crate) const POLL: u16 = 49;
/// To the coordinator of a share group: acquisitions and acknowledgements. Since format level 2.
pub(crate) const DELIVER: u16 = 50;
/// To a leader: which offsets its partitions have. Since format level 2.
pub(crate) const LOG_RANGES: u16 = 51;
/// To the controller: decide a command of the schema registry. Since format level 2.
pub(crate) const REGISTRY_SUBMIT: u16 = 52;
/// To the controller: which revision of the schema registry has all that was acknowledged? Since format level 2.
pub(crate) const REGISTRY_REVISION: u16 = 53;
/// To the controller: end a console session. Since format level 3.
pub(crate) const END_SESSION: u16 = 54;
/// An effect of the cluster's on a shard.
const EFFECT: u16 = 17;
/// A block of producer ids.
const PRODUCER_IDS: u16 = 18;
/// Steps of a partition's move.
pub(crate) const STEPS: u16 = 19;
/// Batches of a partition that moves.
pub(crate) const READ: u16 = 20;
/// Where a fork of a partition begins to be on its own.
pub(crate) const CUT: u16 = 21;
/// A batch for a fork.
pub(crate) const APPEND: u16 = 22;
/// To the controller: more offsets for a partition in memory.
const OFFSETS: u16 = 23;
/// To the coordinator of a transactional id: who takes part in a transaction.
pub(crate) const JOIN: u16 = 24;
/// To those who take part in a transaction: it ended.
pub(crate) const END: u16 = 25;
/// A call for another broker, to be passed on.
const PASS_ON: u16 = 26;
/// To the new shard of a partition that moves: copy the next batches from the old one. Since format level 2.
pub(crate) const PULL: u16 = 32;
/// To the old shard of a partition that moves: which offsets are to be copied? Since format level 2.
pub(crate) const OFFSET_RANGE: u16 = 33;

/// How long a request may take at the controller: changes of topics wait for 10 s at most.
const FORWARD_MAX: Duration = Duration::from_secs(30);
/// How long the other calls may take.
const CALL_MAX: Duration = Duration::from_secs(4);

/// The latest time at which a call comes again where calls are repeated on purpose.
const AGAIN_MAX_MS: u64 = 20_000;

/// What became of a request at the controller.
const ANSWERED: u8 = 0;
const UNANSWERED: u8 = 1;
const CLOSED: u8 = 2;

/// The other brokers.
#[derive(Clone)]
pub struct Others(Arc<Peers>);

fn finish(out: PayloadWriter) -> Bytes {
    out.finish().concat().into()
}

impl Others {
    /// Calls by these peers.
    pub fn new(peers: Arc<Peers>) -> Self {
        Self(peers)
    }

    /// Calls a live broker.
    pub(crate) async fn call(
        &self,
        image: &Cluster,
        to: BrokerId,
        kind: u16,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, PeerError> {
        let Some(broker) = image.broker(to).filter(|broker| broker.is_live()) else {
            return Err(PeerError::NotSent(format!("broker {to}: it is not live")));
        };
        let address = PeerAddress { id: to, address: broker.registration.peer.clone() };
        self.0.call(&address, kind, body, within).await
    }

    /// [`Self::call`]; if the broker can't be reached from here, another one passes the call on. It may then come twice.
    pub(crate) async fn call_around(
        &self,
        image: &Cluster,
        to: BrokerId,
        kind: u16,
        body: Bytes,
        within: Duration,
    ) -> Result<Bytes, PeerError> {
        let mut result = self.call(image, to, kind, body.clone(), within).await;
        let between = image.brokers().filter(|broker| broker.is_live() && broker.registration.id != to);
        for between in between.map(|broker| broker.registration.id) {
            if !matches!(result, Err(PeerError::NotSent(_))) {
                break;
            }
            let mut out = PayloadWriter::default();
            out.i32(to);
            out.u32(kind.into());
            out.bytes(&body);
            if let Ok(answer) = self.call(image, between, PASS_ON, finish(out), within).await {
                result = Ok(answer);
            }
        }
        result
    }

    /// Has the owner of a shard carry an effect out.
    pub(crate) async fn carry_out(
        &self,
        image: &Cluster,
        owner: BrokerId,
        number: u64,
        effect: &Effect,
        forgotten_below: ProducerId,
    ) -> Result<(), PeerError> {
        let mut out = PayloadWriter::default();
        out.u64(number);
        out.i64(forgotten_below);
        out.bytes(&effect.to_bytes());
        self.call(image, owner, EFFECT, finish(out), CALL_MAX).await.map(drop)
    }

    /// A block of producer ids from the controller: its first.
    pub(crate) async fn producer_ids(&self, image: &Cluster) -> Result<ProducerId, PeerError> {
        let controller = controller(image)?;
        let told = self.call(image, controller, PRODUCER_IDS, Bytes::new(), CALL_MAX).await?;
        let first = PayloadReader::new(told).i64();
        first.map_err(|corrupt| PeerError::Unanswered(corrupt.to_string()))
    }

    /// More offsets for a partition in memory, from the controller: their end.
    pub(crate) async fn reserve_offsets(
        &self,
        image: &Cluster,
        id: PartitionId,
    ) -> Result<Offset, PeerError> {
        let body = Bytes::copy_from_slice(&id.to_bytes());
        let told = self.call(image, controller(image)?, OFFSETS, body, CALL_MAX).await?;
        PayloadReader::new(told).i64().map_err(|corrupt| PeerError::Unanswered(corrupt.to_string()))
    }

    /// Has the controller answer a client's request.
    pub(crate) async fn forward(&self, image: &Cluster, request: &Forwarded) -> Result<Answer, PeerError> {
        let told = self.call(image, controller(image)?, FORWARD, request.encode(), FORWARD_MAX).await?;
        answer_in(told)
    }

    /// Has a broker answer a client's request.
    pub(crate) async fn ask(
        &self,
        image: &Cluster,
        to: BrokerId,
        request: &Forwarded,
    ) -> Result<Answer, PeerError> {
        answer_in(self.call(image, to, ASK, request.encode(), FORWARD_MAX).await?)
    }
}

/// What [`Broker::answer_call`] gives for a client's request.
fn answer_in(told: Bytes) -> Result<Answer, PeerError> {
    let mut input = PayloadReader::new(told);
    let read = |input: &mut PayloadReader| {
        Ok(match input.u8()? {
            ANSWERED => Answer::Frame(vec![input.bytes()?]),
            UNANSWERED => Answer::Nothing,
            _ => Answer::Close(input.text()?),
        })
    };
    read(&mut input).map_err(|corrupt: Corrupt| PeerError::Unanswered(corrupt.to_string()))
}

fn controller(image: &Cluster) -> Result<BrokerId, PeerError> {
    image.controller().ok_or_else(|| PeerError::NotSent("there is no controller".to_owned()))
}

/// A client's request on its way to the controller.
pub(crate) struct Forwarded {
    pub(crate) principal: Principal,
    pub(crate) endpoint: Endpoint,
    pub(crate) peer: SocketAddr,
    pub(crate) frame: Bytes,
}

impl Forwarded {
    fn encode(&self) -> Bytes {
        let mut out = PayloadWriter::default();
        for text in [
            self.principal.to_text(),
            self.endpoint.listener.name.clone(),
            self.endpoint.local.to_string(),
            self.peer.to_string(),
        ] {
            out.bytes(text.as_bytes());
        }
        out.u8(self.principal.is_by_token().into());
        out.bytes(&self.frame);
        finish(out)
    }

    fn decode(body: Bytes, listeners: &Listeners) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(body);
        let (principal, listener) = (Principal::from_text(&input.text()?), listeners.named(&input.text()?));
        let mut address = || input.text()?.parse().map_err(|_| Corrupt("an address"));
        let (local, peer) = (address()?, address()?);
        let principal = principal.by_token(input.u8()? != 0);
        Ok(Self { principal, endpoint: Endpoint { listener, local }, peer, frame: input.bytes()? })
    }
}

impl Broker {
    /// Answers another broker.
    ///
    /// # Errors
    /// The reason why this broker can't.
    pub fn answer_peer(self: &Arc<Self>, kind: u16, body: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            if repeats_calls() && [EFFECT, END].contains(&kind) {
                let (broker, body) = (Arc::clone(self), body.clone());
                let later = Duration::from_millis(self.env.entropy.u64() % AGAIN_MAX_MS);
                tokio::spawn(async move {
                    tokio::time::sleep(later).await;
                    broker.answer_call(kind, body).await
                });
            }
            self.answer_call(kind, body).await
        })
    }

    async fn answer_call(self: &Arc<Self>, kind: u16, body: Bytes) -> Result<Bytes, String> {
        let damaged = |corrupt: Corrupt| corrupt.to_string();
        match kind {
            FORWARD | ASK => {
                if kind == FORWARD {
                    self.parts.cluster().map_err(|_| "this broker is not the controller".to_owned())?;
                }
                let request = Forwarded::decode(body, &self.config.listeners).map_err(damaged)?;
                let Forwarded { principal, endpoint, peer, frame } = request;
                let mut session =
                    Session::open(Arc::clone(self), endpoint.listener, endpoint.local, peer).of(principal);
                let mut out = PayloadWriter::default();
                match session.call(frame).1.await {
                    Answer::Frame(segments) => {
                        out.u8(ANSWERED);
                        out.bytes(&segments.concat());
                    }
                    Answer::Nothing => out.u8(UNANSWERED),
                    Answer::Close(why) => {
                        out.u8(CLOSED);
                        out.bytes(why.as_bytes());
                    }
                }
                Ok(finish(out))
            }
            EFFECT => {
                let mut input = PayloadReader::new(body);
                let read = |input: &mut PayloadReader| Ok((input.u64()?, input.i64()?, input.bytes()?));
                let (number, forgotten_below, effect) = read(&mut input).map_err(damaged)?;
                let effect = Effect::from_bytes(effect).map_err(damaged)?;
                let done = self.parts.carry_out(number, &effect, forgotten_below).await;
                done.map(|()| Bytes::new()).map_err(|error| error.to_string())
            }
            STEPS => self.parts.answer_steps(body).await,
            READ => self.parts.answer_read(body).await,
            PULL => Box::pin(self.parts.answer_pull(body)).await,
            OFFSET_RANGE => Box::pin(self.parts.answer_offset_range(body)).await,
            CUT => self.answer_cut(body).await,
            APPEND => self.answer_append(body).await,
            FOLLOW => self.answer_follow(body),
            POLL => self.answer_poll(body).await,
            DELIVER => self.answer_deliver(body).await,
            LOG_RANGES => Ok(self.answer_log_ranges(&body)),
            REGISTRY_SUBMIT => Box::pin(self.answer_registry_submit(body)).await,
            REGISTRY_REVISION => Box::pin(self.answer_registry_revision()).await,
            END_SESSION => Box::pin(self.answer_end_session(body)).await.map_err(|error| error.to_string()),
            JOIN => self.answer_join(body).await,
            END => self.parts.answer_end(body).await,
            PASS_ON => {
                let mut input = PayloadReader::new(body);
                let read = |input: &mut PayloadReader| Ok((input.i32()?, input.u32()?, input.bytes()?));
                let (to, kind, body) = read(&mut input).map_err(damaged)?;
                let others = self.parts.others().ok_or_else(|| "this broker has no peers".to_owned())?;
                let kind = u16::try_from(kind).map_err(|_| "an RPC without a kind".to_owned())?;
                let told = others.call(&self.parts.image.load(), to, kind, body, CALL_MAX).await;
                told.map_err(|error| error.to_string())
            }
            OFFSETS => {
                let id = PartitionId::from_bytes(PayloadReader::new(body).array().map_err(damaged)?);
                let end = self.parts.reserve_block(id).await.map_err(|error| error.to_string())?;
                let mut out = PayloadWriter::default();
                out.i64(end);
                Ok(finish(out))
            }
            PRODUCER_IDS => {
                let first = self.reserve_producer_ids().await.map_err(|code| code.text().to_owned())?;
                let mut out = PayloadWriter::default();
                out.i64(first);
                Ok(finish(out))
            }
            other => Err(format!("this broker does not know calls of kind {other}; it has another version")),
        }
    }
}
