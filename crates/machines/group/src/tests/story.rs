//! A script language for group scenarios, called stories. Each line is `actions => expected responses`, and `;` separates the items on
//! either side.
//!
//! A member's action starts with the actor: `a` for a member of the group `g`, `a@other` for a member of another group, or `-` for a client
//! that is not a member.
//! - `a joins [static=i knows=range,rr topics=t session=10s rebalance=60s type=consumer as=id anew v4 v9]`
//! - `a syncs a=x,b=y`, and `a assigns`, which syncs with an assignment for every member
//! - `a beats`, `a leaves`, and `a commits t:0=5 [gen=1 as=id retain=1s in=1 long v9]`
//!
//! The other actions have no actor:
//! - `3s` advances the clock, and `fails over` replaces the coordinator.
//! - `hold` delays the state machine's replies, and `flow` releases them.
//! - `full` fills the disk, `is_reserve_used` also uses up its reserve, `large` makes records too large, and `free` undoes all three.
//! - `removes i,j` removes static members, `deletes group` and `deletes t:0` delete the group or its offsets, and `forgets t` deletes a
//!   topic.
//! - `state_summary`, `list` and `offsets` print the current state, and `notices` prints the notices since it was last used.
//!
//! The `consumers` module adds the actions of consumer groups and share groups, and `streams` those of streams groups.
//!
//! The state machine runs alongside the coordinator, and every record is round-tripped through its codec. Each request must get exactly one
//! response.

mod consumers;
pub(super) mod streams;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use klamm_machine::{
    DecideContext, Machine, PayloadReader, PayloadWriter, Record, ReplayContext, SpaceError,
};
use klamm_model::{Epoch, Slot, TopicId, TopicName};

use crate::{
    Command, CommandId, Commit, Coordinator, DeleteOffsets, Event, GroupConfig, GroupRecord, GroupResponse,
    Groups, Heartbeat, InstanceId, Join, Leave, LeavingMember, NewOffset, Notice, Output, Protocol, Reply,
    Request, RequestToken, Sync, Topics, Transaction,
};

/// Encodes a version 1 consumer subscription to the comma-separated `topics`, without owned partitions.
pub(super) fn subscription(topics: &str) -> Bytes {
    owning_subscription(topics, &[0; 4])
}

fn owning_subscription(topics: &str, owned: &[u8]) -> Bytes {
    let names: Vec<&str> = topics.split(',').filter(|name| !name.is_empty()).collect();
    let mut bytes = vec![0, 1];
    bytes.extend((names.len() as i32).to_be_bytes());
    for name in names {
        bytes.extend((name.len() as i16).to_be_bytes());
        bytes.extend(name.as_bytes());
    }
    bytes.extend((-1_i32).to_be_bytes());
    bytes.extend(owned);
    bytes.into()
}

pub(super) fn topic_id(name: &str) -> TopicId {
    TopicId([name.as_bytes()[0]; 16])
}

fn time_ms(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let number: u64 = number.parse().ok()?;
    let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    units.iter().find(|(name, _)| *name == unit).map(|(_, ms)| number * ms)
}

fn partition(text: &str) -> (TopicName, i32) {
    let (topic, index) = text.split_once(':').expect("topic:partition");
    (TopicName::parse(topic).unwrap(), index.parse().unwrap())
}

#[derive(Debug, Clone, Default)]
struct Actor {
    id: String,
    generation: i32,
    instance: Option<String>,
}

pub(super) struct Story {
    pub(super) coordinator: Coordinator,
    pub(super) machine: Groups,
    config: GroupConfig,
    topics: Topics,
    epoch: Epoch,
    pub(super) now_ms: u64,
    actors: BTreeMap<String, Actor>,
    joins: BTreeMap<String, u32>,
    open: BTreeMap<RequestToken, String>,
    next_token: u64,
    held: VecDeque<(CommandId, Reply)>,
    hold: bool,
    /// If set, records that need space are refused with this error.
    space_error: Option<SpaceError>,
    /// Whether the disk's reserve is used up too, so that all records are refused.
    is_reserve_used: bool,
    pub(super) log: Vec<String>,
    notices: Vec<String>,
    /// Whether every join generates a unique member id, as in production. Otherwise the ids of refused joins are reused, which keeps
    /// scripts readable.
    pub(super) has_unique_ids: bool,
}

/// Runs a script with Kafka's default settings.
pub(super) fn check(story: &str) {
    check_with(GroupConfig::default(), story);
}

/// Runs a script with the given settings, and checks the responses of each line.
pub(super) fn check_with(config: GroupConfig, text: &str) {
    let mut story = Story::new(config);
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (actions, expected) = line.split_once("=>").unwrap_or((line, ""));
        actions.split(';').map(str::trim).for_each(|action| story.perform(action));
        let expected: Vec<&str> = expected.split(';').map(str::trim).filter(|e| !e.is_empty()).collect();
        assert_eq!(std::mem::take(&mut story.log), expected, "in {line:?} of{text}");
    }
    story.end();
}

impl Story {
    pub(super) fn new(config: GroupConfig) -> Self {
        let (epoch, machine) = (Epoch(1), Groups::default());
        let (coordinator, outputs) = Coordinator::load(epoch, config.clone(), &machine, 0);
        assert_eq!(outputs, []);
        let (actors, joins, open, held, log, notices) = <_>::default();
        let (hold, space_error, is_reserve_used, has_unique_ids) = (false, None, false, false);
        Self {
            coordinator,
            machine,
            config,
            topics: consumers::topics("t=4,u=2"),
            epoch,
            now_ms: 0,
            actors,
            joins,
            open,
            next_token: 0,
            held,
            hold,
            space_error,
            is_reserve_used,
            log,
            notices,
            has_unique_ids,
        }
    }

    /// Ends the epoch, and asserts that every request got a response and that the snapshot restores the state.
    pub(super) fn end(&mut self) {
        let next = Coordinator::load(self.epoch, self.config.clone(), &self.machine, self.now_ms);
        let outputs = std::mem::replace(&mut self.coordinator, next.0).unload();
        self.held.clear();
        self.handle_outputs(outputs);
        assert_eq!(self.open, BTreeMap::new(), "requests were forgotten");
        assert_snapshot(&self.machine);
    }

    pub(super) fn step(&mut self, event: Event) {
        self.coordinator.set_topics(self.topics.clone());
        let outputs = self.coordinator.step(event, self.now_ms);
        self.coordinator.check();
        self.handle_outputs(outputs);
    }

    fn handle_outputs(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Respond(token, response) => self.record_response(token, response),
                Output::Submit(ticket, command) => {
                    let reply = self.decide(command);
                    self.held.push_back((ticket, reply));
                }
                Output::Notice(notice) => self.notices.push(show_notice(&notice)),
            }
        }
        while !self.hold
            && let Some((ticket, reply)) = self.held.pop_front()
        {
            self.step(Event::Written(ticket, Some(reply)));
        }
    }

    /// Decides a command and replays its record, after a round trip through the record's codec.
    pub(super) fn decide(&mut self, command: Command) -> Reply {
        let no_room =
            self.space_error.filter(|_| self.is_reserve_used || Groups::space_bytes(&command).is_some());
        let wall_ms = 1_000_000 + self.now_ms as i64;
        let decision = self.machine.decide(command, DecideContext { epoch: self.epoch, wall_ms });
        if let Some(record) = decision.record {
            if let Some(reason) = no_room {
                return Groups::refuse(decision.reply, reason);
            }
            let mut out = PayloadWriter::default();
            record.encode(&mut out);
            let mut input = PayloadReader::new(out.finish().concat().into());
            let decoded = GroupRecord::decode(&mut input).unwrap();
            input.finish().unwrap();
            assert_eq!(decoded, record);
            self.machine
                .replay(&decoded, ReplayContext { slot: Slot(0), epoch: self.epoch, time_ms: wall_ms });
            let after = match &decision.reply {
                Reply::Consumer(reply) => Some(&reply.after),
                Reply::Streams(reply) => Some(&reply.after),
                _ => None,
            };
            if let Some(after) = after
                && let GroupRecord::ConsumerChanged { group, .. }
                | GroupRecord::StreamsChanged { group, .. }
                | GroupRecord::Downgraded { group, .. } = &decoded
            {
                assert_eq!(
                    after.as_ref(),
                    self.machine.get(group.as_str()),
                    "a reply has the replayed group"
                );
                assert_snapshot(&self.machine);
            }
        }
        decision.reply
    }

    pub(super) fn advance_clock(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        while let Some(due) = self.coordinator.deadline_ms().filter(|due| *due <= end) {
            self.now_ms = due.max(self.now_ms);
            self.step(Event::Tick);
        }
        self.now_ms = end;
    }

    pub(super) fn token(&mut self, actor: &str) -> RequestToken {
        self.next_token += 1;
        self.open.insert(RequestToken(self.next_token), actor.to_owned());
        RequestToken(self.next_token)
    }

    fn record_response(&mut self, token: RequestToken, response: GroupResponse) {
        let actor_name = self.open.remove(&token).expect("an answer to a request that waits");
        let actor = self.actors.entry(actor_name.clone()).or_default();
        let text = match response {
            GroupResponse::Join(Ok(joined)) => {
                (actor.id, actor.generation) = (joined.member.to_string(), joined.generation);
                let members: Vec<&str> = joined.members.iter().map(|member| member.id.as_str()).collect();
                let skip = if joined.skip_assignment { " skip" } else { "" };
                let protocol = joined.protocol.unwrap_or_default();
                format!(
                    "joined {} {protocol} {}[{}]{skip}",
                    joined.generation,
                    joined.leader,
                    members.join(" ")
                )
            }
            GroupResponse::Join(Err(refused)) => {
                if refused.error == crate::GroupError::MemberIdRequired {
                    actor.id = refused.member.to_string();
                } else if actor.id.is_empty() && !self.has_unique_ids {
                    // The client never learned the generated id, so the next join can reuse it.
                    self.joins
                        .entry(actor_name.clone())
                        .and_modify(|unique| *unique = unique.saturating_sub(1));
                }
                format!("join {:?}", refused.error)
            }
            GroupResponse::Sync(Ok(synced)) => {
                format!("got {}", consumers::show_assignment(&synced.assignment, &self.topics))
                    .trim_end()
                    .to_owned()
            }
            GroupResponse::Sync(Err(error)) => format!("sync {error:?}"),
            GroupResponse::Heartbeat(Ok(())) => "lives".to_owned(),
            GroupResponse::Heartbeat(Err(error)) => format!("beat {error:?}"),
            GroupResponse::ConsumerHeartbeat(Ok(progress)) | GroupResponse::Share(Ok(progress)) => {
                (actor.id, actor.generation) = (actor_name.clone(), progress.epoch);
                consumers::show_progress(&progress)
            }
            GroupResponse::StreamsHeartbeat(Ok(response)) => {
                (actor.id, actor.generation) = (actor_name.clone(), response.epoch);
                streams::show_response(&response)
            }
            GroupResponse::StreamsHeartbeat(Err(refusal))
            | GroupResponse::ConsumerHeartbeat(Err(refusal))
            | GroupResponse::Share(Err(refusal)) => {
                format!("{:?}", refusal.error)
            }
            GroupResponse::Leave(result) => format!("left {}", show_results(result)),
            GroupResponse::Offsets(result) => format!("offsets {}", show_results(result)),
            GroupResponse::DeleteGroup(Ok(())) => "deleted".to_owned(),
            GroupResponse::DeleteGroup(Err(error)) => format!("delete {error:?}"),
        };
        self.log.push(format!("{actor_name} {text}"));
    }

    /// Returns whether all of the state machine's replies have been delivered to the coordinator.
    pub(super) fn is_idle(&self) -> bool {
        self.held.is_empty()
    }

    pub(super) fn perform(&mut self, action: &str) {
        let words: Vec<&str> = action.split_whitespace().collect();
        match words[..] {
            [] => {}
            ["hold"] => self.hold = true,
            ["flow"] => {
                self.hold = false;
                self.handle_outputs(Vec::new());
            }
            ["full"] => self.space_error = Some(SpaceError::Full),
            ["large"] => self.space_error = Some(SpaceError::TooLarge),
            ["spent"] => (self.space_error, self.is_reserve_used) = (Some(SpaceError::Full), true),
            ["free"] => (self.space_error, self.is_reserve_used) = (None, false),
            ["look"] => {
                let seen = self.coordinator.state_summary("g");
                self.log.push(match seen {
                    None => "none".to_owned(),
                    Some((state, generation, None)) => format!("{state:?} {generation}"),
                    Some((state, generation, Some(leader))) => format!("{state:?} {generation} {leader}"),
                });
            }
            ["list"] => {
                let listed = self.coordinator.list(None, None);
                let listed = listed.iter().map(|l| format!("{}:{:?}:{}", l.group, l.state, l.protocol_type));
                self.log.extend(listed);
            }
            ["offsets"] => {
                let offsets = self.machine.offsets("g");
                let all: Vec<String> = offsets.map(|(t, p, o)| format!("{t}:{p}={}", o.offset)).collect();
                self.log.push(if all.is_empty() { "none".to_owned() } else { all.join(" ") });
            }
            ["notices"] => self.log.append(&mut self.notices),
            ["topics", counts] => self.topics = consumers::topics(counts),
            ["fails", "over"] => self.fail_over(),
            ["forgets", topic] => {
                let request = Request::DeleteTopicOffsets {
                    topic: TopicName::parse(topic).unwrap(),
                    id: topic_id(topic),
                };
                assert_eq!(self.decide(Command { epoch: None, request }), Reply::Done);
            }
            ["removes", instances] => {
                let token = self.token("-");
                let leaving = |i: &str| LeavingMember { member: "".into(), instance: Some(i.into()) };
                let members = instances.split(',').map(leaving).collect();
                self.step(Event::Leave(token, Leave { group: "g".into(), members }));
            }
            ["deletes", "group"] => {
                let token = self.token("-");
                self.step(Event::DeleteGroup(token, "g".into()));
            }
            ["deletes", partitions] => {
                let token = self.token("-");
                let partitions = partitions.split(',').map(partition).collect();
                self.step(Event::DeleteOffsets(token, DeleteOffsets { group: "g".into(), partitions }));
            }
            [time] => self.advance_clock(time_ms(time).unwrap_or_else(|| panic!("{time:?}?"))),
            [actor_name, verb, ref options @ ..] => self.act(actor_name, verb, options),
        }
    }

    fn fail_over(&mut self) {
        self.hold = false;
        self.held.clear();
        self.epoch = self.epoch.next();
        let (next, outputs) = Coordinator::load(self.epoch, self.config.clone(), &self.machine, self.now_ms);
        let unloaded = std::mem::replace(&mut self.coordinator, next).unload();
        self.handle_outputs(unloaded);
        self.handle_outputs(outputs);
    }

    fn act(&mut self, who: &str, verb: &str, options: &[&str]) {
        let mut actor = self.actors.get(who).cloned().unwrap_or_default();
        let (name, group) = who.split_once('@').unwrap_or((who, "g"));
        let group = if group == "nil" { "" } else { group };
        let action = |actor: &'_ Actor| MemberAction::new(who, name, group, options, actor.clone());
        if let Some(instance) = action(&actor).option("static") {
            actor.instance = Some(instance.to_owned());
            self.actors.insert(who.to_owned(), actor.clone());
        }
        let action = action(&actor);
        let token = self.token(who);
        let (group, member, instance) = (group.into(), action.member.as_str().into(), action.instance());
        let generation = action.generation;
        let event = match verb {
            "joins" => Event::Join(token, self.join(&action)),
            "syncs" => Event::Sync(token, self.sync(&action)),
            "assigns" => {
                let members =
                    self.coordinator.describe(action.group).map_or(Vec::new(), |group| group.members);
                let assignments = members.into_iter().map(|member| (member.id, "x".into())).collect();
                let (protocol_type, protocol) = (None, None);
                let sync = Sync { group, member, instance, generation, protocol_type, protocol, assignments };
                Event::Sync(token, sync)
            }
            "beats" => Event::Heartbeat(token, Heartbeat { group, member, instance, generation }),
            "polls" => Event::ConsumerHeartbeat(token, action.consumer_heartbeat()),
            "streams" => Event::StreamsHeartbeat(token, Box::new(action.streams_heartbeat())),
            "shares" => Event::Share(token, group, action.share_heartbeat()),
            "leaves" => {
                Event::Leave(token, Leave { group, members: vec![LeavingMember { member, instance }] })
            }
            "commits" => Event::Commit(token, action.commit()),
            _ => panic!("{verb:?}?"),
        };
        self.step(event);
    }

    fn join(&mut self, action: &MemberAction<'_>) -> Join {
        let unique =
            self.joins.entry(action.actor.instance.clone().unwrap_or(action.who.to_owned())).or_default();
        *unique += u32::from(action.member.is_empty());
        let ms = |name, default| time_ms(action.option(name).unwrap_or(default)).unwrap() as i32;
        // Reuse the assignment encoding: between its version and its user data, it has the same partition list as a subscription.
        let owned = action.option("owns").map(|owned| consumers::assignment(owned, &self.topics));
        let owned = owned.as_ref().map_or(&[0; 4][..], |owned| &owned[2..owned.len() - 4]);
        let metadata = owning_subscription(action.option("topics").unwrap_or("t"), owned);
        let names = action.option("knows").unwrap_or("range").split(',').filter(|name| !name.is_empty());
        let protocol = |name: &str| Protocol { name: name.into(), metadata: metadata.clone() };
        Join {
            group: action.group.into(),
            member: action.member.as_str().into(),
            instance: action.instance(),
            client_id: action.name.into(),
            client_host: "/127.0.0.1".into(),
            session_timeout_ms: ms("session", "10s"),
            rebalance_timeout_ms: ms("rebalance", "60s"),
            protocol_type: action.option("type").unwrap_or("consumer").into(),
            protocols: names.map(protocol).collect(),
            suffix: unique.to_string(),
            needs_member_id: action.has("v4") || action.has("v9"),
            can_skip_assignment: action.has("v9"),
        }
    }

    fn sync(&self, action: &MemberAction<'_>) -> Sync {
        let given = action.options.iter().find(|o| {
            o.contains('=') && !o.contains("gen=") && !o.contains("type=") && !o.contains("knows=")
        });
        let assignment = |pair: &str| {
            let (to, partitions) = pair.split_once('=').unwrap();
            let to = self.actors.get(to).map_or(to, |actor| &actor.id);
            (to.into(), consumers::assignment(partitions, &self.topics))
        };
        Sync {
            group: action.group.into(),
            member: action.member.as_str().into(),
            instance: action.instance(),
            generation: action.generation,
            protocol_type: action.option("type").map(Into::into),
            protocol: action.option("knows").map(Into::into),
            assignments: given.iter().flat_map(|given| given.split(',')).map(assignment).collect(),
        }
    }
}

/// A parsed member action: the actor, the member id and generation that it sends, and the options after the verb.
struct MemberAction<'a> {
    who: &'a str,
    name: &'a str,
    group: &'a str,
    options: &'a [&'a str],
    actor: Actor,
    member: String,
    generation: i32,
}

impl<'a> MemberAction<'a> {
    fn new(who: &'a str, name: &'a str, group: &'a str, options: &'a [&'a str], actor: Actor) -> Self {
        let (member, generation) = (String::new(), actor.generation);
        let mut action = Self { who, name, group, options, actor, member, generation };
        let id = if action.has("anew") { "" } else { &action.actor.id };
        action.member = action.option("as").unwrap_or(id).to_owned();
        if let Some(generation) = action.option("gen") {
            action.generation = generation.parse().unwrap();
        }
        action
    }

    fn has(&self, name: &str) -> bool {
        self.options.contains(&name)
    }

    fn option(&self, name: &str) -> Option<&'a str> {
        self.options.iter().find_map(|o| o.strip_prefix(name)?.strip_prefix('='))
    }

    fn instance(&self) -> Option<InstanceId> {
        self.actor.instance.as_deref().map(Into::into)
    }

    fn commit(&self) -> Commit {
        let nobody = self.who.starts_with('-');
        let offset = |text: &str| {
            let (at, offset) = text.split_once('=').unwrap();
            let (topic, partition) = partition(at);
            let topic_id = topic_id(topic.as_str());
            let metadata = "x".repeat(if self.has("long") { 4097 } else { 4096 }).into();
            let (offset, leader_epoch) = (offset.parse().unwrap(), 3);
            NewOffset { topic, topic_id, partition, offset, leader_epoch, metadata }
        };
        Commit {
            group: self.group.into(),
            member: self.member.as_str().into(),
            instance: self.instance(),
            generation: if nobody && self.option("gen").is_none() { -1 } else { self.generation },
            retention_ms: self.option("retain").map(|time| time_ms(time).unwrap() as i64),
            supports_member_epochs: self.has("v9"),
            transaction: self
                .option("in")
                .map(|number| Transaction { producer: 7, number: number.parse().unwrap() }),
            offsets: self.options[0].split(',').map(offset).collect(),
        }
    }
}

fn show_notice(notice: &Notice) -> String {
    match notice {
        Notice::MemberRemoved { member, reason, .. } => format!("{member} out: {reason:?}"),
        Notice::Rebalanced { generation, members, .. } => format!("generation {generation} of {members}"),
        Notice::Empty { generation, .. } => format!("empty {generation}"),
        Notice::Dead { .. } => "dead".to_owned(),
    }
}

fn show_results(result: Result<Vec<Result<(), crate::GroupError>>, crate::GroupError>) -> String {
    match result {
        Err(error) => format!("{error:?}"),
        Ok(results) => {
            let one =
                |result: &Result<(), _>| result.map_or_else(|error| format!("{error:?}"), |()| "ok".into());
            results.iter().map(one).collect::<Vec<String>>().join(" ")
        }
    }
}

/// Asserts that the snapshot has sorted, unique keys, and that restoring it reproduces the state.
pub(super) fn assert_snapshot(machine: &Groups) {
    let pairs = machine.snapshot();
    assert!(pairs.is_sorted_by(|a, b| a.0 < b.0), "sorted, unique keys");
    let mut restored = Groups::default();
    for (key, value) in pairs {
        restored.restore(key, value).unwrap();
    }
    assert_eq!(restored, *machine);
}
