//! `klamm cluster check`.

use std::time::Duration;

use clap::Args;
use klamm_backup::{CheckPage, check_page};
use klamm_client::Client;
use serde_json::json;

use crate::cli::{
    Stop,
    listing::{ListArgs, Listing, Shape, print, print_json},
    say::{plural, say},
};

/// The time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The arguments of `klamm cluster check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// Check only this topic
    #[arg(long)]
    topic: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(super) async fn run(client: &Client, args: &CheckArgs) -> Result<(), Stop> {
    let (mut all, clock) = (CheckPage::default(), &client.env().clock);
    let checked = |all: &CheckPage| {
        format!("checked {} and {} MiB", plural(all.partitions as usize, "partition"), all.bytes >> 20)
    };
    let mut reported_at = clock.monotonic();
    loop {
        let page =
            check_page(client, args.topic.as_deref(), all.next.as_deref()).await.map_err(Stop::failed)?;
        (all.partitions, all.bytes, all.next) =
            (all.partitions + page.partitions, all.bytes + page.bytes, page.next);
        all.findings.extend(page.findings);
        if all.next.is_none() {
            break;
        }
        if clock.monotonic() >= reported_at + PROGRESS_INTERVAL {
            reported_at = clock.monotonic();
            say(format!("{} so far, with {}", checked(&all), plural(all.findings.len(), "finding")));
        }
    }
    if args.list.output == Shape::Json {
        print_json(&json!({ "partitions": all.partitions, "bytes": all.bytes, "findings": all.findings }))?;
    } else if all.findings.is_empty() {
        print(&format!("{}; all records are intact\n", checked(&all)))?;
    } else {
        let mut listing = Listing::new(&["topic", "partition", "first", "last", "kind", "cause"]);
        for one in &all.findings {
            listing.push(vec![
                json!(one.topic),
                json!(one.partition),
                json!(one.first_offset),
                json!(one.last_offset),
                json!(one.kind),
                json!(one.message),
            ]);
        }
        listing.print(&args.list)?;
    }
    match all.findings.len() {
        0 => Ok(()),
        count => Err(Stop::failed(format!("{}, with {}", checked(&all), plural(count, "finding")))),
    }
}
