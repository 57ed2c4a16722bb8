//! The ids of homed shards (`docs/adr/0040`). Such an id encodes the shard's number of replicas and its home, a broker that holds one of
//! them.
//!
//! ```text
//! 5 0002 0017    five replicas; serial number 2; the home is broker 17
//! ```
//!
//! All other shards are numbered from 0, and have three replicas if they are replicated. The layout is persisted, and never changes.

use crate::{BrokerId, ShardId};

const ID_REPLICAS_MULTIPLIER: u32 = 100_000_000;
const ID_SERIAL_MULTIPLIER: u32 = 10_000;
/// A shard id contains its home broker's id modulo this number. It is prime, so that broker ids like 10001 and 20001 stay distinct.
const HOME_BROKER_MODULUS: u32 = 9973;

impl ShardId {
    /// The number of replicas of a shard that is not homed.
    pub const REPLICAS_DEFAULT: usize = 3;
    /// The maximum number of replicas of a homed shard.
    pub const REPLICAS_MAX: usize = 9;

    /// Returns all shard ids with this number of replicas and this home broker, in the order of their serial numbers.
    ///
    /// # Panics
    /// Unless `replicas` is from 1 to [`Self::REPLICAS_MAX`].
    pub fn homed(replicas: usize, home: BrokerId) -> impl Iterator<Item = Self> {
        assert!((1..=Self::REPLICAS_MAX).contains(&replicas), "the count has one digit");
        let first = replicas as u32 * ID_REPLICAS_MULTIPLIER + home.unsigned_abs() % HOME_BROKER_MODULUS;
        (0..ID_REPLICAS_MULTIPLIER / ID_SERIAL_MULTIPLIER)
            .map(move |serial| Self(first + serial * ID_SERIAL_MULTIPLIER))
    }

    /// Whether this is the id of a homed shard, as [`Self::homed`] produces them.
    pub fn is_homed(self) -> bool {
        (1..=Self::REPLICAS_MAX).contains(&((self.0 / ID_REPLICAS_MULTIPLIER) as usize))
    }

    /// Whether `broker` is this shard's home.
    pub fn has_home(self, broker: BrokerId) -> bool {
        self.is_homed() && self.0 % ID_SERIAL_MULTIPLIER == broker.unsigned_abs() % HOME_BROKER_MODULUS
    }

    /// Returns the shard's target number of replicas on the brokers' own disks. A cluster with fewer disks has fewer replicas.
    pub fn replicas(self) -> usize {
        if self.is_homed() { (self.0 / ID_REPLICAS_MULTIPLIER) as usize } else { Self::REPLICAS_DEFAULT }
    }

    /// Whether the shard has one replica, however many disks there are.
    pub fn is_single(self) -> bool {
        self.replicas() == 1
    }
}

#[test]
fn id_encodes_replica_count_and_home() {
    let id = ShardId::homed(5, 17).nth(2).unwrap();
    assert_eq!((id, id.replicas()), (ShardId(500_020_017), 5));
    assert!(id.has_home(17) && !id.has_home(18) && !id.has_home(10_017) && !id.is_single());
    assert!(ShardId::homed(1, BrokerId::MAX).all(|id| id.is_single() && id.has_home(BrokerId::MAX)));
    for other in [0, 17, 99_999_999, u32::MAX].map(ShardId) {
        assert!(!other.is_homed() && !other.has_home(17) && other.replicas() == 3);
    }
}
