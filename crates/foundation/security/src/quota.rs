//! Quotas of users and clients (KIP-13, KIP-55, KIP-546).

use std::collections::BTreeMap;

use imbl::OrdMap;

use crate::{Roles, Subject};

/// The kind of rate that a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Quota {
    /// Produced bytes per second.
    Produce,
    /// Fetched bytes per second.
    Fetch,
    /// Request processing time, in percent of one processor.
    Requests,
    /// Partitions created or deleted per second.
    Mutations,
    /// New connections per second from one address (KIP-612).
    Connections,
}

impl Quota {
    /// All kinds of quota.
    pub const ALL: [Self; 5] =
        [Self::Produce, Self::Fetch, Self::Requests, Self::Mutations, Self::Connections];

    /// Returns the quota's key in Kafka's protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Requests => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
        }
    }

    /// Returns the quota with this protocol key.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|quota| quota.name() == name)
    }

    /// Returns whether the quota's value may be a non-integer.
    pub fn is_fractional(self) -> bool {
        matches!(self, Self::Requests | Self::Mutations)
    }
}

/// The limit of a quota, per second. It is finite and not negative.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub struct Rate(f64);

/// A rate is never NaN, so equality is total.
impl Eq for Rate {}

impl Rate {
    /// Creates a rate. Returns `None` if the value is negative or not finite.
    pub fn new(value: f64) -> Option<Self> {
        (value.is_finite() && value >= 0.0).then_some(Self(value))
    }

    /// Returns the rate as a number.
    pub fn get(self) -> f64 {
        self.0
    }
}

/// One component of a quota entity: a specific name, or the default.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Named {
    /// The user, client id or address with exactly this name.
    Exactly(String),
    /// Each user, client id or address that has no quota of its own.
    Default,
}

/// The entity that a quota applies to. At least one component is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaOwner {
    /// The user component.
    pub user: Option<Named>,
    /// The client id component.
    pub client: Option<Named>,
    /// The IP address component. It can't be combined with the other two.
    pub address: Option<Named>,
}

impl QuotaOwner {
    /// Creates the entity for one IP address, or for the default address.
    pub fn of_address(address: Named) -> Self {
        Self { address: Some(address), ..Self::default() }
    }

    /// Returns whether this kind of quota is valid for the entity. Addresses have only connection quotas, and only addresses have them.
    pub fn can_have(&self, quota: Quota) -> bool {
        self.address.is_some() == (quota == Quota::Connections)
    }
}

/// The quota that applies to a client, and how clients share it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EffectiveQuota {
    /// The rate limit.
    pub rate: Rate,
    /// If true, each user gets the full rate. Otherwise all users share it.
    pub by_user: bool,
    /// If true, each client id gets the full rate. Otherwise all client ids share it.
    pub by_client: bool,
}

/// All quotas. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quotas(OrdMap<QuotaOwner, BTreeMap<Quota, Rate>>);

impl Quotas {
    /// Returns true if no quota is set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets a quota, or removes it if `rate` is `None`.
    pub fn set(&mut self, owner: QuotaOwner, quota: Quota, rate: Option<Rate>) {
        let mut rates = self.0.get(&owner).cloned().unwrap_or_default();
        match rate {
            Some(rate) => drop(rates.insert(quota, rate)),
            None => drop(rates.remove(&quota)),
        }
        match rates.is_empty() {
            true => drop(self.0.remove(&owner)),
            false => drop(self.0.insert(owner, rates)),
        }
    }

    /// Iterates over all quotas, grouped by entity.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaOwner, &BTreeMap<Quota, Rate>)> {
        self.0.iter()
    }

    /// Returns the number of connections per second that an address may open, if it is limited.
    pub fn connections(&self, address: &str) -> Option<Rate> {
        let rate = |address| Some(*self.0.get(&QuotaOwner::of_address(address))?.get(&Quota::Connections)?);
        rate(Named::Exactly(address.to_owned())).or_else(|| rate(Named::Default))
    }

    /// Returns the user name under which to look up a caller's quota. This is the caller's own name, unless it has no quota and one of the
    /// caller's roles does; then it is the first such role.
    pub fn account_name<'a>(
        &self,
        quota: Quota,
        user: &'a str,
        subject: Subject<'a>,
        client: &str,
    ) -> &'a str {
        if self.is_empty()
            || subject.roles.is_none_or(Roles::is_empty)
            || self.has_user_quota(quota, user, client)
        {
            return user;
        }
        subject
            .role_principals()
            .into_iter()
            .find(|role| self.has_user_quota(quota, role, client))
            .unwrap_or(user)
    }

    fn has_user_quota(&self, quota: Quota, user: &str, client: &str) -> bool {
        [Some(Named::Exactly(client.to_owned())), Some(Named::Default), None].into_iter().any(|client| {
            let owner = QuotaOwner { user: Some(Named::Exactly(user.to_owned())), client, address: None };
            self.0.get(&owner).is_some_and(|rates| rates.contains_key(&quota))
        })
    }

    /// Finds the quota that applies to a client. The most specific entity wins, and user quotas take precedence over client id quotas.
    pub fn find(&self, quota: Quota, user: &str, client: &str) -> Option<EffectiveQuota> {
        if self.is_empty() {
            return None;
        }
        let names = |name: &str| [Some(Named::Exactly(name.to_owned())), Some(Named::Default)];
        let users = names(user).into_iter().flat_map(|user| {
            let clients = names(client).into_iter().chain([None]);
            clients.map(move |client| QuotaOwner { user: user.clone(), client, address: None })
        });
        let clients = names(client).into_iter().map(|client| QuotaOwner { client, ..QuotaOwner::default() });
        users.chain(clients).find_map(|owner| {
            let rate = *self.0.get(&owner)?.get(&quota)?;
            Some(EffectiveQuota { rate, by_user: owner.user.is_some(), by_client: owner.client.is_some() })
        })
    }
}
