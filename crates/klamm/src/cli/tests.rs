//! Tests of command-line parsing and of the help texts.

use klamm_env::Env;

use std::path::PathBuf;

use klamm_node::{Config, config::KEYS};

use super::*;

fn serve(line: &str) -> ServeArgs {
    match parse(line.split_whitespace().map(OsString::from)) {
        Ok(Invocation { command: Command::Serve(serve), .. }) => serve,
        Ok(other) => panic!("{other:?}"),
        Err(error) => panic!("{error}"),
    }
}

fn exit_message(line: &str) -> String {
    parse(line.split_whitespace().map(OsString::from)).expect_err("it stops").to_string()
}

async fn load(line: &str, environment: &[(&str, &str)]) -> Result<Config, String> {
    let environment = environment.iter().map(|(name, value)| ((*name).into(), (*value).into()));
    serve(line).load(&*Env::os().disk, environment).await.map_err(|error| CliError::from(error).to_string())
}

#[test]
fn no_command_means_serve() {
    for line in ["klamm", "klamm serve", "klamm --listen a:1 --data d", "klamm serve --listen a:1 -c x=y"] {
        serve(line);
    }
}

#[tokio::test]
async fn flags_override_the_environment() {
    let line =
        "klamm --listen 0.0.0.0:1 --insecure --data d -c num.partitions=6 --set klamm.storage.class=memory";
    let config = load(line, &[("KLAMM_LISTEN", "a:2"), ("KLAMM_NODE_ID", "7")]).await.unwrap();
    assert_eq!((config.listen.as_str(), config.num_partitions, config.node_id), ("0.0.0.0:1", 6, Some(7)));
    assert_eq!(config.sources.of("listen").to_string(), "flag --listen");
    assert_eq!(config.data, PathBuf::from("d"));
}

#[tokio::test]
async fn rejects_invalid_command_lines() {
    let error = load("klamm --config /nowhere/klamm.toml", &[]).await.unwrap_err();
    assert!(error.starts_with("klamm: can't read the configuration file /nowhere/klamm.toml: "), "{error}");
    let error = load("klamm", &[("KLAMM_CONFIG", "/nowhere/k.toml")]).await.unwrap_err();
    assert!(error.contains("/nowhere/k.toml"), "{error}");
    let error = load("klamm --listen 9092", &[]).await.unwrap_err();
    assert!(error.starts_with("klamm: listen is \"9092\" (flag --listen); expected HOST:PORT"), "{error}");
    assert!(exit_message("klamm --lisen x").starts_with("klamm: unexpected argument '--lisen' found"));
    assert!(exit_message("klamm -c x").contains("expected KEY=VALUE"));
    assert!(exit_message("klamm --listen a:1 topic list").contains("go after the command"));
    assert!(
        exit_message("klamm -b a:1").contains("--listen HOST:PORT")
            && exit_message("klamm serve -b a:1").contains("--listen")
    );
    assert!(exit_message("klamm consume t -o x").contains("expected beginning, end, stored"));
    assert!(exit_message("klamm consume t -p 1 --group g").contains("cannot be used with"));
    assert!(exit_message("klamm consume t --share-group g --instance-id a").contains("cannot be used with"));
    assert!(exit_message("klamm consume t --group g --max-records 1").contains("cannot be used with"));
    assert!(
        exit_message("klamm group list --type queue")
            .contains("expected classic, consumer, share or streams")
    );
    assert!(exit_message("klamm topic").starts_with("klamm: a command is missing\n\nCreate, list,"));
    assert!(exit_message("klamm sreve").starts_with("klamm: unrecognized subcommand"));
}

#[test]
fn suggests_the_right_json_flag() {
    for (line, suggestion) in [
        ("klamm consume t -o json", "--json"),
        ("klamm consume t --output json", "--json"),
        ("klamm -b a:1 topic list --json", "--output json"),
        ("klamm config print --json", "--output json"),
    ] {
        let message = exit_message(line);
        assert!(message.contains(suggestion), "{line}: {message}");
    }
    let message = exit_message("klamm topic create t --json");
    assert!(!message.contains("--output"), "{message}");
}

#[test]
fn parses_valid_command_lines() {
    for line in [
        "klamm topic create t -p 3 -r 1 -c a=b -c c=d",
        "klamm -b a:1 topic list --all -o json",
        "klamm topic list -b a:1",
        "klamm topic alter t --delete-config x",
        "klamm produce t -K : -H a=b -H c -p 0 -z zstd -D ; -Z f1 f2",
        "klamm produce t -J -a 1",
        "klamm consume t -p 0 -o -5 -e -c 3 -f %s",
        "klamm consume t --group g --from-beginning --json",
        "klamm group reset g --topic t --to offset 5 --execute",
        "klamm group reset g --topic t --to latest",
        "klamm consume t -g g --group-protocol consumer --instance-id a --token-file f",
        "klamm consume t --share-group g --max-records 10 -e",
        "klamm produce t --encode -K : --subject s --schema-version 2 --message M f1",
        "klamm consume t --decode both --schema-context east --registry-url a:1",
        "klamm schema --registry-url a:1 register s f --type avro -r a=:.east:b:1",
        "klamm schema show --id 7 --registry-url a:1",
        "klamm schema config s --compatibility full_transitive",
        "klamm schema mode --set import --force",
        "klamm schema import a:1 --dry-run -o json",
        "klamm group list --type share",
        "klamm group config set g a=b c=d",
        "klamm config print --config f -c a=b -o json",
        "klamm dev --listen a:0 -c num.partitions=3",
    ] {
        if let Err(error) = parse(line.split_whitespace().map(OsString::from)) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn accepts_the_spellings_of_kafkas_tools() {
    let parsed = |line: &str| match parse(line.split_whitespace().map(OsString::from)) {
        Ok(invocation) => format!("{invocation:?}"),
        Err(error) => panic!("{line}: {error}"),
    };
    for (typed, meant) in [
        ("consume --bootstrap-server a:1 --topic t --max-messages 3", "consume t -b a:1 -c 3"),
        ("consume -et t --group g --from-beginning", "consume t -e -g g --from-beginning"),
        ("consume --decode t -e", "consume t -e --decode=value"),
        ("consume --decode key t", "consume t --decode=key"),
        ("consume --decode key --topic=t", "consume t --decode=key"),
        ("produce --encode t f", "produce t f --encode=value"),
        ("produce --encode f -t t", "produce t f --encode=value"),
        ("produce f1 --topic t f2 --broker-list a:1", "produce t f1 f2 -b a:1"),
        ("produce t --producer.config f", "produce t --command-config f"),
        ("topic create --topic t --partitions 3 --replication-factor 2", "topic create t -p 3 -r 2"),
        (
            "topic create t -c retention.ms=7d -c retention.bytes=1GiB",
            "topic create t -c retention.ms=604800000 -c retention.bytes=1073741824",
        ),
        (
            "topic alter -t t -c segment.bytes=5MB -c retention.ms=-1",
            "topic alter t -c segment.bytes=5000000 -c retention.ms=-1",
        ),
        ("topic delete --topic a --topic b", "topic delete a b"),
        ("group describe --group g", "group describe g"),
        (
            "group config set -g g share.record.lock.duration.ms=1min",
            "group config set g share.record.lock.duration.ms=60000",
        ),
        ("group reset --to earliest g -t t", "group reset g --topic t --to earliest"),
        ("schema check --subject s f -t avro", "schema check s f --type avro"),
        ("txn list -t t", "txn list --topic t"),
    ] {
        assert_eq!(parsed(&format!("klamm {typed}")), parsed(&format!("klamm {meant}")), "{typed}");
    }
    for (line, message) in [
        ("consume t --decode vlaue", "invalid value 'vlaue'"),
        ("consume --decode t -o x", "expected beginning"),
        ("consume a --topic b", "unexpected argument 'a'"),
        ("topic list --topic t", "unexpected argument '--topic'"),
        ("topic create t -c retention.ms=7m", "one of the units ms, s, min"),
        ("topic create t -c retention.bytes=1.5GB", "one of the units KiB"),
        ("group reset g -t t --to-earliest --to-latest", "cannot be used with"),
    ] {
        let printed = exit_message(&format!("klamm {line}"));
        assert!(printed.contains(message), "{line}: {printed}");
    }
}

#[test]
fn help_has_examples_and_all_configuration_keys() {
    for command in [
        "topic create",
        "topic list",
        "topic describe",
        "topic alter",
        "topic delete",
        "produce",
        "consume",
        "group list",
        "group describe",
        "group lag",
        "group reset",
        "group delete",
        "group delete-offsets",
        "group config set",
        "txn list",
        "txn describe",
        "txn abort",
        "config print",
        "config check",
        "dev",
    ] {
        assert!(exit_message(&format!("klamm {command} --help")).contains("Examples:"), "{command}");
    }
    // Whether lines are wrapped depends on the features that clap is built with.
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let help = words(&exit_message("klamm serve --help"));
    for key in KEYS {
        assert!(help.contains(key.name) && help.contains(&words(key.doc())), "{}", key.name);
    }
    assert!(exit_message("klamm --help").contains("Examples:"));
    let version = exit_message("klamm --version");
    for part in [env!("CARGO_PKG_VERSION"), "(commit: ", "; features: grpc", "; format levels: 4 to "] {
        assert!(version.contains(part), "{version}");
    }
}

#[tokio::test]
async fn a_stop_that_times_out_names_the_remedy() {
    let stalled = super::serve::stop_within(std::time::Duration::ZERO, std::future::pending());
    let message = stalled.await.unwrap_err().to_string();
    assert!(message.ends_with("free space or repair the disk, then start the broker again"), "{message}");
}
