//! Reads the shards that a broker serves from its configuration key `klamm.broker.shards`. Only [`served_shards`] does I/O.

use klamm_client::{Client, ConfigOwner};

/// A shard that a broker serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServedShard {
    pub(super) id: u32,
    /// The kind of shard: `metadata`, `groups`, or the storage class of its partitions.
    pub(super) contents: String,
    /// The number of topics, groups or partitions in the shard.
    pub(super) count: u64,
}

impl ServedShard {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, ':');
        let (id, contents, count) = (parts.next()?, parts.next()?, parts.next()?);
        Some(Self { id: id.parse().ok()?, contents: contents.to_owned(), count: count.parse().ok()? })
    }
}

/// Returns the shards that a broker serves. Returns `None` if the broker is unreachable, is not Klamm, or has stores that allow only one
/// broker.
pub(super) async fn served_shards(client: &Client, broker: i32) -> Option<Vec<ServedShard>> {
    let configs = client.configs(&ConfigOwner::Broker(broker)).await.ok()?;
    let value = configs.into_iter().find(|config| config.name == "klamm.broker.shards")?.value?;
    Some(value.split(',').filter_map(ServedShard::parse).collect())
}

#[cfg(test)]
#[test]
fn parses_a_served_shard() {
    let shard = ServedShard { id: 3, contents: "object".to_owned(), count: 12 };
    assert_eq!(ServedShard::parse("3:object:12"), Some(shard));
    assert_eq!(ServedShard::parse("3"), None);
}
