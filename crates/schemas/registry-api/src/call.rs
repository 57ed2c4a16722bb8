//! A request in hand, and the steps that routes share: names, rights, the image, commands.

use std::sync::Arc;

use klamm_registry::{Command, Content, Outcome, Reference, Registry, Version, names};
use klamm_schema::Schema;

use crate::{
    error::{Code, Error, Result},
    host::{Action, Host},
    query::Query,
    references::hidden_subject,
};

pub(crate) struct Call<'a> {
    pub(crate) host: &'a dyn Host,
    /// The context of the path's prefix `/contexts/NAME`, if it has one.
    pub(crate) prefix: Option<String>,
    pub(crate) query: Query<'a>,
    pub(crate) body: &'a [u8],
}

impl Call<'_> {
    /// The context of names that have none.
    pub(crate) fn context(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }

    /// The qualified name of a subject to which the caller may do this.
    pub(crate) fn subject(&self, written: &str, action: Action) -> Result<String> {
        self.name(written, action, names::check_subject)
    }

    /// Likewise, of a subject or a context.
    pub(crate) fn scope(&self, written: &str, action: Action) -> Result<String> {
        self.name(written, action, names::check_scope)
    }

    fn name(
        &self,
        written: &str,
        action: Action,
        check: fn(&str) -> Result<(), names::InvalidName>,
    ) -> Result<String> {
        let name = names::qualify(self.context(), written);
        check(&name)
            .map_err(|why| Code::InvalidSubject.with(format!("'{written:.100}' is no valid name: {why}")))?;
        self.require(action, &name).map(|()| name)
    }

    /// Denies the request unless the caller may do this to a subject or a context.
    pub(crate) fn require(&self, action: Action, scope: &str) -> Result<()> {
        let subject = Some(names::split(scope).1).filter(|name| !name.is_empty());
        if self.host.may(action, subject) {
            Ok(())
        } else {
            Err(Code::Denied.with(self.host.deny(action, subject)))
        }
    }

    pub(crate) fn may_read(&self, subject: &str) -> bool {
        self.host.may(Action::Read, Some(names::split(subject).1))
    }

    /// An image with all changes that were acknowledged before the request.
    pub(crate) async fn current(&self) -> Result<Registry> {
        self.host.catch_up().await?;
        Ok(self.host.registry())
    }

    /// Has a command on `scope` carried out, and writes its audit line.
    pub(crate) async fn change(&self, command: Command, scope: &str, change: &str) -> Result<()> {
        match self.host.submit(command).await? {
            Outcome::Done => {
                self.host.audit(change, if scope.is_empty() { names::DEFAULT } else { scope });
                Ok(())
            }
            other => Err(failure(other, scope)),
        }
    }

    /// Denies the request unless the caller may read all schemas that `references` lead to.
    pub(crate) fn require_references(&self, registry: &Registry, references: &[Reference]) -> Result<()> {
        let may_read = |subject: &str| self.may_read(subject);
        let Some(hidden) = hidden_subject(registry, references, &may_read) else { return Ok(()) };
        // The host's reason names the subject, which is for the audit line only.
        self.host.deny(Action::Read, Some(names::split(hidden).1));
        Err(Code::Denied.with("a schema's references, at any depth, need the right to read their subjects"))
    }

    /// A stored schema for a comparison, whose reasons quote the schemas that it refers to.
    pub(crate) fn parsed(&self, registry: &Registry, content: &Content) -> Result<Arc<Schema>> {
        self.require_references(registry, &content.references)?;
        self.parsed_unchecked(registry, content)
    }

    /// A stored schema for a response that shows nothing of the schemas that it refers to.
    pub(crate) fn parsed_unchecked(&self, registry: &Registry, content: &Content) -> Result<Arc<Schema>> {
        let parsed = self.host.schemas().parsed(registry, content);
        parsed.map_err(|why| Code::Store.with(format!("a stored schema can't be parsed: {why}")))
    }

    /// The subjects that the caller may read and that `subjectPrefix`, or else `default`, selects; and whether each has a version that is not
    /// deleted. A prefix that starts with `:*:` applies in every context.
    pub(crate) fn listed(&self, registry: &Registry, default: &str) -> Vec<(String, bool)> {
        let written = self.query.subject_prefix.as_deref().unwrap_or(default);
        let prefixes = match written.strip_prefix(":*:") {
            Some(rest) if self.prefix.is_none() => {
                registry.contexts().map(|context| format!("{context}{rest}")).collect()
            }
            rest => vec![names::qualify(self.context(), rest.unwrap_or(written))],
        };
        let subjects = prefixes.iter().flat_map(|prefix| registry.subjects_in(prefix));
        subjects
            .filter(|(name, _)| self.may_read(name))
            .map(|(name, is_live)| (name.to_owned(), is_live))
            .collect()
    }
}

/// The error for an outcome that is no success.
pub(crate) fn failure(outcome: Outcome, scope: &str) -> Error {
    match outcome {
        Outcome::Refused(refusal) => Error::refused(refusal, scope),
        other => Code::Store.with(format!("the controller responded with {other:?}")),
    }
}

/// A version's number in a path; None for the latest.
pub(crate) fn version_number(written: &str) -> Result<Option<i32>> {
    match written.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if written.eq_ignore_ascii_case("latest") => Ok(None),
        _ => Err(Code::InvalidVersion
            .with(format!("the version '{written:.50}' is neither 'latest' nor from 1 to {}", i32::MAX))),
    }
}

/// A version by its number, which with `deleted` may be soft-deleted, or else the latest that is not.
pub(crate) fn find_version<'a>(
    registry: &'a Registry,
    subject: &str,
    number: Option<i32>,
    deleted: bool,
) -> Result<&'a Version> {
    let found = match number {
        Some(number) => registry.version(subject, number).filter(|version| deleted || !version.deleted),
        None => registry.latest(subject),
    };
    found.ok_or_else(|| match registry.has_subject(subject, deleted) {
        true => Code::NoVersion.with(format!("Version {} not found.", number.unwrap_or(-1))),
        false => Error::no_subject(subject),
    })
}
