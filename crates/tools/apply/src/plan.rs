//! The changes of all resources, and the order in which they are made.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use klamm_api::access::AccessClient;
use klamm_client::{Effect, ErrorCode};

use crate::{
    Action, ApplyError, Change, Cluster, Resources, RiskKind,
    access::{self, Observed, PrincipalWork, plan_principals},
    caps,
    draft::{Draft, Item},
    error::{Document, is_denial, require_none},
    ledger::{Entries, Entry, Key, Ledger},
    lockout,
    quotas::{self, QuotaWork, plan_quotas},
    schemas::{self, SchemaWork, plan_subjects},
    topics::{self, TopicWork, plan_topics},
    trust,
};

/// The time for which brokers may lag behind their controller's changes.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(10);
const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The settings of a plan.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The name under which the cluster remembers what the files have created and set.
    pub set: Option<String>,
    /// Whether resources that have left the set are deleted.
    pub prunes: bool,
    /// Whether files without resources may prune the whole set.
    pub allows_empty: bool,
}

/// The changes that bring a cluster to the state of some resources.
pub struct Plan {
    options: Options,
    ledger: Option<Ledger>,
    /// The set's entries after all changes.
    entries: Entries,
    notes: Vec<String>,
    principals: Vec<Item<PrincipalWork>>,
    quotas: Vec<Item<QuotaWork>>,
    topics: Vec<Item<TopicWork>>,
    subjects: Vec<Item<SchemaWork>>,
    /// The changes of only a resource's entry. A later prune depends on them.
    records: Vec<Item<()>>,
}

/// Adds the place of a resource to an error about it.
fn located(error: ApplyError, document: Option<&Document>) -> ApplyError {
    match document.filter(|_| !error.is_denial()) {
        Some(document) => ApplyError::Invalid(vec![document.problem("", error)]),
        None => error,
    }
}

impl Plan {
    /// Compares the resources with the cluster. It changes nothing.
    ///
    /// # Errors
    /// If the cluster can't be read, or a resource can't be applied to it.
    pub async fn new(
        cluster: &Cluster,
        resources: &Resources,
        options: &Options,
    ) -> Result<Self, ApplyError> {
        let client = &cluster.client;
        let ledger = match &options.set {
            None if options.prunes => return Err(ApplyError::PruneWithoutSet),
            _ if resources.count() == 0 && !(options.prunes && options.allows_empty) => {
                return Err(ApplyError::NoResources);
            }
            None => None,
            Some(set) => Some(Box::pin(Ledger::load(client, set)).await?),
        };
        let stored = ledger.as_ref().map(|ledger| ledger.entries.clone()).unwrap_or_default();
        let has_principals =
            !resources.principals.is_empty() || stored.keys().any(|key| matches!(key, Key::Principal(_)));
        let has_quotas =
            !resources.quotas.is_empty() || stored.keys().any(|key| matches!(key, Key::Quota(_)));
        let (notes, prunes) = (resources.notes.clone(), options.prunes);
        let claims = match ledger.as_ref().filter(|_| prunes) {
            Some(ledger) => Box::pin(ledger.claims_of_others(client)).await?,
            None => BTreeMap::new(),
        };
        let mut draft =
            Draft { stored, entries: Entries::new(), prunes, claims, notes, problems: Vec::new() };
        let topics = Box::pin(plan_topics(client, &resources.topics, &mut draft)).await?;
        let subjects = Box::pin(plan_subjects(&cluster.registry, &resources.subjects, &mut draft)).await?;
        let rates = if has_principals || has_quotas { cluster.quotas().await? } else { BTreeMap::new() };
        let (quotas, mut principals) = (plan_quotas(&resources.quotas, &rates, &mut draft), Vec::new());
        if has_principals {
            let rules = Box::pin(cluster.access_rules()).await?;
            let users =
                client.users().await.ok().map(|users| users.into_iter().map(|user| user.name).collect());
            principals = plan_principals(
                &resources.principals,
                &Observed { rules: &rules, quotas: &rates, users },
                &mut draft,
            );
            draft.problems.extend(Box::pin(access::useless_denials(client, &principals)).await);
            Box::pin(lockout::mark(client, &rules, &mut principals)).await?;
        }
        draft.problems.extend(caps::check(resources, &client.known(), &topics));
        let Draft { stored, entries, notes, problems, .. } = draft;
        require_none(problems)?;
        let mut plan = Self {
            records: Vec::new(),
            options: options.clone(),
            ledger,
            entries,
            notes,
            principals,
            quotas,
            topics,
            subjects,
        };
        plan.records = plan.changed_entries(&stored);
        let pruned = Vec::from_iter(plan.items().filter(|(key, _)| !plan.entries.contains_key(*key)));
        if let Some(ledger) = plan.ledger.as_ref().filter(|_| !pruned.is_empty()) {
            match Box::pin(cluster.access_rules()).await {
                // A caller that may not read the ACLs is no administrator.
                Err(ApplyError::Client(error))
                    if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {}
                rules => trust::check_writers(&rules?, &ledger.topic, pruned.into_iter())?,
            }
        }
        Ok(plan)
    }

    /// Lets the brokers check the changes, without making them. They only do so for a caller with the rights to make them. With
    /// `is_preview`, a lack of these rights gets a note.
    ///
    /// # Errors
    /// If they refuse a change.
    pub async fn validate(&mut self, cluster: &Cluster, is_preview: bool) -> Result<(), ApplyError> {
        let (client, caps_change) =
            (&cluster.client, self.principals.iter().any(|item| item.work.caps.is_some()));
        let mut was_denied = false;
        let mut counts = |error: &klamm_client::Error| match error.code() {
            _ if is_preview && is_denial(error) => {
                was_denied = true;
                false
            }
            // The brokers know only the present caps.
            code => !(caps_change && code == Some(ErrorCode::POLICY_VIOLATION)),
        };
        let mut problems = Box::pin(topics::validate(client, &mut self.topics, &mut counts)).await?;
        let mut note =
            |outcome: Result<(), klamm_client::Error>, document: &Option<Document>| match (outcome, document)
            {
                (Err(error), _) if !counts(&error) => Ok(()),
                (Err(error), Some(document)) if error.code().is_some() && !is_denial(&error) => {
                    problems.push(document.problem("quotas", error));
                    Ok(())
                }
                (outcome, _) => outcome,
            };
        for item in &self.principals {
            note(item.work.alter_quotas(client, Effect::Validate).await, &item.document)?;
        }
        for Item { work, document, .. } in &self.quotas {
            note(client.alter_quotas(&work.owner, &work.changes, Effect::Validate).await, document)?;
        }
        self.notes.extend(was_denied.then(|| {
            "the brokers have not checked all changes, because this user may not make them".to_owned()
        }));
        require_none(problems)
    }

    fn items(&self) -> impl Iterator<Item = (&Key, &Change)> {
        fn parts<W>(items: &[Item<W>]) -> impl Iterator<Item = (&Key, &Change)> {
            items.iter().map(|item| (&item.key, &item.change))
        }
        parts(&self.principals)
            .chain(parts(&self.quotas))
            .chain(parts(&self.topics))
            .chain(parts(&self.subjects))
            .chain(parts(&self.records))
    }

    /// Returns a change for each resource that matches its file, but is new to the set or has another entry in it.
    fn changed_entries(&self, stored: &Entries) -> Vec<Item<()>> {
        let changed = BTreeSet::from_iter(self.items().map(|(key, _)| key));
        let item = |(key, entry): (&Key, &Entry)| {
            let detail = match stored.get(key) {
                None => "add it to the set",
                Some(old) if entry.retains && !old.retains => "set deletionPolicy=Retain",
                Some(old) if old.retains && !entry.retains => "set deletionPolicy=Delete",
                Some(_) => return None,
            };
            let resource = match key {
                Key::Topic(name) => format!("topic {name}"),
                Key::Subject(name) => format!("subject {name}"),
                Key::Principal(name) => access::label(name),
                Key::Quota(names) => quotas::label(names),
            };
            Some(Item {
                key: key.clone(),
                change: Change::new(Action::Update, resource, vec![detail.to_owned()]),
                work: (),
                document: None,
            })
        };
        self.entries
            .iter()
            .filter(|(key, _)| self.ledger.is_some() && !changed.contains(key))
            .filter_map(item)
            .collect()
    }

    /// Returns the changes.
    pub fn changes(&self) -> impl Iterator<Item = &Change> {
        self.items().map(|(_, change)| change)
    }

    /// Returns the remarks about what the plan leaves alone.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Makes the changes, whatever their risks, and waits until the brokers show them. `resources` are those of the plan.
    ///
    /// # Errors
    /// If a change fails. [`Change::applied`] then tells which were made.
    pub async fn apply(&mut self, cluster: &Cluster, resources: &Resources) -> Result<(), ApplyError> {
        if let Some(ledger) = &mut self.ledger {
            Box::pin(ledger.create(&cluster.client)).await?;
        }
        let executed = Box::pin(self.execute(cluster)).await;
        let saved = Box::pin(self.save_ledger(cluster)).await;
        executed.and(saved)?;
        if self.changes().next().is_none() || self.locks_out() {
            return Ok(());
        }
        let clock = &cluster.client.env().clock;
        let deadline = clock.monotonic() + SETTLE_TIME_MAX;
        loop {
            let mut rest = Box::pin(Self::new(cluster, resources, &self.options)).await?;
            let Some(change) = rest.changes().next().cloned() else {
                // This adds the ids of the new topics and subjects.
                return Box::pin(rest.save_ledger(cluster)).await;
            };
            if clock.monotonic() > deadline {
                return Err(ApplyError::Unsettled {
                    resource: change.resource,
                    details: change.details.join(", "),
                });
            }
            tokio::time::sleep(SETTLE_POLL_INTERVAL).await;
        }
    }

    fn locks_out(&self) -> bool {
        self.changes().flat_map(|change| &change.risks).any(|risk| risk.kind == RiskKind::Lockout)
    }

    async fn execute(&mut self, cluster: &Cluster) -> Result<(), ApplyError> {
        // A team's new caps may have to admit its new topics. But a caller that locks itself out has to do so last.
        let (client, locks_out) = (&cluster.client, self.locks_out());
        self.records.iter_mut().for_each(|item| item.change.applied = true);
        if !locks_out {
            self.change_principals(cluster).await?;
        }
        for Item { change, work, document, .. } in &mut self.quotas {
            let changed = client.alter_quotas(&work.owner, &work.changes, Effect::Apply).await;
            changed.map_err(|error| located(error.into(), document.as_ref()))?;
            change.applied = true;
        }
        require_none(topics::create_and_alter(client, &mut self.topics).await?)?;
        schemas::update(&cluster.registry, &mut self.subjects).await?;
        // The registry may refuse, and its deletions can be undone.
        schemas::delete(&cluster.registry, &mut self.subjects).await?;
        topics::delete(client, &mut self.topics).await?;
        if locks_out {
            self.save_ledger(cluster).await?;
            self.change_principals(cluster).await?;
        }
        Ok(())
    }

    async fn change_principals(&mut self, cluster: &Cluster) -> Result<(), ApplyError> {
        let access = AccessClient::of(&cluster.client);
        for Item { change, work, document, .. } in &mut self.principals {
            let executed = Box::pin(work.execute(&cluster.client, &access, change.action)).await;
            executed.map_err(|error| located(error, document.as_ref()))?;
            change.applied = true;
        }
        Ok(())
    }

    /// Stores the entries of the resources whose changes were made.
    async fn save_ledger(&mut self, cluster: &Cluster) -> Result<(), ApplyError> {
        let Some(stored) = self.ledger.as_ref().map(|ledger| &ledger.entries) else { return Ok(()) };
        let mut entries = self.entries.clone();
        for (key, change) in self.items().filter(|(_, change)| !change.applied) {
            match stored.get(key).filter(|_| change.action != Action::Create) {
                Some(entry) => entries.insert(key.clone(), entry.clone()),
                None => entries.remove(key),
            };
        }
        self.ledger.as_mut().expect("it was checked above").save(&cluster.client, entries).await
    }
}
