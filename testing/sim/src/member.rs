//! A member of a consumer group of the classic protocol. It joins, syncs, reads its assigned partitions,
//! commits, sends heartbeats and leaves, again and again. Its group is eager or cooperative.
//!
//! At each step, the member may die or crash the broker. When it dies, its connection closes, and it returns
//! as a new member unless it is static.

mod calls;
mod cooperative;
mod sharing;

use std::{collections::BTreeMap, time::Duration};

use klamm_checker::{Event, Part};
use klamm_protocol::ErrorCode;

use self::cooperative::Holding;
pub(crate) use self::sharing::Kind;
use crate::{
    Log, Rng,
    client::{Client, Lost},
    env::SimNet,
    guide::Guide,
    model::{Phase, Shared},
};

/// How a member finds its broker.
pub(crate) enum Way {
    /// There is one, at this address.
    To(String),
    /// One of a cluster coordinates the group, and others lead its partitions.
    Among(Box<Guide>),
}

/// One of the group's members.
pub(crate) struct Member {
    name: String,
    way: Way,
    group: String,
    instance: Option<String>,
    consumer: u32,
    model: Shared,
    net: SimNet,
    log: Log,
    rng: Rng,
    id: String,
    generation: i32,
    kind: Kind,
    /// The partitions that the member owns between generations, in a cooperative group.
    holding: Holding,
    /// The group does not count it in any more.
    is_out: bool,
}

/// Why a life ends.
enum End {
    /// The connection is of no use.
    Lost(Lost),
    /// The member fell dead at a step.
    Died,
    /// The group goes on without what it knew: join again.
    Again,
    /// Another broker coordinates the group.
    Elsewhere,
}

impl From<Lost> for End {
    fn from(lost: Lost) -> Self {
        Self::Lost(lost)
    }
}

/// The inputs of a member.
pub(crate) struct Place {
    pub(crate) name: String,
    pub(crate) way: Way,
    pub(crate) group: String,
    pub(crate) is_static: bool,
    /// The checker's number.
    pub(crate) consumer: u32,
    /// That of its group.
    pub(crate) kind: Kind,
}

impl Member {
    pub(crate) fn new(place: Place, model: Shared, net: SimNet, log: Log, rng: Rng) -> Self {
        let Place { name, way, group, is_static, consumer, kind } = place;
        let instance = is_static.then(|| name.clone());
        Self {
            name,
            way,
            group,
            instance,
            consumer,
            model,
            net,
            log,
            rng,
            id: String::new(),
            generation: -1,
            kind,
            holding: Holding::default(),
            is_out: false,
        }
    }

    /// While the producer is at work.
    pub(crate) async fn run(mut self) {
        let mut client = None;
        while self.model.borrow().phase == Phase::Producing {
            if self.model.borrow().live().first() != Some(&0) {
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
            let mut connected = match client.take() {
                Some(client) => client,
                None => match self.connect().await {
                    Ok(client) => client,
                    Err(_) => {
                        tokio::time::sleep(Duration::from_millis(self.rng.within(1..100))).await;
                        continue;
                    }
                },
            };
            let lived = match self.kind {
                Kind::Eager => self.life(&mut connected).await,
                Kind::Cooperative => self.hold_on(&mut connected).await,
            };
            match lived {
                Ok(()) | Err(End::Again) => client = Some(connected),
                Err(End::Elsewhere) => {}
                Err(End::Lost(lost)) => {
                    self.log.note(&self.name, format_args!("lost its connection: {lost}"));
                    self.model.borrow_mut().lost(&self.name, &lost);
                }
                Err(End::Died) => {
                    self.id.clear();
                    self.holding = Holding::default();
                    let pause = self.rng.within(1..1500);
                    tokio::time::sleep(Duration::from_millis(pause)).await;
                }
            }
            tokio::time::sleep(Duration::from_millis(self.rng.within(1..20))).await;
        }
    }

    async fn connect(&mut self) -> Result<Client, Lost> {
        match &mut self.way {
            Way::To(address) => Client::connect(&self.name, address, &self.net, &self.log).await,
            Way::Among(guide) => Ok(guide.coordinator(&self.group).await),
        }
    }

    /// A step of a rebalance: the member may die at it, or the broker.
    fn at(&mut self, step: &'static str) -> Result<(), End> {
        match self.rng.within(0..400) {
            0..6 => {
                self.log.note(&self.name, format_args!("dies: {step}"));
                self.log.count(&format!("member dies: {step}"), 1);
                Err(End::Died)
            }
            6..8 => {
                self.model.borrow_mut().crash_wish = Some(step);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// One generation, from joining to the next rebalance.
    async fn life(&mut self, client: &mut Client) -> Result<(), End> {
        let joined = self.join(client, &Holding::default()).await?;
        let parts = self.sync(client, joined).await?;
        let mut positions = self.committed(client, &parts).await?;
        for part in &parts {
            self.model.borrow_mut().record(Event::Seek { consumer: self.consumer, part: *part });
        }
        if self.rng.one_in(4) {
            self.commit_late(client, &positions).await?;
        }
        let mut committed = positions.clone();
        for _ in 0..self.rng.within(3..60) {
            if self.model.borrow().phase != Phase::Producing {
                break;
            }
            tokio::time::sleep(Duration::from_millis(self.rng.within(1..120))).await;
            match self.heartbeat(client).await? {
                ErrorCode::NONE => {}
                // Commits before it rejoins, as clients do.
                ErrorCode::REBALANCE_IN_PROGRESS => {
                    self.commit(client, &mut committed, &positions).await?;
                    return Err(End::Again);
                }
                error => return Err(self.refused("a heartbeat", error)),
            }
            self.read(client, &mut positions).await?;
            if self.rng.one_in(3) {
                self.commit(client, &mut committed, &positions).await?;
            }
        }
        if self.rng.one_in(2) && self.instance.is_none() {
            self.leave(client).await?;
        }
        Ok(())
    }

    /// A commit of the generation before, held up until now: it must be refused.
    async fn commit_late(&mut self, client: &mut Client, positions: &Positions) -> Result<(), End> {
        self.generation -= 1;
        let committed = self.commit(client, &mut Positions::new(), positions).await;
        self.generation += 1;
        match committed {
            Err(End::Again) => Ok(()),
            other => other,
        }
    }

    /// Errors that members live with; others no correct broker gives.
    fn refused(&mut self, what: &str, error: ErrorCode) -> End {
        match error {
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID => {
                self.id.clear();
                self.is_out = true;
            }
            ErrorCode::ILLEGAL_GENERATION => self.is_out = true,
            ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE => return End::Elsewhere,
            ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::REQUEST_TIMED_OUT => {}
            // The broker does not know the topic yet.
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if matches!(self.way, Way::Among(_)) => {}
            error => {
                let what = format!("{}: {what}: {error:?}", self.name);
                self.model.borrow_mut().refuse(what);
            }
        }
        End::Again
    }

    fn record(&self, event: Event) {
        self.model.borrow_mut().record(event);
    }
}

/// Where a member reads on.
type Positions = BTreeMap<Part, i64>;
