//! Finds the zone of a client from its id, its listener or its address.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use ipnet::IpNet;

/// The second spelling is for tools that split their properties at each `=`.
const CLIENT_ID_MARKERS: [&str; 2] = ["klamm_zone=", "klamm_zone_"];

/// The zones of clients that name none in their client id.
#[derive(Debug, Clone, Default)]
pub struct ZoneMap {
    listeners: BTreeMap<String, Arc<str>>,
    subnets: BTreeMap<IpNet, Arc<str>>,
}

impl ZoneMap {
    /// Sets the zones of listeners from `klamm.zone.listeners`. Returns None if an entry is malformed or repeated.
    pub fn with_listeners(self, list: &str) -> Option<Self> {
        Some(Self { listeners: parse_list(list, ':', |name| Some(name.to_ascii_uppercase()))?, ..self })
    }

    /// Sets the zones of subnets from `klamm.zone.subnets`. Returns None if an entry is malformed or repeated.
    pub fn with_subnets(self, list: &str) -> Option<Self> {
        let subnet = |text: &str| text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        Some(Self { subnets: parse_list(list, '=', |text| subnet(text).as_ref().map(IpNet::trunc))?, ..self })
    }

    /// Returns the names of the listeners that have a zone, in upper case.
    pub fn listeners(&self) -> impl Iterator<Item = &str> {
        self.listeners.keys().map(String::as_str)
    }

    /// Returns the listener's zone, or else that of the smallest subnet that contains the address.
    pub(crate) fn zone_of(&self, listener: &str, address: IpAddr) -> Option<Arc<str>> {
        let by_listener = self.listeners.iter().find(|(name, _)| name.eq_ignore_ascii_case(listener));
        let subnets = self.subnets.iter().filter(|(subnet, _)| subnet.contains(&address.to_canonical()));
        let by_subnet = || subnets.max_by_key(|(subnet, _)| subnet.prefix_len()).map(|(_, zone)| zone);
        by_listener.map(|(_, zone)| zone).or_else(by_subnet).cloned()
    }
}

fn parse_list<K: Ord>(
    list: &str,
    separator: char,
    parse_key: impl Fn(&str) -> Option<K>,
) -> Option<BTreeMap<K, Arc<str>>> {
    let mut zones = BTreeMap::new();
    for entry in list.split(',').filter(|entry| !entry.trim().is_empty()) {
        let (key, zone) = entry.split_once(separator).map(|(key, zone)| (key.trim(), zone.trim()))?;
        if zone.is_empty() || zone.contains(separator) || zones.insert(parse_key(key)?, zone.into()).is_some()
        {
            return None;
        }
    }
    Some(zones)
}

/// Returns the zone in a client id such as `billing,klamm_zone=eu-1a`. Libraries append names to the id, as in `-consumer-1`, so this is
/// the longest of the `known` zones that the text starts with, up to a hyphen.
pub(crate) fn zone_in_client_id<'a>(id: &'a str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let text =
        CLIENT_ID_MARKERS.iter().find_map(|marker| id.split_once(marker))?.1.split([',', ';', ' ']).next()?;
    let starts_text =
        |zone: &&str| text.strip_prefix(zone).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
    Some(known.filter(starts_text).max_by_key(|zone| zone.len()).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_ids_may_have_suffixes() {
        for (id, zone) in [
            ("billing", None),
            ("klamm_zone=eu", Some("eu")),
            ("billing,klamm_zone=eu-1,team=x", Some("eu-1")),
            ("billing,klamm_zone=eu-1-StreamThread-1-producer", Some("eu-1")),
            ("klamm_zone=europe", Some("europe")),
            ("perf-klamm_zone_eu-1-producer", Some("eu-1")),
        ] {
            assert_eq!(zone_in_client_id(id, ["eu", "eu-1"].into_iter()), zone, "{id}");
        }
    }

    #[test]
    fn listeners_and_small_subnets_take_precedence() {
        let map = ZoneMap::default().with_listeners(" east:a, ").unwrap();
        let map = map.with_subnets("10.0.0.0/8=b, 10.1.0.0/16 = c, ::1=d").unwrap();
        let zone = |listener, address: &str| map.zone_of(listener, address.parse().unwrap());
        assert_eq!(zone("EAST", "10.1.0.1").as_deref(), Some("a"));
        assert_eq!(zone("WEST", "10.2.0.1").as_deref(), Some("b"));
        assert_eq!(zone("WEST", "::ffff:10.1.0.1").as_deref(), Some("c"));
        assert_eq!(zone("WEST", "192.0.2.1"), None);
        for list in ["10.0.0.0/8", "10.0.0.0/8=", "10.0.0.0/33=a", "10.0.0.0/8=a,10.0.0.1/8=b", "::1=a;::2=b"]
        {
            assert!(ZoneMap::default().with_subnets(list).is_none(), "{list}");
        }
    }
}
