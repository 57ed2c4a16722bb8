//! Lists this broker's connections for a caller.
//!
//! Contract: a caller without Describe on the cluster sees only its own connections and those of its teams' members. Nobody sees the name
//! of a topic that it may not describe.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use klamm_api::access::{Connection, ConnectionQuery, Connections};
use klamm_model::TopicId;

use crate::{AccessService, Operation, Principal, Resource};

/// Clients choose their ids and software names, so longer ones are cut.
const TEXT_BYTES_MAX: usize = 255;

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

impl AccessService {
    pub(super) fn list_connections(
        &self,
        caller: &Principal,
        from: IpAddr,
        query: &ConnectionQuery,
    ) -> Connections {
        let (image, now) = (self.local_shards.image.load(), self.env.clock.monotonic());
        let sees_all = self.may(caller, from, Operation::Describe, Resource::Cluster);
        let mut teams = BTreeSet::new();
        if !sees_all {
            let roles = self.roles_of(caller);
            teams.extend(image.teams().into_iter().map(|team| team.name).filter(|name| roles.contains(name)));
        }
        let is_visible =
            |user: &Principal| user == caller || self.roles_of(user).iter().any(|role| teams.contains(role));
        let mut visible_names = BTreeMap::<TopicId, Option<&str>>::new();
        let mut names = |topics: &[TopicId]| {
            let mut name = |id: &TopicId| {
                *visible_names.entry(*id).or_insert_with(|| {
                    let name = image.topic(*id)?.name.as_str();
                    self.may(caller, from, Operation::Describe, Resource::Topic(name)).then_some(name)
                })
            };
            topics.iter().filter_map(|id| name(id).map(str::to_owned)).collect()
        };
        let rows =
            self.local_shards.connections().list().into_iter().filter_map(|(login, activity, is_open)| {
                if !sees_all && !login.last_principal().as_ref().is_some_and(is_visible) {
                    return None;
                }
                let (state, rates) = activity.read(now, is_open);
                let (user, (software, version)) = (login.last_principal(), login.software());
                (is_open || rates.requests > 0.0).then(|| Connection {
                    user: user.map(|user| user.as_str().to_owned()),
                    client_id: cut(&state.client_id),
                    software: cut(&software),
                    software_version: cut(&version),
                    address: activity.peer.to_string(),
                    broker: self.config.id,
                    listener: activity.listener.name.clone(),
                    connections: is_open.into(),
                    age_ms: now.saturating_sub(activity.opened_at).as_millis() as u64,
                    produces: names(&state.produced),
                    fetches: names(&state.fetched),
                    rates,
                    errors: state.errors,
                    last_error: state.last_error.map(|error| error.name().to_owned()),
                })
            });
        let mut total = 0;
        let rows = query.rank(rows.filter(|row| query.matches(row)).inspect(|row| total += row.connections));
        Connections { rows, total, missing_brokers: Vec::new() }
    }
}
