//! The state of one request, and the steps that all routes share: resolving names, authorization, catching up the image, and submitting
//! commands.

use std::sync::Arc;

use klamm_registry::{Command, Content, Outcome, Reference, Registry, Version, names};
use klamm_schema::Schema;

use crate::{
    error::{Code, Error, Result},
    host::{Action, Host},
    query::Query,
    references::find_unreadable_subject,
};

pub(crate) struct RequestContext<'a> {
    pub(crate) host: &'a dyn Host,
    /// The schema context that the path prefix `/contexts/NAME` selects, if the path has one.
    pub(crate) prefix: Option<String>,
    pub(crate) query: Query<'a>,
    pub(crate) body: &'a [u8],
}

impl RequestContext<'_> {
    /// Returns the schema context for names that do not specify one.
    pub(crate) fn context(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }

    /// Qualifies and validates a subject name from the request, and checks that the caller may perform `action` on it. Returns the
    /// qualified name.
    pub(crate) fn authorize_subject(&self, raw_name: &str, action: Action) -> Result<String> {
        self.authorize_name(raw_name, action, names::check_subject)
    }

    /// Like `authorize_subject`, but also accepts the name of a context.
    pub(crate) fn authorize_scope(&self, raw_name: &str, action: Action) -> Result<String> {
        self.authorize_name(raw_name, action, names::check_scope)
    }

    fn authorize_name(
        &self,
        raw_name: &str,
        action: Action,
        check: fn(&str) -> Result<(), names::InvalidName>,
    ) -> Result<String> {
        let name = names::qualify(self.context(), raw_name);
        check(&name).map_err(|error| {
            Code::InvalidSubject.with(format!("'{raw_name:.100}' is not a valid name: {error}"))
        })?;
        self.require(action, &name).map(|()| name)
    }

    /// Denies the request unless the caller may perform `action` on `scope`, which is a subject or a context.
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

    /// Waits until this broker's image has all changes that were acknowledged before the request, and returns the image.
    pub(crate) async fn caught_up_image(&self) -> Result<Registry> {
        self.host.catch_up().await?;
        Ok(self.host.registry())
    }

    /// Submits a command on `scope` to the controller. If it succeeds, writes `description` to the audit log.
    pub(crate) async fn submit_and_audit(
        &self,
        command: Command,
        scope: &str,
        description: &str,
    ) -> Result<()> {
        match self.host.submit(command).await? {
            Outcome::Done => {
                self.host
                    .audit(description, if scope.is_empty() { names::DEFAULT_CONTEXT_PREFIX } else { scope });
                Ok(())
            }
            other => Err(outcome_error(other, scope)),
        }
    }

    /// Denies the request unless the caller may read every schema that `references` lead to, directly or indirectly.
    pub(crate) fn require_readable_references(
        &self,
        registry: &Registry,
        references: &[Reference],
    ) -> Result<()> {
        let may_read = |subject: &str| self.may_read(subject);
        let Some(hidden) = find_unreadable_subject(registry, references, &may_read) else { return Ok(()) };
        // Discard the denial reason that the host returns: it names the hidden subject, which only the audit log may show.
        self.host.deny(Action::Read, Some(names::split(hidden).1));
        Err(Code::Denied.with("a schema's references, at any depth, need the right to read their subjects"))
    }

    /// Parses a stored schema for a response that may quote its references, such as the reasons for an incompatibility. The caller must be
    /// allowed to read them.
    pub(crate) fn parse_authorized(&self, registry: &Registry, content: &Content) -> Result<Arc<Schema>> {
        self.require_readable_references(registry, &content.references)?;
        self.parse_without_authorization(registry, content)
    }

    /// Parses a stored schema without authorizing its references. Use it only for a response that reveals nothing about the referenced
    /// schemas.
    pub(crate) fn parse_without_authorization(
        &self,
        registry: &Registry,
        content: &Content,
    ) -> Result<Arc<Schema>> {
        let parsed = self.host.schemas().get_or_parse(registry, content);
        parsed.map_err(|error| Code::Store.with(format!("a stored schema can't be parsed: {error}")))
    }

    /// Returns the subjects that the caller may read and that match the `subjectPrefix` parameter, or `default_prefix` if the parameter is
    /// absent. The flag is true if the subject has a version that is not soft-deleted. A prefix that starts with `:*:` matches in every
    /// context.
    pub(crate) fn list_subjects(&self, registry: &Registry, default_prefix: &str) -> Vec<(String, bool)> {
        let raw_prefix = self.query.subject_prefix.as_deref().unwrap_or(default_prefix);
        let prefixes = match raw_prefix.strip_prefix(":*:") {
            Some(rest) if self.prefix.is_none() => {
                registry.contexts().map(|context| format!("{context}{rest}")).collect()
            }
            rest => vec![names::qualify(self.context(), rest.unwrap_or(raw_prefix))],
        };
        let subjects = prefixes.iter().flat_map(|prefix| registry.subjects_in(prefix));
        subjects
            .filter(|(name, _)| self.may_read(name))
            .map(|(name, is_live)| (name.to_owned(), is_live))
            .collect()
    }
}

/// Converts an unsuccessful outcome of a command on `scope` into an API error.
pub(crate) fn outcome_error(outcome: Outcome, scope: &str) -> Error {
    match outcome {
        Outcome::Refused(refusal) => Error::refused(refusal, scope),
        other => Code::Store.with(format!("the controller responded with {other:?}")),
    }
}

/// Parses a version number from a path. Returns `None` for the latest version (`latest` or -1).
pub(crate) fn parse_version_number(text: &str) -> Result<Option<i32>> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        Ok(-1) => Ok(None),
        _ if text.eq_ignore_ascii_case("latest") => Ok(None),
        _ => Err(Code::InvalidVersion
            .with(format!("The specified version '{text:.50}' is not a valid version id: it is neither 'latest' nor from 1 to {}", i32::MAX))),
    }
}

/// Returns the version with `number`, which may be soft-deleted if `include_deleted` is true. Without a number, returns the latest version
/// that is not soft-deleted.
pub(crate) fn find_version<'a>(
    registry: &'a Registry,
    subject: &str,
    number: Option<i32>,
    include_deleted: bool,
) -> Result<&'a Version> {
    let found = match number {
        Some(number) => {
            registry.version(subject, number).filter(|version| include_deleted || !version.deleted)
        }
        None => registry.latest(subject),
    };
    found.ok_or_else(|| match registry.has_subject(subject, include_deleted) {
        true => Code::NoVersion.with(format!("Version {} not found.", number.unwrap_or(-1))),
        false => Error::no_subject(subject),
    })
}
