//! `klamm mirror start|status|verify|promote|stop`. The brokers do the mirroring; these commands send them requests and wait for the
//! results.

mod report;
mod settings;
mod status;

use std::time::Duration;

use clap::{Args, Subcommand};
use klamm_api::mirror::{
    DEFAULT_NAME, Error, FailureKind, InvalidName, MirrorClient, Verification, check_name,
};
use klamm_node::Env;
use serde_json::{Value, json};

use self::report::printable;
use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputFormat, print, print_json},
    progress::ProgressPoller,
    say::{plural, print_stderr},
    units,
};

/// The arguments of `klamm mirror`: the subcommand, and the mirror that it applies to.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm mirror start --from kafka:9092

-b names the Klamm to copy to. To move there: start the mirror, wait for a lag of 0, verify,
stop the source's clients, promote, and start the clients on Klamm.")]
pub(crate) struct MirrorArgs {
    #[command(subcommand)]
    command: MirrorCommand,
    /// The mirror, if there are several [default: default; for status: all]
    #[arg(long, global = true, value_parser = name, display_order = 50)]
    name: Option<String>,
    /// The output format
    #[arg(short, long, global = true, value_enum, default_value_t, display_order = 50)]
    output: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum MirrorCommand {
    /// Start to copy a cluster, or change a mirror's settings
    #[command(after_help = "\
Examples:
  klamm mirror start --from kafka:9092 --dry-run    what would be copied, and what would not
  klamm mirror start --from kafka:9092
  klamm mirror start --from kafka:9092 --topics 'orders*' --throttle 50MiB
  klamm mirror start --from kafka.example.com:9093 --from-tls-ca ca.pem --from-user alice --from-password-file password

The brokers must reach the source's addresses. Topics are read-only here until they are promoted.
Run it again, with all flags, to change settings, resume a stopped mirror, or retry failed topics.
The cluster stores the settings and their secrets, unencrypted, until `klamm mirror stop`.")]
    Start {
        #[command(flatten)]
        settings: Box<settings::SettingsArgs>,
        /// Only report what would be copied, and what would not
        #[arg(long)]
        dry_run: bool,
    },
    /// Show the lag, the time left, and what failed
    #[command(after_help = "\
Examples:
  klamm mirror status
  klamm mirror status --wait 10min               until the lag is 0
  klamm mirror status -o json

The lag counts offsets up to the source's end. Records of an open transaction, and those after it, are copied when it has ended.")]
    Status {
        /// Wait this long for a lag of 0; fail if it is not reached, or if a topic has failed or is not copied
        #[arg(long, value_name = "DURATION", value_parser = units::duration)]
        wait: Option<Duration>,
    },
    /// Compare the records and the metadata with the source's
    #[command(after_help = "\
Examples:
  klamm mirror verify
  klamm mirror verify --topics orders
  klamm mirror verify --accept group:billing     this group has moved already

It compares the topics, configurations, group offsets, ACLs, users, quotas and schemas, and reads all records on both sides.
The exit code is 1 if there is a difference that is not accepted. Records that are not copied yet are no difference.")]
    Verify {
        /// The topics to compare; * stands for any characters [default: all]
        #[arg(short, long, alias = "topic", value_name = "TOPIC,…", value_delimiter = ',', value_parser = settings::parse_topic_pattern)]
        topics: Vec<String>,
        /// Accept the difference with this name, such as group:billing or 'acl:*'; may be repeated
        #[arg(long, value_name = "NAME")]
        accept: Vec<String>,
    },
    /// Make the topics writable, once the source is quiet and all is copied
    #[command(after_help = "\
Examples:
  klamm mirror promote --wait 5min               all topics, as soon as nothing is in the way
  klamm mirror promote --topics orders --wait 1min
  klamm mirror promote --force                   the source is lost

Stop the topics' producers and consumers at the source first. Either all of the topics are promoted, or none.
Each difference that the mirror does not resolve by itself is an obstacle, until --accept names it.
It first compares the records that no `verify` has compared yet; --accept 'unverified:*' skips that.
A promoted topic does not follow the source again.")]
    Promote {
        /// The topics to promote; * stands for any characters [default: all, which ends the mirror]
        #[arg(short, long, alias = "topic", value_name = "TOPIC,…", value_delimiter = ',', value_parser = settings::parse_topic_pattern)]
        topics: Vec<String>,
        /// Accept the difference with this name, such as group:billing or 'acl:*'; may be repeated
        #[arg(long, value_name = "NAME", conflicts_with = "force")]
        accept: Vec<String>,
        /// Promote despite any obstacles, and list the offsets that are missing
        #[arg(long)]
        force: bool,
        /// Keep trying for this long
        #[arg(long, value_name = "DURATION", value_parser = units::duration, conflicts_with = "force")]
        wait: Option<Duration>,
    },
    /// Stop copying, and delete the source's stored secrets
    #[command(after_help = "\
Examples:
  klamm mirror stop

Topics that were not promoted stay read-only. If there are none, the mirror is removed.")]
    Stop,
}

fn name(text: &str) -> Result<String, InvalidName> {
    check_name(text).map(|()| text.to_owned())
}

/// Runs `klamm mirror`.
pub(super) async fn run(args: MirrorArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let (env, list) = (Env::os(), OutputArgs { output: args.output });
    let mirrors = MirrorClient::of(&remote.client().await?);
    let name = args.name.as_deref().unwrap_or(DEFAULT_NAME);
    match args.command {
        MirrorCommand::Start { settings, dry_run } => {
            let plan = mirrors.start(name, settings.read(&env).await?, dry_run).await?;
            print_json_or_text(&list, &json!(plan), &report::format_plan(name, &plan, dry_run))?;
            if !dry_run {
                print_next_step(&list, &format!("{} shows the lag", report::command_hint("status", name)));
            }
            Ok(())
        }
        MirrorCommand::Status { wait } => {
            status::run(&env, &mirrors, args.name.as_deref(), wait, &list).await
        }
        MirrorCommand::Verify { topics, accept } => {
            let verification = verify(&env, &mirrors, name, &topics, &accept).await?;
            print_json_or_text(&list, &json!(verification), &report::format_verification(&verification))?;
            match verification.differences.len() + verification.discrepancies.len() {
                0 => Ok(()),
                count => Err(CliError::failed(format!(
                    "the mirror differs from its source, or could not be compared with it: {}; resolve each, or name it with --accept",
                    plural(count, "difference")
                ))),
            }
        }
        MirrorCommand::Promote { topics, accept, force, wait } => {
            let mut progress = ProgressPoller::new(&env, wait.or(Some(Duration::ZERO)));
            let promotion = loop {
                let promotion = mirrors.promote(name, &topics, &accept, force).await?;
                let Some(obstacle) = promotion.obstacles.first() else { break promotion };
                if !progress.wait_for_next_poll(&format!("waiting: {obstacle}")).await {
                    break promotion;
                }
            };
            drop(progress);
            print_json_or_text(&list, &json!(promotion), &report::format_promotion(&promotion))?;
            if !promotion.obstacles.is_empty() {
                return Err(CliError::failed(report::format_promotion_obstacles(&promotion, wait.is_some())));
            }
            print_next_step(&list, &report::advice_after_promotion(name, topics.is_empty()));
            Ok(())
        }
        MirrorCommand::Stop => {
            let topics = mirrors.stop(name).await?;
            print_json_or_text(
                &list,
                &json!({ "read_only_topics": topics }),
                &report::format_stop_result(name, &topics),
            )?;
            if !topics.is_empty() {
                print_next_step(&list, &report::advice_after_stop(name));
            }
            Ok(())
        }
    }
}

/// Starts a comparison of the mirror with its source, and polls until it finishes. Restarts it if the controller changes.
async fn verify(
    env: &Env,
    mirrors: &MirrorClient,
    name: &str,
    topics: &[String],
    accept: &[String],
) -> Result<Verification, CliError> {
    let mut progress = ProgressPoller::new(env, None);
    let mut last = mirrors.verify(name, topics, accept).await?;
    while last.is_running {
        progress.wait_for_next_poll(&report::format_verification_progress(&last)).await;
        last = match mirrors.verification(name).await {
            Ok(next) if next.started_at_ms == last.started_at_ms => next,
            Ok(_) => {
                return Err(CliError::failed("another verification of this mirror has replaced this one"));
            }
            Err(Error::Refused(failure)) if failure.kind == FailureKind::NotFound => {
                mirrors.verify(name, topics, accept).await?
            }
            Err(error) => return Err(error.into()),
        };
    }
    Ok(last)
}

fn print_json_or_text(list: &OutputArgs, value: &Value, text: &str) -> Result<(), CliError> {
    match list.output {
        OutputFormat::Table => print(text),
        OutputFormat::Json => print_json(value),
    }
}

/// Prints the suggested next step on standard error, unless the output format is JSON.
fn print_next_step(list: &OutputArgs, advice: &str) {
    if list.output == OutputFormat::Table {
        print_stderr(format_args!("next: {advice}"));
    }
}

impl From<Error> for CliError {
    fn from(error: Error) -> Self {
        Self::failed(printable(&error.to_string()))
    }
}
