//! The refusals of new state. Each message names the limit and its remedy.

use klamm_env::StateLimit;
use klamm_model::StorageClass;
use klamm_protocol::ErrorCode;

use crate::LimitService;

/// The reason why state was not admitted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LimitError {
    #[error(transparent)]
    Memory(#[from] StateLimit),
    #[error(
        "team {team} has {used} {what}, and {added} more would exceed its cap of {cap}; delete some, or have the cap raised with `klamm team cap`"
    )]
    Cap { team: String, what: &'static str, used: u64, added: u64, cap: u64 },
    #[error(
        "team {team} has {used} stored bytes, and these records would exceed its cap of {cap}; delete some, or have the cap raised with `klamm team cap`"
    )]
    Records {
        team: String,
        used: u64,
        cap: u64,
        /// False while the figure may count batches that were refused later. The producer must retry then.
        is_final: bool,
    },
    #[error(
        "the partitions of team {team} remember {used} producers, and one more would exceed its cap of {cap}; \
         reuse producers, wait for producer.id.expiration.ms, or have the cap raised with `klamm team cap`"
    )]
    Producers { team: String, used: u64, cap: u64 },
    #[error("team {team} may not use the storage class {}; set klamm.storage.class to {allowed}", class.name())]
    Class { team: String, class: StorageClass, allowed: String },
    #[error(
        "team {team} may keep records for at most {cap} ms; set retention.ms to that or less, and keep a cleanup.policy"
    )]
    Retention { team: String, cap: u64 },
    #[error("the size of topic {0} is unknown, because its leader does not respond; try again")]
    UnknownSize(String),
}

/// Checks that `added` more fit under a cap. `used` is called only if there is one.
pub(super) fn require_under_cap(
    team: &str,
    what: &'static str,
    cap: Option<u64>,
    added: u64,
    used: impl FnOnce() -> u64,
) -> Result<(), LimitError> {
    let Some(cap) = cap.filter(|_| added > 0) else { return Ok(()) };
    let used = used();
    match used.saturating_add(added) <= cap {
        true => Ok(()),
        false => Err(LimitError::Cap { team: team.to_owned(), what, used, added, cap }),
    }
}

impl LimitService {
    /// Logs a refusal, because some responses have no place for its message. Returns the error for the client.
    pub(crate) fn refuse_state(&self, error: &LimitError) -> (ErrorCode, String) {
        if self.limit_log_limit.allows(self.env.clock.monotonic()) {
            tracing::warn!(why = %error, "a limit refuses new state");
        }
        (ErrorCode::POLICY_VIOLATION, error.to_string())
    }
}
