//! Checks the manual against the binary: runs the examples of its pages, and compares the configuration reference with the keys.

use std::{env, fs};

use klamm_node::config::{KEYS, Key, Kind, LISTENER_KEYS};

use crate::common::pages::check_page;

#[test]
fn the_command_line() {
    check_page("use/cli.md");
}

#[test]
fn copies_and_retries() {
    check_page("use/copy.md");
}

#[test]
fn resources_from_files() {
    check_page("use/apply.md");
}

#[test]
fn administration_by_http() {
    check_page("reference/http.md");
}

#[test]
fn the_schema_registry() {
    check_page("use/schemas.md");
}

const UPDATE: &str = "KLAMM_UPDATE_DOCS=1 cargo test -p klamm --test all docs::the_configuration_reference";

const INTRODUCTION: &str = "\
# Configuration

A broker reads its configuration in layers. Each layer overrides those above it.

| layer | example |
|---|---|
| the defaults | see [Keys](#keys) |
| a [file](config-files.md) in TOML, YAML or properties, named by `--config` or `KLAMM_CONFIG` | `num.partitions = 6` |
| the environment | `KLAMM_NUM_PARTITIONS=6` |
| flags | `-c num.partitions=6`, or a key's own flag, such as `--listen` |
| values set on running brokers, for dynamic keys | `klamm config set num.partitions=6` |

A key's variable is `KLAMM_` and the key in upper case, with underscores for dots. A leading `klamm.` is dropped: `klamm.log` is `KLAMM_LOG`.
In TOML, quote a key that is a prefix of another one in the file: `\"max.connections\" = 5`.

Unknown keys, unknown `KLAMM_…` variables and values out of range are errors. `klamm config check` validates a configuration, and
`klamm config print` shows each value with its source ([cli.md](../use/cli.md#configuration)).

## Keys

Several keys concern [shards](../concepts/overview.md#shards), the groups of partitions that share a log.
A *dynamic* key can change while the broker runs, through `klamm config set` or by SIGHUP after editing the file. The others need a restart.
Sizes take the units `k`, `M`, `G`, `KiB`, `MiB` and `GiB`, all powers of 1024. Durations are in milliseconds, or take the units `ms`, `s`,
`min`, `h` and `d`.

| key | default | values | dynamic | description |
|---|---|---|---|---|
";

const PER_LISTENER: &str = "
## Per-listener keys

`listener.name.NAME.KEY` overrides `KEY` for the listener `NAME`, as in Kafka. Its variable is `KLAMM_LISTENER_NAME_` and the rest in upper
case, such as `KLAMM_LISTENER_NAME_INTERNAL_SSL_CLIENT_AUTH`. A change needs a restart. These keys can be overridden:

";

/// Escapes text for a cell of a Markdown table.
fn escape(text: &str) -> String {
    text.replace('|', "\\|").replace('*', "\\*").replace('<', "\\<")
}

/// Describes the accepted values. The units are omitted, because the page explains them once.
fn values(kind: Kind) -> String {
    let range = |min: i64, max: i64| {
        if max == i64::MAX { format!("{min} or more") } else { format!("{min} to {max}") }
    };
    match kind {
        Kind::Int { min, max } => range(min, max),
        Kind::Bytes { min, max } => format!("size, {}", range(min, max)),
        Kind::Float { max } => format!("0 to {max}, with a fraction"),
        Kind::Millis { min, max } => format!("duration, {}", range(min, max)),
        Kind::Address => "HOST:PORT".to_owned(),
        Kind::Optional(inner) => format!("{}, or empty", values(*inner)),
        other => other.to_string(),
    }
}

fn row(key: &Key) -> String {
    let default = if key.default.is_empty() { "empty".to_owned() } else { format!("`{}`", key.default) };
    let dynamic = if key.is_dynamic() { "yes" } else { "no" };
    format!(
        "| `{}` | {default} | {} | {dynamic} | {} |\n",
        key.name,
        escape(&values(key.kind)),
        escape(key.doc())
    )
}

#[test]
fn the_configuration_reference() {
    let rows: String = KEYS.iter().map(row).collect();
    let per_listener = LISTENER_KEYS.map(|key| format!("- `{key}`\n")).concat();
    let source = "This page is generated from `crates/server/node/src/config/keys.rs`";
    let page = format!("{INTRODUCTION}{rows}{PER_LISTENER}{per_listener}\n{source} by\n`{UPDATE}`.\n");
    let path = klamm_testing::in_repository("docs/reference/configuration.md");
    if env::var_os("KLAMM_UPDATE_DOCS").is_some_and(|value| value == "1") {
        fs::write(&path, &page).expect("the page can be written");
    }
    let is_current = fs::read_to_string(path).is_ok_and(|committed| committed == page);
    assert!(is_current, "docs/reference/configuration.md is out of date; run {UPDATE}");
}
