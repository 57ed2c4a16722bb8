//! Derives the configuration of each broker of `klamm dev`. This module does no I/O.

use super::DevError;
use crate::{Config, stores::DEV_SHARED_STORE};

const BROKERS_MAX: usize = 9;

/// Whether all data is stored in memory, and so is lost when the broker stops.
pub(super) fn is_in_memory(config: &Config) -> bool {
    let other_stores = [&config.store_meta, &config.store_log, &config.store_index, &config.store_journal];
    let cluster = [&config.cluster_brokers, &config.cluster_seeds];
    config.store == "memory:" && other_stores.into_iter().chain(cluster).all(String::is_empty)
}

/// Returns the configurations of `count` brokers. The first has the addresses of `config`. The others listen on the following ports, or on
/// free ones if the port is 0.
pub(super) fn brokers(config: &Config, count: usize) -> Result<Vec<Config>, DevError> {
    let refuse = |reason: &str| Err(DevError::Invalid(reason.to_owned()));
    match count {
        1 => return Ok(vec![config.clone()]),
        2..=BROKERS_MAX => {}
        _ => return refuse(&format!("--brokers takes 1 to {BROKERS_MAX}")),
    }
    if !is_in_memory(config) {
        return refuse("several brokers share a store in memory; remove the keys store.* and cluster.*");
    }
    if config.node_id.is_some() || config.advertised_address.is_some() || !config.peer_listen.is_empty() {
        return refuse(
            "node.id, advertised.address and peer.listen are for one broker; remove them, or --brokers",
        );
    }
    let address = config.listen.rsplit_once(':').filter(|_| !config.listen.contains(','));
    let Some((host, Ok(port))) = address.map(|(host, port)| (host, port.parse::<u16>())) else {
        return refuse("several brokers take one address to listen on");
    };
    if port.checked_add(count as u16 - 1).is_none() {
        return refuse(&format!("{count} brokers need {count} ports from {port} on; choose a lower one"));
    }
    let broker = |index: u16| {
        let mut broker_config = Config {
            store: DEV_SHARED_STORE.to_owned(),
            node_id: Some(i64::from(index) + 1),
            listen: format!("{host}:{}", if port == 0 { 0 } else { port + index }),
            klamm_shards_min: config.klamm_shards_min.or(Some(count as i64)),
            ..config.clone()
        };
        // Otherwise SQL would try to open the fake bucket.
        if broker_config.sql_store.trim().is_empty() {
            "memory:".clone_into(&mut broker_config.sql_store);
        }
        if index > 0 {
            [
                &mut broker_config.http,
                &mut broker_config.registry,
                &mut broker_config.grpc,
                &mut broker_config.postgres,
            ]
            .into_iter()
            .for_each(String::clear);
        }
        broker_config
    };
    Ok((0..count as u16).map(broker).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(listen: &str) -> Config {
        Config { listen: listen.to_owned(), store: "memory:".to_owned(), ..Config::default() }
    }

    #[test]
    fn brokers_get_ports_and_ids() {
        let listens = |listen| -> Vec<_> {
            brokers(&config(listen), 3)
                .unwrap()
                .into_iter()
                .map(|broker_config| (broker_config.node_id.unwrap(), broker_config.listen))
                .collect()
        };
        assert_eq!(listens("[::1]:9092")[2], (3, "[::1]:9094".to_owned()));
        assert_eq!(listens("127.0.0.1:0")[1], (2, "127.0.0.1:0".to_owned()));
    }

    #[test]
    fn impossible_clusters_are_refused() {
        let refusal = |config: Config, count| brokers(&config, count).unwrap_err().to_string();
        assert!(refusal(config("a:1"), 0).contains("1 to 9"));
        assert!(refusal(config("a:65535"), 2).contains("choose a lower one"));
        assert!(refusal(config("A://a:1,B://a:2"), 2).contains("one address"));
        assert!(
            refusal(Config { store_log: "redis://a".to_owned(), ..config("a:1") }, 2).contains("in memory")
        );
        assert!(refusal(Config { node_id: Some(4), ..config("a:1") }, 2).contains("node.id"));
    }
}
