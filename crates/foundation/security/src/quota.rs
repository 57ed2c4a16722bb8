//! Quotas of users and clients (KIP-13, KIP-55, KIP-546).

use std::collections::BTreeMap;

use imbl::OrdMap;

use crate::{Roles, Subject};

/// What is limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Quota {
    /// Bytes a second that are produced.
    Produce,
    /// Bytes a second that are fetched.
    Fetch,
    /// Work, in percent of a processor.
    Requests,
    /// Partitions a second that are made or deleted.
    Mutations,
    /// Connections a second that an address opens (KIP-612).
    Connections,
}

impl Quota {
    /// All of them.
    pub const ALL: [Self; 5] =
        [Self::Produce, Self::Fetch, Self::Requests, Self::Mutations, Self::Connections];

    /// The name in the protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Requests => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
        }
    }

    /// What has this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|quota| quota.name() == name)
    }

    /// Whether its rate may have a fraction.
    pub fn is_fractional(self) -> bool {
        matches!(self, Self::Requests | Self::Mutations)
    }
}

/// So much a second.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub struct Rate(f64);

/// It is a number.
impl Eq for Rate {}

impl Rate {
    /// A rate; None for what is none.
    pub fn new(value: f64) -> Option<Self> {
        (value.is_finite() && value >= 0.0).then_some(Self(value))
    }

    /// The number.
    pub fn get(self) -> f64 {
        self.0
    }
}

/// A name, or all that have no quota of their own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Named {
    /// The one of this name.
    Exactly(String),
    /// Each of the others.
    Default,
}

/// Whom a quota is for. At least one part is there.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaOwner {
    /// The user.
    pub user: Option<Named>,
    /// The client id.
    pub client: Option<Named>,
    /// The address; it has no other part beside it.
    pub address: Option<Named>,
}

impl QuotaOwner {
    /// An address, or each address.
    pub fn of_address(address: Named) -> Self {
        Self { address: Some(address), ..Self::default() }
    }

    /// Whether there is such a quota for it.
    pub fn can_have(&self, quota: Quota) -> bool {
        self.address.is_some() == (quota == Quota::Connections)
    }
}

/// The quota that counts for a client.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Found {
    /// How much.
    pub rate: Rate,
    /// Whether each user has so much; else all users together.
    pub by_user: bool,
    /// Whether each client id has so much.
    pub by_client: bool,
}

/// All quotas. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quotas(OrdMap<QuotaOwner, BTreeMap<Quota, Rate>>);

impl Quotas {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets a quota, or removes it.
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

    /// All of them, by owner.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaOwner, &BTreeMap<Quota, Rate>)> {
        self.0.iter()
    }

    /// How many connections a second an address may open.
    pub fn connections(&self, address: &str) -> Option<Rate> {
        let rate = |address| Some(*self.0.get(&QuotaOwner::of_address(address))?.get(&Quota::Connections)?);
        rate(Named::Exactly(address.to_owned())).or_else(|| rate(Named::Default))
    }

    /// The user name under which a caller's quota is found: its own if a quota names it, else that of the first of its roles that has one.
    pub fn account_name<'a>(
        &self,
        quota: Quota,
        user: &'a str,
        subject: Subject<'a>,
        client: &str,
    ) -> &'a str {
        if self.is_empty()
            || subject.roles.is_none_or(Roles::is_empty)
            || self.names_user(quota, user, client)
        {
            return user;
        }
        subject
            .role_principals()
            .into_iter()
            .find(|role| self.names_user(quota, role, client))
            .unwrap_or(user)
    }

    fn names_user(&self, quota: Quota, user: &str, client: &str) -> bool {
        [Some(Named::Exactly(client.to_owned())), Some(Named::Default), None].into_iter().any(|client| {
            let owner = QuotaOwner { user: Some(Named::Exactly(user.to_owned())), client, address: None };
            self.0.get(&owner).is_some_and(|rates| rates.contains_key(&quota))
        })
    }

    /// The quota of a client. The one that names it most closely counts, and users go before clients.
    pub fn find(&self, quota: Quota, user: &str, client: &str) -> Option<Found> {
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
            Some(Found { rate, by_user: owner.user.is_some(), by_client: owner.client.is_some() })
        })
    }
}
