//! The keys that assign clients to zones.

use klamm_broker::ZoneMap;

use super::{Config, ConfigError};

impl Config {
    pub(crate) fn zone_map(&self) -> Result<ZoneMap, ConfigError> {
        let (listeners, subnets) = (&self.klamm_zone_listeners, &self.klamm_zone_subnets);
        let exists = |name: &str| {
            self.listeners()
                .is_ok_and(|all| all.iter().any(|listener| listener.name.eq_ignore_ascii_case(name)))
        };
        let map = ZoneMap::default().with_listeners(listeners).filter(|map| map.listeners().all(exists));
        let map = map.ok_or_else(|| {
            let expected =
                "distinct listeners of this broker with their zones, such as EAST:eu-1a,WEST:eu-1b";
            self.bad_value_error("klamm.zone.listeners", listeners, expected)
        })?;
        map.with_subnets(subnets).ok_or_else(|| {
            let expected = "distinct subnets with their zones, such as 10.0.1.0/24=eu-1a,10.0.2.0/24=eu-1b";
            self.bad_value_error("klamm.zone.subnets", subnets, expected)
        })
    }
}
