//! Plans and makes the changes of the quotas of client ids, addresses and defaults.

use std::{collections::BTreeMap, net::IpAddr};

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

pub(crate) fn label(names: &[Option<String>; 3]) -> String {
    let parts = ["user", "client", "address"].into_iter().zip(names.clone());
    format!(
        "quota of {}",
        Vec::from_iter(parts.filter_map(|(kind, name)| Some(format!("{kind} {}", name?)))).join(" and ")
    )
}

/// An IP address has several spellings, and one key.
fn key_of(owner: &QuotaOwner) -> Key {
    let [user, client, address] = names(owner);
    Key::Quota([
        user,
        client,
        address.map(|text| text.parse::<IpAddr>().map_or(text, |address| address.to_string())),
    ])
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
            let change = Change::new(action, label(&names(owner)), describe_rate_changes(&changes));
            items.push(Item {
                key: key_of(owner),
                change,
                work: QuotaWork { owner: owner.clone(), changes },
                document,
            });
        }
    };
    let owners = BTreeMap::from_iter(actual.keys().map(|owner| (key_of(owner), owner)));
    for (owner, (rates, document)) in resources {
        let owner = owners.get(&key_of(owner)).copied().unwrap_or(owner);
        let (key, exists) = (key_of(owner), actual.contains_key(owner));
        let created = !exists || draft.stored.get(&key).is_some_and(|entry| entry.created);
        draft
            .entries
            .insert(key, Entry { created, keys: rates.iter().map(rate_label).collect(), ..Entry::default() });
        add(if exists { Action::Update } else { Action::Create }, owner, rates, Some(document.clone()));
    }
    for (owner, key, entry) in draft.abandoned(|key| owners.get(key).copied()) {
        if draft.decide_prune(&label(&names(owner)), &key, &entry, None) {
            let mut rest = actual[owner].clone();
            rest.retain(|quota, rate| !entry.keys.contains(&rate_label((quota, rate))));
            draft.note_rest(&label(&names(owner)), !rest.is_empty());
            add(if rest.is_empty() { Action::Delete } else { Action::Update }, owner, &rest, None);
        }
    }
    items
}
