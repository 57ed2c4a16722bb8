//! Why a backup or a restore failed. `Display` says what, where, and what to do.

/// The result of a step.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A broker can't be reached.
    #[error("{0}")]
    Client(Box<klamm_client::Error>),
    /// A broker lacks the API.
    #[error(
        "broker {0} does not serve backups: it runs an older Klamm, or Apache Kafka; upgrade all brokers first"
    )]
    Unsupported(i32),
    /// A broker would drop a part of the backup.
    #[error("the backup has {0}, which a broker does not know; upgrade all brokers first")]
    OlderBroker(&'static str),
    /// A broker would serve a topic that is half restored.
    #[error("a broker can't restore single topics; upgrade all brokers first")]
    NoTopicRestore,
    /// The choice of topics contradicts itself, or is too large.
    #[error("{0}")]
    BadChoice(String),
    /// A broker refuses a call.
    #[error("{message} (broker {broker})")]
    Refused {
        /// The broker's id.
        broker: i32,
        /// Its reason.
        message: String,
        /// Whether the call may succeed later.
        is_retriable: bool,
    },
    /// A response makes no sense.
    #[error("a broker's response is malformed: {0}")]
    Malformed(String),
    /// The cluster changed under a step, which has to begin again.
    #[error("{0}; try again")]
    Changed(String),
    /// The target of a restore has data.
    #[error("the cluster is not empty: it has groups; stop its clients, and restore into a new cluster")]
    HasGroups,
    /// The archive's store fails, or the archive lacks what was asked for.
    #[error("{location}: {why}")]
    Archive {
        /// The archive.
        location: String,
        /// What is wrong.
        why: String,
    },
    /// The key does not fit a backup.
    #[error("{location}: backup {id} {mismatch}")]
    Key {
        /// The archive.
        location: String,
        /// The backup.
        id: String,
        /// How the key differs from the backup's.
        mismatch: KeyMismatch,
    },
    /// Files of the archive are missing, or do not match their checksums. Each line names one.
    #[error("the backup is damaged:\n{}", .0.join("\n"))]
    Damaged(Vec<String>),
}

/// How the key of a command differs from that of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyMismatch {
    /// The backup is encrypted, and the command has no key.
    #[error("is encrypted; name its key with --encryption-key-file")]
    Missing,
    /// The backup has another key.
    #[error("is encrypted with another key; each key needs a location of its own")]
    Other,
    /// The backup is not encrypted, so the key can't vouch for it.
    #[error(
        "is not encrypted; leave out --encryption-key-file, or keep encrypted backups at a location of their own"
    )]
    Unencrypted,
}

impl Error {
    /// Whether the same step may succeed later.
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
