//! Types that DescribeConfigs and the AlterConfigs APIs share: Kafka's codes for resource types, value sources and value types, and the
//! description of one configuration entry.

use klamm_protocol::ErrorCode;

/// Kafka's codes for the types of resources that have a configuration.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

/// Kafka's codes for the source of a configuration value.
pub(crate) const SOURCE_TOPIC: i8 = 1;
pub(crate) const SOURCE_LOGGER: i8 = 6;
pub(crate) const SOURCE_GROUP: i8 = 8;
pub(crate) const SOURCE_DEFAULT: i8 = 5;

/// An error code and a message for the user.
pub(crate) type Refusal = (ErrorCode, String);

/// The type of a configuration value, with Kafka's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigType {
    /// The type is not reported.
    Unknown = 0,
    /// `true` or `false`.
    Boolean = 1,
    /// A string.
    String = 2,
    /// A 32-bit integer.
    Int = 3,
    /// A 64-bit integer.
    Long = 5,
    /// A floating-point number.
    Double = 6,
    /// A comma-separated list.
    List = 7,
}

/// The source of a broker's configuration value, with Kafka's codes. The variants are ordered by precedence, highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum ConfigSource {
    /// Set by a client at runtime, for this broker.
    DynamicBroker = 2,
    /// Set by a client at runtime, as the default for all brokers.
    DynamicDefault = 3,
    /// Set by a configuration file, an environment variable or a flag.
    Static = 4,
}

/// A key of the broker's own configuration, for DescribeConfigs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The key's name.
    pub name: &'static str,
    /// The explicitly set values with their sources, highest precedence first. A value of None is null.
    pub values: Vec<(ConfigSource, Option<String>)>,
    /// The default value. None if there is no default.
    pub default: Option<String>,
    /// Whether the value can change while the broker runs.
    pub is_dynamic: bool,
    /// False for a key of Kafka that Klamm only stores and describes.
    pub has_effect: bool,
    /// The type of the value.
    pub kind: ConfigType,
    /// A one-line description of the key.
    pub doc: &'static str,
    /// Whether the value is a secret, which is never reported to clients.
    pub sensitive: bool,
}

impl Setting {
    /// Returns the effective value: the set value with the highest precedence, or else the default.
    pub fn value(&self) -> &Option<String> {
        self.values.first().map_or(&self.default, |(_, value)| value)
    }
}

/// One configuration entry, as DescribeConfigs reports it.
pub(crate) struct ConfigRow {
    pub(crate) name: &'static str,
    /// None if the value is a secret or is not set.
    pub(crate) value: Option<String>,
    pub(crate) source: i8,
    pub(crate) read_only: bool,
    pub(crate) sensitive: bool,
    /// The sources of the value in order of precedence. The first one is in effect.
    pub(crate) synonyms: Vec<Synonym>,
    pub(crate) kind: ConfigType,
    pub(crate) doc: &'static str,
}

impl ConfigRow {
    /// Returns the approximate size of the entry, in memory and in a response.
    pub(crate) fn bytes(&self) -> usize {
        let value_len = |value: &Option<String>| value.as_ref().map_or(0, String::len);
        let synonym = |(name, value, _): &Synonym| size_of::<Synonym>() + name.len() + value_len(value);
        let synonyms = self.synonyms.iter().map(synonym).sum::<usize>();
        size_of::<Self>() + self.name.len() + value_len(&self.value) + synonyms + self.doc.len()
    }
}

/// The key name, value and source code of one source of a configuration value.
pub(crate) type Synonym = (&'static str, Option<String>, i8);

/// Groups of keys that configure the same thing. In each group, the first key that has a value applies.
const SYNONYM_GROUPS: [&[&str]; 1] = [&["log.retention.ms", "log.retention.minutes", "log.retention.hours"]];

/// Returns the synonyms of a broker's key, as Kafka reports them: first the explicitly set values and then the defaults, both for the key
/// and for the others in its family. The list starts at the key's own first entry, so it is empty if the key has no value.
pub(crate) fn synonyms(settings: &[Setting], name: &str) -> Vec<Synonym> {
    let family = SYNONYM_GROUPS.into_iter().find(|family| family.contains(&name)).unwrap_or_default();
    let is_in_family = |setting: &&Setting| setting.name == name || family.contains(&setting.name);
    let to_synonym = |setting: &Setting, value: &Option<String>, source| {
        let value = value.clone()?;
        Some((setting.name, (!setting.sensitive).then_some(value), source))
    };
    let set = settings.iter().filter(is_in_family).flat_map(|setting| {
        setting.values.iter().filter_map(move |(by, value)| to_synonym(setting, value, *by as i8))
    });
    let mut set: Vec<_> = set.collect();
    set.sort_by_key(|(.., by)| *by);
    let defaults = settings.iter().filter(is_in_family);
    let defaults = defaults.filter_map(|setting| to_synonym(setting, &setting.default, SOURCE_DEFAULT));
    set.into_iter().chain(defaults).skip_while(|(other, ..)| *other != name).collect()
}

/// The bucket counts of the hash maps in which Kafka keeps a topic's and a broker's configurations. Some clients read response entries by
/// position, so we sort entries by bucket too. Within a bucket, Kafka uses insertion order, and we sort by name.
pub(crate) const TOPIC_HASH_MAP_BUCKETS: u32 = 64;
pub(crate) const BROKER_HASH_MAP_BUCKETS: u32 = 512;

/// Returns the bucket in which Java's `HashMap` stores this key.
pub(crate) fn java_hash_map_bucket(name: &str, buckets: u32) -> u32 {
    let hash = name.encode_utf16().fold(0_u32, |hash, c| hash.wrapping_mul(31).wrapping_add(c.into()));
    (hash ^ hash >> 16) & (buckets - 1)
}

#[test]
fn buckets_match_javas_hash_map() {
    // "Aa" and "BB" both hash to 2112. The hash of "num.partitions" has bits set in its upper half.
    assert_eq!((java_hash_map_bucket("Aa", 4096), java_hash_map_bucket("BB", 4096)), (2112, 2112));
    assert!(
        java_hash_map_bucket("default.replication.factor", 512) < java_hash_map_bucket("num.partitions", 512)
    );
}
