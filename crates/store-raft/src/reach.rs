//! The way to a group's values, also for a broker that has no replica.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_peer::PeerError;
use klamm_store::Value;
use klamm_store_remote::{DEADLINE, Failure};
use tokio::time::{sleep, timeout};

use crate::{
    cluster::Cluster,
    command::{Command, Outcome, ValueName},
    group::Group,
    node::{GET, LIST, MEMBERS, Node, PROPOSE, SEAT, about},
    roster::{Seat, place},
    wire::bytes,
};

/// Values come in parts of this size.
pub(crate) const PART_BYTES: u64 = 4 << 20;
/// The pause after nobody answered.
const PAUSE: Duration = Duration::from_millis(20);

/// What came of a question.
#[derive(Debug)]
pub(crate) enum Tried<T> {
    Done(T),
    /// Somebody else has to be asked: this disk, or any.
    Elsewhere(Option<u64>),
}

/// A group, as this broker reaches it.
pub(crate) enum Reach {
    Here(Arc<Group>),
    There(Away),
}

/// A group whose replicas are on other brokers.
pub(crate) struct Away {
    node: Arc<Node>,
    id: u32,
    cluster: Arc<Cluster>,
}

impl Node {
    /// A group, for who wants to use it.
    pub(crate) async fn reach(self: &Arc<Self>, id: u32) -> Result<Reach, Failure> {
        if let Some(group) = self.here(id).await? {
            return Ok(Reach::Here(group));
        }
        Ok(Reach::There(Away::new(self, id, self.cluster().await?)))
    }
}

impl Reach {
    /// Has the group agree on a command. A failure that is no refusal says that it may have, or may still.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, Failure> {
        match self {
            Self::Here(group) => group.propose(command).await,
            Self::There(away) => away.propose(&command).await,
        }
    }

    /// Has what follows see all that was agreed on before the call.
    pub(crate) async fn catch_up(&self) -> Result<(), Failure> {
        match self {
            Self::Here(group) => group.catch_up().await,
            // Each answer sees it.
            Self::There(_) => Ok(()),
        }
    }

    /// These bytes of a value; None if there is no such value.
    pub(crate) async fn read(&self, name: &ValueName, range: Range<u64>) -> Result<Option<Value>, Failure> {
        match self {
            Self::Here(group) => match group.read(name, range.clone()).await {
                // This disk has lost it, or part of it.
                Err(failure) => group.read_elsewhere(name, range).await.ok_or(failure).map(Some),
                read => read,
            },
            Self::There(away) => away.read(name, range).await,
        }
    }

    /// Names of values, with their sizes.
    pub(crate) async fn list(&self, range: Range<ValueName>) -> Result<Vec<(ValueName, u64)>, Failure> {
        match self {
            Self::Here(group) => Ok(group.list(range)),
            Self::There(away) => away.list(range).await,
        }
    }

    /// Lets this broker lead soon, if it can: it writes more than others.
    pub(crate) fn wish_to_lead(&self) {
        if let Self::Here(group) = self {
            group.wish_to_lead();
        }
    }
}

impl Away {
    pub(crate) fn new(node: &Arc<Node>, id: u32, cluster: Arc<Cluster>) -> Self {
        Self { node: Arc::clone(node), id, cluster }
    }

    /// Asks one broker after the other until one answers; those first that should have a replica.
    pub(crate) async fn ask<T>(
        &self,
        kind: u16,
        write: impl Fn(&mut PayloadWriter),
        read: impl Fn(&mut PayloadReader) -> Result<T, Corrupt>,
    ) -> Result<T, Failure> {
        let seats = &self.cluster.seats;
        let mut disks: Vec<u64> = place(seats, self.id).into_iter().collect();
        disks.extend(seats.keys().filter(|disk| !disks.contains(disk)).collect::<Vec<_>>());
        if disks.is_empty() {
            return Err(Failure { text: "no other broker has replicas".to_owned(), refused: false });
        }
        let (mut next, mut last) = (0, String::new());
        let ask = async {
            let mut hint = None;
            loop {
                let disk = hint.take().unwrap_or_else(|| {
                    next += 1;
                    disks[(next - 1) % disks.len()]
                });
                let body = about(self.id, disk, &write);
                let answer = self.node.call(disk, seats.get(&disk), kind, body, DEADLINE / 4).await;
                match read_tried(answer, &read) {
                    Ok(Tried::Done(answer)) => return answer,
                    Ok(Tried::Elsewhere(leader)) => hint = leader.filter(|leader| *leader != disk),
                    Err(why) => last = why,
                }
                if hint.is_none() && next % disks.len() == 0 {
                    sleep(PAUSE).await;
                }
            }
        };
        let answer = timeout(DEADLINE, ask).await;
        answer.map_err(|_| Failure {
            text: format!("the replicas of shard {} do not answer: {last}", self.id),
            refused: false,
        })
    }

    /// The same without one disk.
    pub(crate) fn without(mut self, disk: u64) -> Self {
        Arc::make_mut(&mut self.cluster).seats.remove(&disk);
        self
    }

    async fn propose(&self, command: &Command) -> Result<Outcome, Failure> {
        let write = |out: &mut PayloadWriter| {
            out.raw(&command.head());
            command.value().iter().for_each(|piece| out.shared(piece));
        };
        self.ask(PROPOSE, write, |input| Outcome::of_code(input.u8()?)).await
    }

    pub(crate) async fn read(&self, name: &ValueName, range: Range<u64>) -> Result<Option<Value>, Failure> {
        let mut value = Value::new();
        let mut at = range.start;
        loop {
            let bytes = (range.end - at).min(PART_BYTES);
            let write = |out: &mut PayloadWriter| {
                name.encode(out);
                out.u64(at);
                out.u64(bytes);
            };
            let read = |input: &mut PayloadReader| {
                Ok(if input.u8()? == 0 { None } else { Some(input.take(input.remaining())?) })
            };
            let Some(part) = self.ask(GET, write, read).await? else { return Ok(None) };
            at += part.len() as u64;
            let is_last = (part.len() as u64) < bytes || at == range.end;
            value.push(part);
            if is_last {
                return Ok(Some(value));
            }
        }
    }

    async fn list(&self, range: Range<ValueName>) -> Result<Vec<(ValueName, u64)>, Failure> {
        let write = |out: &mut PayloadWriter| {
            range.start.encode(out);
            range.end.encode(out);
        };
        self.ask(LIST, write, read_names).await
    }

    /// The disks that have replicas, or learn.
    pub(crate) async fn members(&self) -> Result<Vec<u64>, Failure> {
        let read = |input: &mut PayloadReader| (0..input.count(8)?).map(|_| input.u64()).collect();
        self.ask(MEMBERS, |_| {}, read).await
    }

    /// Gives a disk a seat in the cluster. The inner error says why the cluster refuses.
    pub(crate) async fn seat(&self, disk: u64, seat: Seat) -> Result<Result<(), String>, Failure> {
        let write = |out: &mut PayloadWriter| {
            out.u64(disk);
            seat.encode(out);
        };
        let read = |input: &mut PayloadReader| {
            let why = input.text()?;
            Ok(if why.is_empty() { Ok(()) } else { Err(why) })
        };
        self.ask(SEAT, write, read).await
    }
}

/// Names with sizes, as they are sent.
pub(crate) fn write_names(out: &mut PayloadWriter, names: &[(ValueName, u64)]) {
    out.u32(names.len() as u32);
    for (name, bytes) in names {
        name.encode(out);
        out.u64(*bytes);
    }
}

pub(crate) fn read_names(input: &mut PayloadReader) -> Result<Vec<(ValueName, u64)>, Corrupt> {
    (0..input.count(13)?).map(|_| Ok((ValueName::decode(input)?, input.u64()?))).collect()
}

/// An answer of somebody who can give it, or who knows who can.
pub(crate) fn write_tried<T>(tried: Tried<T>, write: impl FnOnce(&mut PayloadWriter, T)) -> Bytes {
    match tried {
        Tried::Done(answer) => bytes(|out| {
            out.u8(0);
            write(out, answer);
        }),
        Tried::Elsewhere(leader) => elsewhere(leader),
    }
}

/// The answer that somebody else has to be asked.
pub(crate) fn elsewhere(leader: Option<u64>) -> Bytes {
    bytes(|out| {
        out.u8(1);
        out.u64(leader.unwrap_or_default());
    })
}

pub(crate) fn read_tried<T>(
    answer: Result<Bytes, PeerError>,
    read: impl FnOnce(&mut PayloadReader) -> Result<T, Corrupt>,
) -> Result<Tried<T>, String> {
    let mut input = PayloadReader::new(answer.map_err(|error| error.to_string())?);
    let read = |input: &mut PayloadReader| match input.u8()? {
        0 => read(input).map(Tried::Done),
        _ => Ok(Tried::Elsewhere(Some(input.u64()?).filter(|disk| *disk != 0))),
    };
    read(&mut input).map_err(|corrupt| corrupt.to_string())
}
