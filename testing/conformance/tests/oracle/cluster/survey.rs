//! Sends rows to the brokers of one cluster by their roles, and waits until the brokers agree on a change.
//!
//! A row's name is `API vN: PHASE, at ROLE: WHAT`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_testing::eventually;
use serde_json::{Value, json};

use super::brokers::{ADMIN, Brokers};
use crate::normal::{Known, KnownBroker};
use crate::rows::transactions::number;
use crate::run::{Responses, Run};
use crate::schema::Api;

/// The number of names among which one with a given coordinator is looked for.
const CANDIDATE_NAMES: usize = 64;

/// The part that a broker plays in the rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Leads the rows' partitions, and coordinates their groups and transactions.
    Leader,
    Follower,
    /// The controller, which is a follower too.
    Controller,
    FirstKilled,
    SecondKilled,
}

impl Role {
    fn name(self) -> &'static str {
        match self {
            Self::Leader => "the leader",
            Self::Follower => "a follower",
            Self::Controller => "the controller",
            Self::FirstKilled => "the first killed",
            Self::SecondKilled => "the second killed",
        }
    }

    fn is_live(self) -> bool {
        self < Self::FirstKilled
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A cluster under test.
pub(crate) struct Survey {
    brokers: Brokers,
    /// The connection to each live broker, by its id.
    runs: BTreeMap<i64, Run>,
    roles: BTreeMap<Role, i64>,
    phase: &'static str,
    responses: Responses,
    barriers: u32,
}

/// Calls `check` until it succeeds. Its last error explains a timeout.
pub(crate) fn await_state<T>(what: &str, mut check: impl FnMut() -> Result<T, Value>) -> T {
    eventually(|| check().map_err(|seen| format!("{what}: {seen}")))
}

/// Returns the length of a JSON array, or 0 for another value.
pub(crate) fn count(array: &Value) -> usize {
    array.as_array().map_or(0, Vec::len)
}

pub(crate) fn metadata_request(topic: &str) -> Value {
    json!({"topics": [{"name": topic}], "allowAutoTopicCreation": false})
}

pub(crate) fn quorum_request() -> Value {
    json!({"topics": [{"topicName": "__cluster_metadata", "partitions": [{"partitionIndex": 0}]}]})
}

impl Survey {
    /// Connects to all brokers, and waits until each of them coordinates some groups and transactional ids.
    pub(crate) fn new(brokers: Brokers, suffix: &str, responses: Responses) -> Self {
        let connect = |id| (id, Run::logged_in(brokers.address(id), suffix, responses.clone(), ADMIN));
        let runs = [1, 2, 3].map(connect).into();
        let mut survey = Self { brokers, runs, roles: BTreeMap::new(), phase: "", responses, barriers: 0 };
        survey.await_everywhere("all brokers", "Metadata", &json!({"topics": []}), |response| {
            count(&response["brokers"]) == 3
        });
        for key_type in [0, 1] {
            await_state("a coordinator on each broker", || {
                let found = survey.candidates(key_type, "probe");
                let coordinators: BTreeSet<_> = found.values().copied().collect();
                if coordinators == [1, 2, 3].into() { Ok(()) } else { Err(json!(found)) }
            });
        }
        survey.await_coordinators();
        survey
    }

    /// Waits until the live brokers have loaded all of their groups and transactions.
    fn await_coordinators(&mut self) {
        self.barrier();
        for api in ["ListGroups", "ListTransactions"] {
            self.await_everywhere("the coordinators", api, &json!({}), |response| {
                response["errorCode"] == "NONE"
            });
        }
    }

    pub(crate) fn is_klamm(&self) -> bool {
        matches!(self.brokers, Brokers::Klamm(_))
    }

    pub(crate) fn phase(&self) -> &'static str {
        self.phase
    }

    /// Returns all three roles, those of live brokers first.
    pub(crate) fn roles(&self) -> Vec<Role> {
        self.roles.keys().copied().collect()
    }

    pub(crate) fn live_roles(&self) -> Vec<Role> {
        self.roles.keys().copied().filter(|role| role.is_live()).collect()
    }

    pub(crate) fn id(&self, role: Role) -> i64 {
        self.roles[&role]
    }

    pub(crate) fn ids(&self, roles: &[Role]) -> Vec<i64> {
        roles.iter().map(|role| self.id(*role)).collect()
    }

    pub(crate) fn address(&self, role: Role) -> &str {
        self.brokers.address(self.id(role))
    }

    /// Returns the connection to a live broker.
    pub(crate) fn at(&mut self, role: Role) -> &mut Run {
        self.runs.get_mut(&self.roles[&role]).expect("a live broker")
    }

    fn any(&mut self) -> &mut Run {
        self.runs.values_mut().next().expect("a live broker")
    }

    fn learn(&mut self, change: impl Fn(&mut Known)) {
        self.runs.values_mut().for_each(|run| change(&mut run.known));
    }

    /// Returns a name that is unique to this phase.
    pub(crate) fn name(&self, name: &str) -> String {
        let run = self.runs.values().next().expect("a live broker");
        run.name(&format!("{}-{name}", self.phase).replace(' ', "-"))
    }

    pub(crate) fn row(&self, role: Role, what: &str) -> String {
        format!("{}, at {role}: {what}", self.phase)
    }

    /// Returns whether a row of this phase has sent `api` to the broker with that role.
    pub(crate) fn has_row(&self, api: &str, role: Role) -> bool {
        let (start, middle) = (format!("{api} v"), self.row(role, ""));
        let responses = self.responses.lock().expect("not poisoned");
        responses.iter().any(|response| response.row.starts_with(&start) && response.row.contains(&middle))
    }

    /// Sends a row to one broker.
    pub(crate) fn call_in(
        &mut self,
        version: i16,
        role: Role,
        what: &str,
        api: &'static str,
        request: Value,
    ) -> Value {
        let row = self.row(role, what);
        let response = self.at(role).call(&row, api, version, request);
        if response == "closed" {
            self.at(role).log_in(ADMIN);
        }
        response
    }

    /// Sends a row to one broker, in the API's newest version.
    pub(crate) fn call(&mut self, role: Role, what: &str, api: &'static str, request: Value) -> Value {
        self.call_in(Api::of(api).versions.1, role, what, api, request)
    }

    /// Sends a row to each live broker, and returns the leader's response. The leader is last, so that the others see the same state.
    pub(crate) fn call_all_in(
        &mut self,
        version: i16,
        what: &str,
        api: &'static str,
        request: Value,
    ) -> Value {
        let mut response = Value::Null;
        for role in self.live_roles().into_iter().rev() {
            response = self.call_in(version, role, what, api, request.clone());
        }
        response
    }

    /// [`Self::ask_all_in`] the API's newest version.
    pub(crate) fn call_all(&mut self, what: &str, api: &'static str, request: Value) -> Value {
        self.call_all_in(Api::of(api).versions.1, what, api, request)
    }

    /// Sends a row that changes nothing to each live broker, in the API's oldest and newest version.
    pub(crate) fn describe(&mut self, what: &str, api: &'static str, request: Value) {
        for version in BTreeSet::from(<[i16; 2]>::from(Api::of(api).versions)) {
            self.call_all_in(version, what, api, request.clone());
        }
    }

    /// Waits until the response of each live broker satisfies `is_ready`.
    pub(crate) fn await_everywhere(
        &mut self,
        what: &str,
        api: &'static str,
        request: &Value,
        is_ready: impl Fn(&Value) -> bool,
    ) {
        for run in self.runs.values_mut() {
            await_state(what, || {
                let response = run.prepare(api, Api::of(api).versions.1, request.clone());
                if is_ready(&response) { Ok(()) } else { Err(response) }
            });
        }
    }

    /// Waits until all live brokers have applied all changes of the metadata so far. It makes two more changes, because a Kafka broker
    /// may show the first one while it is still applying those that it fetched together with it.
    pub(crate) fn barrier(&mut self) {
        for _ in 0..2 {
            self.barriers += 1;
            let rate = f64::from(1_000_000 + self.barriers);
            let entity = json!([{"entityType": "user", "entityName": "barrier"}]);
            let entry = json!({"entity": entity, "ops": [{"key": "producer_byte_rate", "value": rate}]});
            await_state("a change of the metadata", || {
                let response = self.any().prepare("AlterClientQuotas", 1, json!({"entries": [entry]}));
                if response["entries"][0]["errorCode"] == "NONE" { Ok(()) } else { Err(response) }
            });
            let request = json!({"components": [{"entityType": "user", "matchType": 0, "match": "barrier"}]});
            self.await_everywhere("a barrier", "DescribeClientQuotas", &request, |response| {
                response["entries"][0]["values"][0]["value"] == rate
            });
        }
    }

    fn controller(&mut self) -> i64 {
        await_state("a controller", || {
            let response = self.any().prepare("DescribeQuorum", 2, quorum_request());
            let id = response["topics"][0]["partitions"][0]["leaderId"].as_i64();
            id.filter(|id| self.runs.contains_key(id)).ok_or(response)
        })
    }

    /// Gives the live brokers their roles: the controller, then the leader, then the follower if a broker is left.
    pub(crate) fn assign_roles(&mut self, phase: &'static str) {
        let controller = self.controller();
        let others = self.runs.keys().copied().filter(|id| *id != controller);
        let roles =
            [Role::Leader, Role::Follower].into_iter().zip(others).chain([(Role::Controller, controller)]);
        self.set_roles(phase, roles.collect());
    }

    /// Makes the broker that `find` returns the leader, and the other live broker the follower. Either may be the controller.
    pub(crate) fn assign_roles_around(&mut self, phase: &'static str, find: impl FnOnce(&mut Self) -> i64) {
        let leader = find(self);
        let follower = self.runs.keys().find(|id| **id != leader).map(|id| (Role::Follower, *id));
        self.set_roles(phase, [(Role::Leader, leader)].into_iter().chain(follower).collect());
    }

    fn set_roles(&mut self, phase: &'static str, live: Vec<(Role, i64)>) {
        self.phase = phase;
        self.roles.retain(|role, _| !role.is_live());
        self.roles.extend(live);
        let known = |(role, id): (&Role, &i64)| {
            let port = self.brokers.address(*id).rsplit(':').next().and_then(|port| port.parse().ok());
            // No controller is left to fence the second killed broker.
            let is_fenced = *role == Role::FirstKilled;
            KnownBroker { id: *id, port: port.expect("HOST:PORT"), role: role.name(), is_fenced }
        };
        let brokers: Vec<_> = self.roles.iter().map(known).collect();
        self.learn(|known| known.brokers.clone_from(&brokers));
    }

    /// Ends a phase. Call one of the methods that assign roles next.
    pub(crate) fn kill_controller(&mut self) {
        let id = self.id(Role::Controller);
        assert_eq!(
            self.controller(),
            id,
            "the controller changed during the rows; the machine may be overloaded"
        );
        self.brokers.kill(id);
        self.runs.remove(&id);
        self.roles.insert(if self.runs.len() == 2 { Role::FirstKilled } else { Role::SecondKilled }, id);
    }

    /// Waits until the cluster has given up on the killed broker, which had a replica of `topic`.
    pub(crate) fn await_fencing(&mut self, topic: &str) {
        self.await_everywhere("the fencing of a broker", "Metadata", &metadata_request(topic), |response| {
            let partition = &response["topics"][0]["partitions"][0];
            count(&response["brokers"]) == 2
                && count(&partition["isrNodes"]) == 2
                && partition["errorCode"] == "NONE"
        });
        for key_type in [0, 1] {
            await_state("the failover of all coordinators", || {
                let found = self.candidates(key_type, "probe");
                if found.values().all(|id| self.runs.contains_key(id)) { Ok(()) } else { Err(json!(found)) }
            });
        }
        self.await_coordinators();
    }

    /// Creates a topic of one partition with these replicas, and waits until the first of them serves it. Returns its name.
    pub(crate) fn topic(&mut self, name: &str, replicas: &[Role]) -> String {
        let name = self.name(name);
        let assignments = json!([{"partitionIndex": 0, "brokerIds": self.ids(replicas)}]);
        let topic = json!({"name": name, "numPartitions": -1, "replicationFactor": -1, "assignments": assignments,
            "configs": [{"name": "retention.ms", "value": "-1"}]});
        let created = self.any().prepare("CreateTopics", 7, json!({"topics": [topic]}));
        assert_eq!(created["topics"][0]["errorCode"], "NONE", "{created}");
        self.await_leader(&name, replicas[0], replicas.iter().filter(|role| role.is_live()).count());
        name
    }

    /// Waits until all live brokers report this leader and this number of in-sync replicas, and the leader serves the partition.
    pub(crate) fn await_leader(&mut self, topic: &str, leader: Role, in_sync: usize) {
        let id = self.id(leader);
        self.await_everywhere("a leader", "Metadata", &metadata_request(topic), |response| {
            let partition = &response["topics"][0]["partitions"][0];
            partition["leaderId"] == id && count(&partition["isrNodes"]) == in_sync
        });
        self.at(leader).settle(topic);
        self.barrier();
        self.select(topic);
    }

    /// Learns the id and the leader epoch of the topic that the next rows are about. Returns both.
    pub(crate) fn select(&mut self, topic: &str) -> (String, i64) {
        let response = self.any().prepare("Metadata", 12, metadata_request(topic));
        let id = response["topics"][0]["topicId"].as_str().expect("a topic id").to_owned();
        let epoch = number(&response["topics"][0]["partitions"][0]["leaderEpoch"]);
        self.learn(|known| {
            known.ids.insert(id.clone(), topic.into());
            known.epoch = (epoch >= 0).then_some(epoch);
        });
        (id, epoch)
    }

    pub(crate) fn leader_of(&mut self, topic: &str) -> i64 {
        number(
            &self.any().prepare("Metadata", 12, metadata_request(topic))["topics"][0]["partitions"][0]["leaderId"],
        )
    }

    /// Returns the coordinator of each key, or -1.
    fn coordinators(&mut self, key_type: i8, keys: &[String]) -> BTreeMap<String, i64> {
        let response =
            self.any().prepare("FindCoordinator", 4, json!({"keyType": key_type, "coordinatorKeys": keys}));
        let entry =
            |found: &Value| (found["key"].as_str().expect("a key").to_owned(), number(&found["nodeId"]));
        response["coordinators"].as_array().expect("coordinators").iter().map(entry).collect()
    }

    fn candidates(&mut self, key_type: i8, name: &str) -> BTreeMap<String, i64> {
        let keys: Vec<_> = (0..CANDIDATE_NAMES).map(|number| format!("{name}-{number:02}")).collect();
        self.coordinators(key_type, &keys)
    }

    pub(crate) fn coordinator_of(&mut self, key_type: i8, key: &str) -> i64 {
        self.coordinators(key_type, &[key.to_owned()])[key]
    }

    /// Returns a group id or a transactional id that the broker with this role coordinates.
    pub(crate) fn coordinated_by(&mut self, role: Role, key_type: i8, name: &str) -> String {
        let (name, id) = (self.name(name), self.id(role));
        let key = await_state("a name for a coordinator", || {
            let found = self.candidates(key_type, &name);
            found
                .iter()
                .find(|(_, coordinator)| **coordinator == id)
                .map(|(key, _)| key.clone())
                .ok_or(json!(found))
        });
        self.learn(|known| drop(known.aliases.insert(key.clone(), name.clone())));
        key
    }
}
