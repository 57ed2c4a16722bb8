//! Types that DescribeConfigs and the Alter… requests share: Kafka's numbers for resources, sources and types, and a
//! row of a configuration.

use klamm_protocol::ErrorCode;

/// Kafka's numbers of what has a configuration.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

/// Kafka's numbers of where a value comes from.
pub(crate) const SOURCE_TOPIC: i8 = 1;
pub(crate) const SOURCE_LOGGER: i8 = 6;
pub(crate) const SOURCE_GROUP: i8 = 8;
pub(crate) const SOURCE_DEFAULT: i8 = 5;

/// A code and a text for a person.
pub(crate) type Refusal = (ErrorCode, String);

/// What a value is, in Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigType {
    /// Not told.
    Unknown = 0,
    /// true or false.
    Boolean = 1,
    /// A text.
    String = 2,
    /// A whole number of 32 bits.
    Int = 3,
    /// A whole number of 64 bits.
    Long = 5,
    /// A number.
    Double = 6,
    /// Words between commas.
    List = 7,
}

/// Who set a value, in Kafka's numbers; the strongest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum SetBy {
    /// A client, for this broker.
    ClientForBroker = 2,
    /// A client, for all brokers.
    ClientForAll = 3,
    /// A file, the environment, or a flag.
    Start = 4,
}

/// A key of the broker's own configuration, for DescribeConfigs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// Its name.
    pub name: &'static str,
    /// What was set, the strongest first; None for nothing.
    pub set: Vec<(SetBy, Option<String>)>,
    /// What it is if nobody says; None for nothing.
    pub default: Option<String>,
    /// Whether it can change while the broker runs.
    pub is_dynamic: bool,
    /// What its value is.
    pub kind: ConfigType,
    /// What it is, in a line.
    pub doc: &'static str,
    /// Whether the value is a secret: it is not told.
    pub sensitive: bool,
}

impl Setting {
    /// What holds.
    pub fn value(&self) -> &Option<String> {
        self.set.first().map_or(&self.default, |(_, value)| value)
    }
}

/// A configuration as it is told.
pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// None for a secret.
    pub(crate) value: Option<String>,
    pub(crate) source: i8,
    pub(crate) read_only: bool,
    pub(crate) sensitive: bool,
    /// What decides, the first that is there.
    pub(crate) synonyms: Vec<Synonym>,
    pub(crate) kind: ConfigType,
    pub(crate) doc: &'static str,
}

impl Row {
    /// About what it takes in memory and in an answer.
    pub(crate) fn bytes(&self) -> usize {
        let value = |value: &Option<String>| value.as_ref().map_or(0, String::len);
        let synonym = |(name, told, _): &Synonym| size_of::<Synonym>() + name.len() + value(told);
        let synonyms = self.synonyms.iter().map(synonym).sum::<usize>();
        size_of::<Self>() + self.name.len() + value(&self.value) + synonyms + self.doc.len()
    }
}

/// Name, value and source of what decides a value.
pub(crate) type Synonym = (&'static str, Option<String>, i8);

/// Keys that stand in for each other, the first that has a value.
const FAMILIES: [&[&str]; 1] = [&["log.retention.ms", "log.retention.minutes", "log.retention.hours"]];

/// What decides the value of a broker's key, as Kafka tells it: what somebody said, then the defaults, of the key and of those
/// that stand in for it; nothing while the key itself has no value.
pub(crate) fn synonyms(settings: &[Setting], name: &str) -> Vec<Synonym> {
    let family = FAMILIES.into_iter().find(|family| family.contains(&name)).unwrap_or_default();
    let within = |setting: &&Setting| setting.name == name || family.contains(&setting.name);
    let told = |setting: &Setting, value: &Option<String>, source| {
        let value = value.clone()?;
        Some((setting.name, Some(value).filter(|_| !setting.sensitive), source))
    };
    let set = settings.iter().filter(within).flat_map(|setting| {
        setting.set.iter().filter_map(move |(by, value)| told(setting, value, *by as i8))
    });
    let mut set: Vec<_> = set.collect();
    set.sort_by_key(|(.., by)| *by);
    let defaults = settings.iter().filter(within);
    let defaults = defaults.filter_map(|setting| told(setting, &setting.default, SOURCE_DEFAULT));
    set.into_iter().chain(defaults).skip_while(|(other, ..)| *other != name).collect()
}

/// How many buckets Kafka's hash map of a topic's configurations has, and that of a broker's. Some clients read the answers by
/// place, so they are told by bucket. (Within one, Kafka's order is that in which it happens to fill the map; ours is by name.)
pub(crate) const BUCKETS_TOPIC: u32 = 64;
pub(crate) const BUCKETS_BROKER: u32 = 512;

/// Where Java's hash map puts a name.
pub(crate) fn bucket(name: &str, buckets: u32) -> u32 {
    let hash = name.encode_utf16().fold(0_u32, |hash, c| hash.wrapping_mul(31).wrapping_add(c.into()));
    (hash ^ hash >> 16) & (buckets - 1)
}

#[test]
fn names_stand_in_the_buckets_of_javas_hash_map() {
    // "Aa" and "BB" have the same hash, 2112; num.partitions' has bits above the lower half.
    assert_eq!((bucket("Aa", 4096), bucket("BB", 4096)), (2112, 2112));
    assert!(bucket("default.replication.factor", 512) < bucket("num.partitions", 512));
}
