//! Polls the brokers for their lag and their failed topics, and divides the throttle among the brokers that have records to copy.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use klamm_api::mirror::{Failure, MirrorState, MirrorStatus, Plan, TopicState, TopicStatus};
use klamm_cluster::{Cluster, Mirror, MirrorChange, MirrorPhase, MirroredTopic};
use tokio::time::sleep;

use super::MirrorController;
use crate::{
    peer::{BrokerReport, PeerCall, TopicReport},
    source,
    stored::StoredMirror,
    sync::{coverage::missing_topics, summarize_names},
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for a broker's response to a poll.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The time window over which rates are averaged.
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// The advice that is appended to the error of a failed topic.
const FAILED_TOPIC_ADVICE: &str =
    "delete the topic here to copy it again, or accept the difference in the promotion to keep what it has";

/// The controller's in-memory status of a mirror: the result of the last sync round, and the copy rate.
#[derive(Default)]
pub(super) struct ObservedStatus {
    pub(super) synced_at_ms: Option<i64>,
    pub(super) schema_progress: Option<String>,
    pub(super) error: Option<String>,
    pub(super) warnings: Vec<String>,
    /// The source's topics that the mirror's patterns selected in the last round.
    pub(super) selected_topics: Vec<String>,
    meter: RateMeter,
}

impl ObservedStatus {
    pub(super) fn from_plan(plan: &Plan) -> Self {
        Self { warnings: plan.warnings.clone(), ..Self::default() }
    }
}

/// Measures the copy rate and the change in lag over the last [`RATE_WINDOW`].
#[derive(Default)]
struct RateMeter {
    /// The count of copied bytes that each broker last reported.
    counts: BTreeMap<i32, u64>,
    bytes: u64,
    /// Samples of the time, the total bytes copied by then, and the lag.
    samples: VecDeque<(Duration, u64, Option<u64>)>,
}

impl RateMeter {
    fn add(&mut self, now: Duration, counts: impl Iterator<Item = (i32, u64)>, lag: Option<u64>) {
        for (broker, count) in counts {
            // A restarted broker counts from zero again, so the difference saturates.
            self.bytes += self.counts.insert(broker, count).map_or(0, |before| count.saturating_sub(before));
        }
        self.samples.retain(|(at, ..)| *at + RATE_WINDOW >= now);
        self.samples.push_back((now, self.bytes, lag));
    }

    fn bytes_per_second(&self) -> u64 {
        match self.samples.front().zip(self.samples.back()) {
            Some((first, last)) if last.0 > first.0 => {
                ((last.1 - first.1) as f64 / (last.0 - first.0).as_secs_f64()) as u64
            }
            _ => 0,
        }
    }

    fn seconds_to_catch_up(&self, lag: u64) -> Option<u64> {
        if lag == 0 {
            return Some(0);
        }
        let mut known = self.samples.iter().filter_map(|(at, _, lag)| Some((*at, (*lag)?)));
        let (first, last) = (known.next()?, known.next_back()?);
        let shrunk = first.1.checked_sub(last.1).filter(|shrunk| *shrunk > 0)?;
        Some((lag as f64 * (last.0 - first.0).as_secs_f64() / shrunk as f64).ceil() as u64)
    }
}

type ReportsByBroker = BTreeMap<i32, BrokerReport>;

fn reports_of<'a>(
    reports: &'a ReportsByBroker,
    name: &'a str,
    topic: &'a MirroredTopic,
) -> impl Iterator<Item = (i32, &'a TopicReport)> {
    let found = reports.iter().filter_map(move |(broker, report)| Some((*broker, report.topics.get(name)?)));
    found.filter(|(_, report)| report.id == topic.id.0)
}

fn stall_message(reports: &ReportsByBroker, name: &str, topic: &MirroredTopic) -> Option<String> {
    let reason = reports_of(reports, name, topic)
        .find_map(|(_, report)| report.failure.as_ref().or(report.error.as_ref()))?;
    Some(format!("topic {name} is not being copied: {reason}"))
}

fn topics(image: &Cluster, mirror: &Mirror, reports: &ReportsByBroker) -> Vec<TopicStatus> {
    let status = |(name, topic): (&String, &MirroredTopic)| {
        let partitions = image.topic(topic.id)?.partitions.len();
        let mut status = TopicStatus {
            name: name.clone(),
            state: TopicState::Mirroring,
            partitions: partitions as u32,
            lag: None,
            brokers: Vec::new(),
            error: None,
        };
        match &topic.phase {
            MirrorPhase::Mirroring => {
                let all = || reports_of(reports, name, topic).map(|(_, report)| report);
                let is_known = all().map(|report| report.partitions).sum::<usize>() >= partitions;
                // After a failure, the source's end offset may belong to a different log, so the lag is unknown.
                let has_failed = all().any(|report| report.failure.is_some());
                status.lag = (is_known && !has_failed).then(|| all().map(|report| report.lag).sum());
                status.brokers = reports_of(reports, name, topic).map(|(broker, _)| broker).collect();
                status.error = all().find_map(|report| report.failure.clone().or(report.error.clone()));
            }
            MirrorPhase::Failed(reason) => {
                (status.state, status.error) =
                    (TopicState::Failed, Some(format!("{reason}; {FAILED_TOPIC_ADVICE}")))
            }
            MirrorPhase::Promoting => status.state = TopicState::Promoting,
            MirrorPhase::Promoted => status.state = TopicState::Promoted,
        }
        Some(status)
    };
    mirror.topics.iter().filter_map(status).collect()
}

fn total_lag(topics: &[TopicStatus]) -> Option<u64> {
    topics.iter().filter(|topic| topic.state == TopicState::Mirroring).map(|topic| topic.lag).sum()
}

impl MirrorController {
    async fn poll_brokers(&self, share: Option<u64>) -> ReportsByBroker {
        self.peers.call_all(&PeerCall::Poll { mirror: self.name.clone(), share }, POLL_TIMEOUT).await
    }

    pub(super) async fn run_status_polling(&self) {
        let mut active_brokers = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let image = self.host.image();
            let Ok((mirror, stored @ StoredMirror { state: MirrorState::Running, .. })) =
                StoredMirror::find(&image, &self.name)
            else {
                self.observed.lock().meter = RateMeter::default();
                continue;
            };
            let reports = self
                .poll_brokers(
                    stored
                        .settings
                        .throttle
                        .zip(active_brokers)
                        .map(|(rate, active_brokers)| rate / active_brokers),
                )
                .await;
            let lagging =
                reports.values().filter(|report| report.topics.values().any(|topic| topic.lag > 0)).count();
            active_brokers = Some(if lagging > 0 { lagging } else { reports.len().max(1) } as u64);
            let (counts, lag) = (
                reports.iter().map(|(id, report)| (*id, report.copied_bytes)),
                total_lag(&topics(&image, mirror, &reports)),
            );
            self.observed.lock().meter.add(self.env.clock.monotonic(), counts, lag);
            self.mark_failed_topics(mirror, &reports).await;
        }
    }

    /// Marks each topic as failed for which a broker reports a failed partition. The cluster rejects this change if the topic's promotion
    /// has started.
    async fn mark_failed_topics(&self, mirror: &Mirror, reports: &ReportsByBroker) {
        for (name, topic) in mirror.topics.iter().filter(|(_, topic)| topic.phase == MirrorPhase::Mirroring) {
            let Some(reason) =
                reports_of(reports, name, topic).find_map(|(_, report)| report.failure.clone())
            else {
                continue;
            };
            let failed = MirroredTopic { phase: MirrorPhase::Failed(reason.clone()), ..topic.clone() };
            if self.host.change(&self.name, vec![MirrorChange::Topic(name.clone(), failed)]).await.is_ok() {
                tracing::error!(
                    mirror = self.name,
                    topic = name,
                    why = reason,
                    "a mirrored topic has failed"
                );
            }
        }
    }

    /// Returns a message for each topic with a partition that is stalled.
    pub(super) async fn stalled_topics(&self, topics: &[(String, MirroredTopic)]) -> Vec<String> {
        let reports = self.poll_brokers(None).await;
        topics.iter().filter_map(|(name, topic)| stall_message(&reports, name, topic)).collect()
    }

    /// Returns a message for each topic with a partition that is stalled, or has not been checked against the source's log yet.
    pub(super) async fn stalled_or_unchecked_topics(
        &self,
        topics: &[(String, MirroredTopic)],
    ) -> Vec<String> {
        let (reports, image) = (self.poll_brokers(None).await, self.host.image());
        let problem = |(name, topic): &(String, MirroredTopic)| {
            if let Some(message) = stall_message(&reports, name, topic) {
                return Some(message);
            }
            let is_confirmed =
                reports_of(&reports, name, topic).map(|(_, report)| report.confirmed).sum::<usize>()
                    >= image.topic(topic.id)?.partitions.len();
            (!is_confirmed).then(|| format!("the lag of topic {name} is not known yet"))
        };
        topics.iter().filter_map(problem).collect()
    }

    pub(crate) async fn status(&self) -> Result<MirrorStatus, Failure> {
        // Read the sync time before the topics, so that the topics include all that the round at that time created.
        let synced_at_ms = self.observed.lock().synced_at_ms;
        let is_running = StoredMirror::find(&self.host.image(), &self.name)?.1.state == MirrorState::Running;
        let reports = if is_running { self.poll_brokers(None).await } else { ReportsByBroker::new() };
        let image = self.host.image();
        let (mirror, StoredMirror { state, cluster_id, security_protocol, settings, .. }) =
            StoredMirror::find(&image, &self.name)?;
        let topics = topics(&image, mirror, &reports);
        let is_promoting = topics.iter().any(|topic| topic.state == TopicState::Promoting);
        let (lag, observed) = (
            total_lag(&topics).filter(|_| !is_running || !topics.is_empty() || synced_at_ms.is_some()),
            self.observed.lock(),
        );
        let lost = reports.values().flat_map(|report| &report.topics).filter(|(_, topic)| topic.has_lost);
        let lost = Vec::from_iter(lost.map(|(name, _)| name).collect::<BTreeSet<_>>());
        let mut warnings = observed.warnings.clone();
        let throttle_time_ms = reports.values().filter_map(|report| report.source_throttle_time_ms).max();
        warnings.extend(throttle_time_ms.map(source::throttle_warning));
        if !lost.is_empty() {
            warnings.push(format!(
                "the source has deleted records before they were copied, of topics {}",
                summarize_names(&lost)
            ));
        }
        Ok(MirrorStatus {
            name: self.name.clone(),
            state,
            source: settings.source.bootstrap,
            source_cluster_id: cluster_id,
            security_protocol,
            include_topics: settings.topics,
            exclude_topics: settings.exclude_topics,
            skip: settings.skip,
            throttle: settings.throttle,
            lag,
            bytes_per_second: observed.meter.bytes_per_second(),
            seconds_left: lag.and_then(|lag| observed.meter.seconds_to_catch_up(lag)),
            synced_at_ms,
            schema_progress: observed.schema_progress.clone().filter(|_| is_running),
            error: observed.error.clone().filter(|_| is_running || is_promoting),
            warnings,
            topics,
            missing_topics: match is_running {
                true => missing_topics(&image, &self.name, &observed.selected_topics),
                false => Vec::new(),
            },
        })
    }
}

#[cfg(test)]
#[test]
fn estimates_time_left_from_the_rate_at_which_lag_shrinks() {
    let mut meter = RateMeter::default();
    for (second, count, lag) in
        [(0, 500, None), (1, 1500, Some(900)), (2, 0, Some(800)), (4, 3000, Some(600))]
    {
        meter.add(Duration::from_secs(second), [(1, count)].into_iter(), lag);
    }
    assert_eq!((meter.bytes_per_second(), meter.seconds_to_catch_up(600)), (1000, Some(6)));
    meter.add(Duration::from_secs(5), [].into_iter(), Some(950));
    assert_eq!((meter.seconds_to_catch_up(950), meter.seconds_to_catch_up(0)), (None, Some(0)));
}
