//! The errors of backups and restores. Each message states what failed, where, and how to fix it.

/// The result of a backup or restore operation.
pub type Result<T> = std::result::Result<T, Error>;

/// The error of a backup or restore operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A topic that was chosen for a backup does not exist.
    #[error("the cluster has no topic {0}")]
    UnknownTopic(String),
    /// A broker can't be reached.
    #[error("{0}")]
    Client(Box<klamm_client::Error>),
    /// The broker with this id does not serve the backup API.
    #[error(
        "broker {0} does not serve backups: it runs an older Klamm, or Apache Kafka; upgrade all brokers first"
    )]
    Unsupported(i32),
    /// A broker is older than the previous release, and could leave parts of a backup out.
    #[error("a broker is too old for this command; upgrade all brokers first")]
    BrokerTooOld,
    /// The selection of topics to restore names a topic twice, or has too many topics.
    #[error("{0}")]
    InvalidSelection(String),
    /// A broker rejected a call.
    #[error("{message} (broker {broker})")]
    Refused {
        /// The broker's id.
        broker: i32,
        /// The broker's error message.
        message: String,
        /// Whether the call may succeed later.
        is_retriable: bool,
    },
    /// A broker's response can't be decoded, or is inconsistent.
    #[error("a broker's response is malformed: {0}")]
    Malformed(String),
    /// The cluster changed during a step, so the step must be retried.
    #[error("{0}; try again")]
    Changed(String),
    /// The cluster to restore into is not empty: it already has groups.
    #[error("the cluster is not empty: it has groups; stop its clients, and restore into a new cluster")]
    HasGroups,
    /// A group whose offsets would be restored is running.
    #[error(
        "group {0} has members, which would skip its unread records; stop them first, or pass --without-offsets"
    )]
    GroupHasMembers(String),
    /// The cluster's registry has other versions in a subject of a restored topic.
    #[error(
        "the subject {0} has other schemas in this cluster; restore the topic under another name, or pass --without-schemas"
    )]
    SubjectTaken(String),
    /// The cluster's registry has another schema under an id of the backup.
    #[error(
        "topic {topic} needs the schema id {id}, which has another schema in this cluster; restore it into an empty cluster such as \
         `klamm dev` and take it from there with `klamm topic copy`, or keep the ids as they are with --without-schemas"
    )]
    SchemaIdTaken {
        /// The topic's name in the backup.
        topic: String,
        /// The id.
        id: klamm_schema::SchemaId,
    },
    /// A call to the cluster's schema registry failed.
    #[error("the topics' schemas can't be restored: {0}; --without-schemas leaves them out")]
    Registry(#[from] klamm_registry_client::Error),
    /// The backup exists, but Iceberg tables have rows that it lacks.
    #[error(
        "backup {id} was created, but lacks the rows that only the Iceberg tables of these topics still have: {}; \
         back their store up by other means, and pass --without-iceberg",
        topics.join(", ")
    )]
    LacksIcebergRows {
        /// The backup's id.
        id: String,
        /// The exported topics.
        topics: Vec<String>,
    },
    /// Files that a new backup would share with earlier ones are damaged.
    #[error("no backup was created, because it would share damaged files; delete these, and run the command again:\n{}", .0.join("\n"))]
    SharesDamage(Vec<String>),
    /// The archive's store failed, or the archive lacks the requested backup or topic.
    #[error("{location}: {reason}")]
    Archive {
        /// The archive's location.
        location: String,
        /// A description of the failure.
        reason: String,
    },
    /// The encryption key does not match the backup.
    #[error("{location}: backup {id} {mismatch}")]
    Key {
        /// The archive's location.
        location: String,
        /// The backup's id.
        id: String,
        /// How the key differs from the backup's.
        mismatch: KeyMismatch,
    },
    /// Files of the archive are missing, or do not match their checksums. Each string describes one file.
    #[error("the backup is damaged:\n{}", .0.join("\n"))]
    Damaged(Vec<String>),
}

/// The ways in which a command's encryption key can fail to match a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyMismatch {
    /// The backup is encrypted, and the command has no key.
    #[error("is encrypted; name its key with --encryption-key-file")]
    Missing,
    /// The backup is encrypted with a different key.
    #[error("is encrypted with another key; each key needs a location of its own")]
    Other,
    /// The command has a key, but the backup is not encrypted, so the key can't authenticate it.
    #[error(
        "is not encrypted; leave out --encryption-key-file, or keep encrypted backups at a location of their own"
    )]
    Unencrypted,
}

impl Error {
    /// Returns whether retrying the failed step may succeed.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Client(error) => {
                error.is_retriable() || matches!(**error, klamm_client::Error::TimedOut { .. })
            }
            Self::Refused { is_retriable, .. } => *is_retriable,
            Self::Changed(_) => true,
            _ => false,
        }
    }
}

impl From<klamm_client::Error> for Error {
    fn from(error: klamm_client::Error) -> Self {
        Self::Client(Box::new(error))
    }
}
