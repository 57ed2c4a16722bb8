//! Plans and makes the changes of the quotas of client ids, addresses and defaults.

use std::collections::BTreeMap;

use klamm_security::{ANY, Named, Quota, QuotaOwner};

use crate::{
    Action, Change,
    draft::{Draft, Item},
    ledger::{Entry, Key},
    resources::Described,
    rules::{Rates, describe_rate_changes, rate_changes, rate_label},
};

pub(crate) struct QuotaWork {
    pub(crate) owner: QuotaOwner,
    pub(crate) changes: Vec<(Quota, Option<f64>)>,
}

/// Returns the user, the client id and the address, as files have them.
pub(crate) fn names(owner: &QuotaOwner) -> [Option<String>; 3] {
    [&owner.user, &owner.client, &owner.address].map(|part| match part.as_ref()? {
        Named::Default => Some(ANY.to_owned()),
        Named::Exactly(name) => Some(name.clone()),
    })
}

pub(crate) fn label(owner: &QuotaOwner) -> String {
    let parts = ["user", "client", "address"].into_iter().zip(names(owner));
    format!(
        "quota of {}",
        Vec::from_iter(parts.filter_map(|(kind, name)| Some(format!("{kind} {}", name?)))).join(" and ")
    )
}

pub(crate) fn plan_quotas(
    resources: &Described<QuotaOwner, Rates>,
    actual: &BTreeMap<QuotaOwner, Rates>,
    draft: &mut Draft,
) -> Vec<Item<QuotaWork>> {
    let (mut items, none) = (Vec::new(), Rates::new());
    let mut add = |action, owner: &QuotaOwner, desired: &Rates, document| {
        let changes = rate_changes(desired, actual.get(owner).unwrap_or(&none));
        if !changes.is_empty() {
            let change = Change::new(action, label(owner), describe_rate_changes(&changes));
            items.push(Item {
                key: Key::Quota(names(owner)),
                change,
                work: QuotaWork { owner: owner.clone(), changes },
                document,
            });
        }
    };
    for (owner, (rates, document)) in resources {
        let (key, exists) = (Key::Quota(names(owner)), actual.contains_key(owner));
        let created = !exists || draft.stored.get(&key).is_some_and(|entry| entry.created);
        draft
            .entries
            .insert(key, Entry { created, keys: rates.iter().map(rate_label).collect(), ..Entry::default() });
        add(if exists { Action::Update } else { Action::Create }, owner, rates, Some(document.clone()));
    }
    let owners = BTreeMap::from_iter(actual.keys().map(|owner| (Key::Quota(names(owner)), owner)));
    for (owner, key, entry) in draft.abandoned(|key| owners.get(key).copied()) {
        if draft.decide_prune(&label(owner), &key, &entry, None) {
            let mut rest = actual[owner].clone();
            rest.retain(|quota, rate| !entry.keys.contains(&rate_label((quota, rate))));
            draft.note_rest(&label(owner), !rest.is_empty());
            add(if rest.is_empty() { Action::Delete } else { Action::Update }, owner, &rest, None);
        }
    }
    items
}
