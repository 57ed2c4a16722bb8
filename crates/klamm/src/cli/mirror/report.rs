//! Formats the text output of the mirror commands. No I/O.
//!
//! Contract: the source cluster controls names and messages, so their control characters never reach a terminal.

use klamm_api::mirror::{DEFAULT_NAME, Difference, Discrepancy, Plan, Promotion, Verification};
use serde_json::json;

use crate::cli::{
    listing::OutputTable,
    say::{format_size, plural},
};

/// Replaces the control characters in text from a cluster, so that it is safe to print on a terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// Formats each text as a line that starts with `label`.
pub(super) fn labeled_lines<'a>(label: &str, texts: impl IntoIterator<Item = &'a String>) -> String {
    texts.into_iter().map(|text| format!("{label}{}\n", printable(text))).collect()
}

/// Formats a `klamm mirror` command for this mirror, as a hint that the user can copy.
pub(super) fn command_hint(words: &str, name: &str) -> String {
    match name {
        DEFAULT_NAME => format!("`klamm mirror {words}`"),
        _ => format!("`klamm mirror {words} --name {}`", printable(name)),
    }
}

/// Formats a `u64` count with its noun: `1 offset`, `2 offsets`.
pub(super) fn count(count: u64, noun: &str) -> String {
    plural(usize::try_from(count).unwrap_or(usize::MAX), noun)
}

/// Formats the table, or returns an empty string if it has no rows.
pub(super) fn table(listing: &OutputTable) -> String {
    if listing.is_empty() { String::new() } else { listing.table() }
}

pub(super) fn format_plan(name: &str, plan: &Plan, is_dry_run: bool) -> String {
    let mut listing = OutputTable::new(&["topic", "partitions", "offsets"]);
    for topic in &plan.topics {
        listing.push(vec![json!(topic.name), json!(topic.partitions), json!(topic.offsets)]);
    }
    let (verb, end) = if is_dry_run { ("would copy", "; nothing was changed") } else { ("copies", "") };
    format!(
        "{}{}mirror {name} {verb} {}, {}, {}, {} and {} from cluster {}{end}\n",
        table(&listing),
        labeled_lines("warning: ", &plan.warnings),
        plural(plan.topics.len(), "topic"),
        count(plan.groups, "group"),
        count(plan.acls, "ACL"),
        count(plan.quotas, "quota"),
        count(plan.schemas, "schema"),
        printable(&plan.source_cluster_id),
    )
}

pub(super) fn format_verification_progress(so_far: &Verification) -> String {
    let Verification { compared_partitions, partitions, bytes, .. } = so_far;
    format!(
        "progress: compared {compared_partitions} of {}, {}",
        count(*partitions, "partition"),
        format_size(*bytes)
    )
}

fn format_accepted(accepted: &[Discrepancy]) -> String {
    let lines: Vec<String> = accepted.iter().map(|one| format!("{}: {}", one.name, one.reason)).collect();
    labeled_lines("accepted ", &lines)
}

pub(super) fn format_verification(found: &Verification) -> String {
    let mut listing = OutputTable::new(&["name", "difference"]);
    for Discrepancy { name, reason } in &found.discrepancies {
        listing.push(vec![json!(name), json!(reason)]);
    }
    for Difference { topic, partition, reason } in &found.differences {
        listing
            .push(vec![json!(format!("records:{topic}")), json!(format!("partition {partition}: {reason}"))]);
    }
    let result = match found.differences.len() + found.discrepancies.len() {
        0 if !found.accepted.is_empty() => "no other difference".to_owned(),
        0 if found.partitions == 0 => "the mirror has no topic".to_owned(),
        0 => "no difference".to_owned(),
        differences => plural(differences, "difference"),
    };
    let lag = match found.lag {
        0 => String::new(),
        lag => format!("; not compared: a lag of {}", count(lag, "offset")),
    };
    format!(
        "{}{}{}compared {} ({}) in {}: {result}{lag}\n",
        table(&listing),
        format_accepted(&found.accepted),
        labeled_lines("warning: ", &found.warnings),
        count(found.records, "record"),
        format_size(found.bytes),
        count(found.compared_partitions, "partition"),
    )
}

/// Formats the result of a promotion. The obstacles are omitted, because they become the command's error.
pub(super) fn format_promotion(promotion: &Promotion) -> String {
    let mut listing = OutputTable::new(&["topic", "partition", "missing offsets"]);
    for gap in &promotion.missing {
        let offsets = match gap.source_end {
            Some(end) if end > gap.from => format!("{} to {}", gap.from, end - 1),
            _ => format!("any from {} on; the source's end is not known", gap.from),
        };
        listing.push(vec![json!(gap.topic), json!(gap.partition), json!(offsets)]);
    }
    let result = match (&promotion.promoted[..], &promotion.obstacles[..]) {
        ([], []) => "no topic was left to promote\n".to_owned(),
        (topics, _) => labeled_lines("promoted topic ", topics),
    };
    format!(
        "{result}{}{}{}",
        table(&listing),
        format_accepted(&promotion.accepted),
        labeled_lines("warning: ", &promotion.warnings)
    )
}

pub(super) fn format_promotion_obstacles(promotion: &Promotion, has_waited: bool) -> String {
    let (when, wait) = if has_waited { (" in time", "") } else { ("", "--wait DURATION keeps trying; ") };
    let obstacles = labeled_lines("  ", &promotion.obstacles);
    let accept = if promotion.discrepancies.is_empty() { "" } else { "--accept NAME accepts a difference; " };
    format!(
        "nothing was promoted{when}:\n{obstacles}{wait}{accept}--force promotes all the same, and loses what is not copied"
    )
}

pub(super) fn advice_after_promotion(name: &str, is_complete: bool) -> String {
    match is_complete {
        true => format!(
            "start the clients on this cluster; {} removes the mirror and its secrets",
            command_hint("stop", name)
        ),
        false => "start the clients of these topics on this cluster".to_owned(),
    }
}

pub(super) fn format_stop_result(name: &str, read_only_topics: &[String]) -> String {
    match read_only_topics {
        [] => format!("stopped and removed mirror {name}\n"),
        topics => format!("stopped mirror {name}\n{}", labeled_lines("still read-only: topic ", topics)),
    }
}

pub(super) fn advice_after_stop(name: &str) -> String {
    format!(
        "{} resumes; {} makes the topics writable as they are; or delete them",
        command_hint("start --from …", name),
        command_hint("promote --force", name)
    )
}

#[cfg(test)]
mod tests {
    use klamm_api::mirror::Gap;

    use super::*;

    #[test]
    fn prints_inclusive_offset_ranges_and_replaces_control_characters() {
        let gap = |partition, source_end| Gap { topic: "a".to_owned(), partition, from: 5, source_end };
        let text = format_promotion(&Promotion {
            promoted: vec!["a".to_owned()],
            missing: vec![gap(0, Some(8)), gap(1, None)],
            warnings: vec!["group \x1b[2J".to_owned()],
            ..Promotion::default()
        });
        let expected = "\
promoted topic a
TOPIC  PARTITION  MISSING OFFSETS
a              0  5 to 7
a              1  any from 5 on; the source's end is not known
warning: group \u{fffd}[2J
";
        assert_eq!(text, expected);
    }
}
