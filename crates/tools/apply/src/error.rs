//! The errors of a plan, and the places in files that they name.

use std::{fmt, sync::Arc};

use klamm_client::ErrorCode;

/// The most problems that are reported together.
pub(crate) const PROBLEMS_MAX: usize = 20;

/// A mistake in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The file's name.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// What is wrong there.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, line {}: {}", self.file, self.line, self.message)
    }
}

/// The reason why files were not applied, or not completely.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The files have mistakes, or the cluster refuses their contents.
    #[error("{}", Vec::from_iter(.0.iter().map(Problem::to_string)).join("\n"))]
    Invalid(Vec<Problem>),
    /// The name of the set can't begin a topic's name.
    #[error("{0:?} is not the name of a set; expected up to 200 letters, digits, '.', '_' and '-'")]
    SetName(String),
    /// Pruning was requested without a set.
    #[error("only a named set of files can be pruned")]
    PruneWithoutSet,
    /// The files have nothing to apply.
    #[error("the files have no resources of klamm.io/v1alpha1")]
    NoResources,
    /// The topic of a set has a record of something else.
    #[error(
        "topic {topic} should only have the names that its set has applied, and has something else at offset {offset}"
    )]
    ForeignRecord {
        /// The topic.
        topic: String,
        /// The record's offset.
        offset: i64,
    },
    /// A user with fewer rights could have written the entry of a pruned resource.
    #[error(
        "nothing was changed: {topic} says to prune {resource}, but {writer} may write that topic without the right to do so; check the entry, and deny it Write there"
    )]
    UntrustedSet {
        /// The resource.
        resource: String,
        /// The principal.
        writer: String,
        /// The set's topic.
        topic: String,
    },
    /// The cluster has accepted a change, and does not show it.
    #[error("the cluster has accepted all changes, but {resource} still differs from its file: {details}")]
    Unsettled {
        /// The first such resource.
        resource: String,
        /// The remaining change.
        details: String,
    },
    /// A call of Kafka's protocol failed.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// A call about roles failed.
    #[error(transparent)]
    Access(#[from] klamm_api::access::Error),
    /// A call to the schema registry failed.
    #[error(transparent)]
    Registry(#[from] klamm_registry_client::Error),
}

impl ApplyError {
    /// Returns whether the caller lacks a right, which is no mistake in a file.
    pub(crate) fn is_denial(&self) -> bool {
        match self {
            Self::Client(error) => is_denial(error),
            Self::Access(error) => {
                matches!(error, klamm_api::access::Error::Refused(klamm_api::access::Failure::Denied(_)))
            }
            _ => false,
        }
    }
}

pub(crate) fn is_denial(error: &klamm_client::Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    )
}

/// One document of a YAML file.
#[derive(Debug, Clone)]
pub(crate) struct Document {
    pub(crate) file: Arc<str>,
    /// The number of lines before it.
    pub(crate) lines_before: usize,
    pub(crate) text: Arc<str>,
}

impl Document {
    /// Returns the lines that are no comments, with their numbers in the file.
    pub(crate) fn content_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let is_content = |line: &str| {
            let rest = line.strip_prefix("---").or(line.strip_prefix("...")).unwrap_or(line).trim_start();
            !rest.is_empty() && !rest.starts_with('#') && !line.starts_with('%')
        };
        (self.lines_before + 1..).zip(self.text.lines()).filter(move |(_, line)| is_content(line))
    }

    /// Returns a problem in the first line that contains `word`, or else in the document's first line.
    pub(crate) fn problem(&self, word: &str, message: impl fmt::Display) -> Problem {
        let line = self.content_lines().find(|(_, line)| line.contains(word)).or(self.content_lines().next());
        let line = line.map_or(self.lines_before + 1, |(number, _)| number);
        Problem { file: self.file.to_string(), line, message: message.to_string() }
    }
}

/// Fails if there are problems.
pub(crate) fn require_none(mut problems: Vec<Problem>) -> Result<(), ApplyError> {
    problems.sort_by(|a, b| (&a.file, a.line).cmp(&(&b.file, b.line)));
    problems.truncate(PROBLEMS_MAX);
    if problems.is_empty() { Ok(()) } else { Err(ApplyError::Invalid(problems)) }
}
