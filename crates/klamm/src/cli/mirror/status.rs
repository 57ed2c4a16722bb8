//! `klamm mirror status`: shows each mirror's progress, its errors and the next step.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use klamm_api::mirror::{MirrorClient, MirrorState, MirrorStatus, TopicState};
use klamm_node::Env;
use serde_json::json;

use super::report::{advice_after_stop, command_hint, count, labeled_lines, printable, table};
use crate::cli::{
    CliError,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    progress::ProgressPoller,
    say::{format_size, plural, print_stderr},
};

/// The reason why a mirror has not caught up.
enum LagReason {
    /// The mirror may still catch up by itself.
    Transient(String),
    /// An operator has to intervene.
    Stuck(String),
}

/// Shows the named mirror, or all mirrors. With `wait`, it first polls until they have caught up.
pub(super) async fn run(
    env: &Env,
    mirrors: &MirrorClient,
    name: Option<&str>,
    wait: Option<Duration>,
    list: &OutputArgs,
) -> Result<(), CliError> {
    let mut progress = ProgressPoller::new(env, wait);
    let (all, failure) = loop {
        let all = match name {
            Some(name) => vec![mirrors.status(name).await?],
            None => mirrors.list().await?,
        };
        let failure = match all
            .iter()
            .filter_map(lag_reason)
            .min_by_key(|reason| matches!(reason, LagReason::Transient(_)))
        {
            _ if wait.is_none() => None,
            None => all.is_empty().then(|| "there is no mirror to wait for".to_owned()),
            Some(LagReason::Stuck(reason)) => Some(reason),
            Some(LagReason::Transient(reason))
                if progress.wait_for_next_poll(&format!("waiting: {reason}")).await =>
            {
                continue;
            }
            Some(LagReason::Transient(reason)) => Some(format!("the time is up: {reason}")),
        };
        break (all, failure);
    };
    drop(progress);
    match list.output {
        OutputFormat::Json => print_json(&json!(all))?,
        OutputFormat::Table if all.is_empty() => {
            print("there is no mirror; `klamm mirror start --from HOST:PORT` starts one\n")?;
        }
        OutputFormat::Table => {
            for (index, mirror) in all.iter().enumerate() {
                let gap = if index == 0 { "" } else { "\n" };
                print(&format!("{gap}{}", format_status(mirror, env.clock.wall_ms())))?;
                print_stderr(format_args!("next: {}", next_step_advice(mirror)));
            }
        }
    }
    failure.map_or(Ok(()), |reason| Err(CliError::failed(printable(&reason))))
}

fn lag_reason(mirror: &MirrorStatus) -> Option<LagReason> {
    let name = &mirror.name;
    if let Some(topic) = mirror.topics.iter().find(|topic| topic.state == TopicState::Failed) {
        let reason = topic.error.as_ref().map_or_else(String::new, |error| format!(": {error}"));
        return Some(LagReason::Stuck(format!("topic {} of mirror {name} has failed{reason}", topic.name)));
    }
    // The next sync round copies a missing topic once its cause is removed, so keep waiting.
    if let (Some(topic), None) = (mirror.missing_topics.first(), &mirror.error) {
        return Some(LagReason::Transient(format!("mirror {name} does not copy topic {topic}")));
    }
    // The lag of a stalled topic is only the last known value, which may be 0.
    let stalled = mirror.topics.iter().find_map(|topic| Some((&topic.name, topic.error.as_ref()?)));
    if let (Some((topic, error)), None) = (stalled, &mirror.error) {
        return Some(LagReason::Transient(format!("mirror {name} can't copy topic {topic}: {error}")));
    }
    if let (Some(progress), None) = (&mirror.schema_progress, &mirror.error) {
        return Some(LagReason::Transient(format!("mirror {name}: {progress}")));
    }
    Some(match (mirror.state, &mirror.error, mirror.synced_at_ms, mirror.lag) {
        (MirrorState::Promoted, ..) | (MirrorState::Running, None, Some(_), Some(0)) => return None,
        (MirrorState::Stopped, ..) => LagReason::Stuck(format!("mirror {name} is stopped")),
        // While the mirror can't sync, its lag is only the last known value.
        (_, Some(error), ..) => LagReason::Transient(format!("mirror {name} can't sync: {error}")),
        (_, _, None, Some(0)) => LagReason::Transient(format!("mirror {name} has not been synced yet")),
        _ => LagReason::Transient(format!("mirror {name}: {}", format_progress(mirror))),
    })
}

/// Formats the lag, the copy rate and the estimated time left.
fn format_progress(mirror: &MirrorStatus) -> String {
    let lag = mirror.lag.map_or_else(|| "not known".to_owned(), |lag| count(lag, "offset"));
    let throttle =
        mirror.throttle.map_or_else(String::new, |bytes| format!(" (throttle {}/s)", format_size(bytes)));
    let left = match (mirror.lag, mirror.seconds_left) {
        (None | Some(0), _) => String::new(),
        (_, Some(seconds)) if mirror.error.is_none() => {
            format!(", about {} left", format_duration(seconds.max(1)))
        }
        _ => ", time left not known".to_owned(),
    };
    format!("lag {lag}, copying {}/s{throttle}{left}", format_size(mirror.bytes_per_second))
}

fn format_duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..3600 => format!("{} min", seconds / 60),
        _ => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

/// Formats a mirror's status. Topics that need attention come first. The summary comes last, so that it stays visible below a long list.
fn format_status(mirror: &MirrorStatus, now_ms: i64) -> String {
    let mut topics: Vec<_> = mirror.topics.iter().collect();
    topics.sort_by_key(|topic| {
        let is_failed = topic.state == TopicState::Failed;
        Reverse((
            is_failed,
            topic.error.is_some(),
            topic.state != TopicState::Promoted,
            topic.lag.unwrap_or(u64::MAX),
        ))
    });
    let mut listing = OutputTable::new(&["topic", "state", "partitions", "lag", "brokers"]);
    let mut topics_by_error = BTreeMap::<_, Vec<_>>::new();
    for topic in topics {
        let brokers = if topic.brokers.is_empty() { json!(null) } else { json!(topic.brokers) };
        listing.push(vec![
            json!(topic.name),
            json!(topic.state),
            json!(topic.partitions),
            json!(topic.lag),
            brokers,
        ]);
        if let Some(error) = &topic.error {
            topics_by_error.entry((topic.state != TopicState::Failed, error)).or_default().push(&topic.name);
        }
    }
    // A source that is down gives all topics the same error.
    let errors = topics_by_error.into_iter().map(|((_, error), names)| match names.len() - 1 {
        0 => format!("topic {}: {error}", names[0]),
        others => format!("topic {} and {}: {error}", names[0], plural(others, "other")),
    });
    let missing =
        mirror.missing_topics.iter().map(|topic| format!("topic {topic} is selected, but not copied"));
    let errors: Vec<_> = missing.chain(errors).chain(mirror.error.clone()).collect();
    let source = printable(&format!("{} ({})", mirror.source.join(","), mirror.security_protocol));
    let state = match mirror.state {
        MirrorState::Running => {
            let age =
                mirror.synced_at_ms.map(|at| u64::try_from(now_ms.saturating_sub(at)).unwrap_or(0) / 1000);
            let synced = age.map_or_else(
                || "not synced yet".to_owned(),
                |age| format!("synced {} ago", format_duration(age)),
            );
            format!("running, {synced}\n{}", format_progress(mirror))
        }
        MirrorState::Stopped => "stopped".to_owned(),
        MirrorState::Promoted => "promoted".to_owned(),
    };
    format!(
        "{}{}{}mirror {} from {source} is {state}\n",
        table(&listing),
        labeled_lines("warning: ", &mirror.warnings),
        labeled_lines("error: ", &errors),
        printable(&mirror.name),
    )
}

fn next_step_advice(mirror: &MirrorStatus) -> String {
    let name = &mirror.name;
    let failed = mirror.topics.iter().filter(|topic| topic.state == TopicState::Failed).count();
    let has_error = mirror.error.is_some() || mirror.topics.iter().any(|topic| topic.error.is_some());
    match mirror.state {
        MirrorState::Stopped if mirror.topics.iter().any(|topic| topic.state != TopicState::Promoted) => {
            advice_after_stop(name)
        }
        MirrorState::Stopped | MirrorState::Promoted => {
            format!("{} removes the mirror and its secrets", command_hint("stop", name))
        }
        MirrorState::Running if failed > 0 => format!(
            "{} failed; delete a topic here to copy it again, or keep it as it is with {}",
            plural(failed, "topic"),
            command_hint("promote --accept topic:TOPIC", name)
        ),
        MirrorState::Running if has_error => format!(
            "the mirror keeps trying; if the source is lost, {} makes the topics writable",
            command_hint("promote --force", name)
        ),
        MirrorState::Running if !mirror.missing_topics.is_empty() => format!(
            "remove the cause that each warning names, or leave those topics out with {}",
            command_hint("start --from … --exclude-topics …", name)
        ),
        MirrorState::Running if mirror.topics.is_empty() => {
            format!("it has no topic yet; {} chooses others", command_hint("start --from … --topics …", name))
        }
        MirrorState::Running if lag_reason(mirror).is_some() => {
            format!("{} waits for a lag of 0", command_hint("status --wait 1h", name))
        }
        MirrorState::Running => {
            format!("to move, stop the source's clients and run {}", command_hint("promote", name))
        }
    }
}
