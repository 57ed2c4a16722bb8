//! Completes the help texts: it groups flags under headings, and shows an example of each subcommand on its parent's page. No I/O.

use clap::Command;

const BROKER_COMMANDS: &[&str] = &[
    "",
    "serve",
    "doctor",
    "config print",
    "config check",
    "storage check",
    "storage salvage",
    "cluster recover",
];

/// The commands that a heading appears in, the heading, and its flags. Other flags stay under "Options".
const HEADINGS: &[(&[&str], &str, &[&str])] = &[
    (BROKER_COMMANDS, "Listeners", &["listen", "http", "registry", "grpc", "postgres", "insecure"]),
    (BROKER_COMMANDS, "Storage", &["data", "store", "meta", "log", "index", "journal"]),
    (BROKER_COMMANDS, "Cluster", &["cluster", "seeds", "bootstrap-expect"]),
    (
        &["produce"],
        "Input",
        &["key-separator", "delimiter", "empty-is-null", "json", "format", "key-column", "encoding"],
    ),
    (
        &["produce"],
        "CSV",
        &[
            "separator",
            "no-quotes",
            "skip-lines",
            "first-row",
            "columns",
            "decimal",
            "dates",
            "all-text",
            "doubtful-rows",
        ],
    ),
    (
        &["produce"],
        "Schemas",
        &[
            "encode",
            "subject",
            "schema-version",
            "message",
            "key-subject",
            "key-schema-version",
            "key-message",
        ],
    ),
    (
        &["consume", "topic copy", "topic redrive"],
        "Range",
        &["partition", "offset", "until-offset", "since", "until", "where"],
    ),
    (&["consume"], "Range", &["from-beginning", "exit-eof", "count", "read-uncommitted"]),
    (&["consume"], "Output", &["format", "json", "key-separator", "delimiter", "null"]),
    (&["consume"], "Groups", &["group", "group-protocol", "instance-id", "share-group", "max-records"]),
    (&["consume"], "Schemas", &["decode", "schema-context"]),
    (
        &["produce", "consume", "apply", "diff", "export", "topic redrive", "context set"],
        "Schemas",
        &["registry-url", "registry-ca"],
    ),
    (&["topic copy"], "Another cluster", &["to-context", "to-bootstrap", "to-command-config"]),
    (
        &["topic copy"],
        "Schemas",
        &["registry-url", "registry-ca", "to-registry-url", "to-registry-ca", "without-schemas"],
    ),
    (
        &["produce", "topic copy"],
        "Placement and checks",
        &["keep-partitions", "partitioner", "new-timestamps", "allow"],
    ),
    (&["topic copy"], "Placement and checks", &["by-key"]),
    (
        &["apply"],
        "Dangerous changes",
        &["allow-data-loss", "allow-key-remap", "allow-lockout", "allow-empty"],
    ),
    (
        &["restore"],
        "Contents",
        &["backup", "topic", "until", "without-sql", "without-schemas", "without-offsets"],
    ),
    (&["mirror start"], "Contents", &["topics", "exclude-topics", "skip", "registry", "registry-ca"]),
    (
        &["mirror start"],
        "Source",
        &["from", "from-config", "from-tls", "from-tls-ca", "from-tls-cert", "from-tls-key"],
    ),
    (
        &["mirror start"],
        "Login at the source",
        &[
            "from-user",
            "from-password-file",
            "from-mechanism",
            "from-token-file",
            "from-kerberos",
            "from-aws-iam",
            "from-aws-region",
        ],
    ),
];

/// Completes the help of `klamm` and of all its commands.
pub(super) fn complete(root: Command) -> Command {
    complete_at(
        "",
        root.mut_args(|arg| if arg.is_global_set() { arg.help_heading("Connection") } else { arg }),
    )
}

fn complete_at(path: &str, command: Command) -> Command {
    let command = command.mut_args(|arg| {
        let is_listed = |flags: &[&str]| arg.get_long().is_some_and(|long| flags.contains(&long));
        match HEADINGS.iter().find(|(commands, _, flags)| commands.contains(&path) && is_listed(flags)) {
            Some((_, heading, _)) => arg.help_heading(*heading),
            None => arg,
        }
    });
    let command = command
        .mut_subcommands(|inner| complete_at(format!("{path} {}", inner.get_name()).trim_start(), inner));
    if command.get_after_help().is_some() {
        return command;
    }
    let examples = Vec::from_iter(command.get_subcommands().filter_map(first_example));
    command.after_help(format!("Examples:\n  {}", examples.join("\n  ")))
}

/// Returns a command's first example, without its explanation.
fn first_example(command: &Command) -> Option<String> {
    let text = command.get_after_help()?.to_string();
    let line = text.lines().skip_while(|line| *line != "Examples:").nth(1)?;
    line.trim_start().split("  ").next().map(str::to_owned)
}

#[cfg(test)]
#[test]
fn each_command_has_an_example_and_few_flags_under_a_heading() {
    let mut pending = vec![(String::new(), complete(<super::Cli as clap::CommandFactory>::command()))];
    while let Some((path, command)) = pending.pop() {
        assert!(first_example(&command).is_some_and(|line| line.contains("klamm")), "{path} has no example");
        let ungrouped =
            command.get_opts().filter(|arg| arg.get_help_heading().is_none() && !arg.is_hide_set());
        assert!(ungrouped.count() <= 8, "group the flags of {path}");
        for flag in HEADINGS
            .iter()
            .filter(|(commands, ..)| commands.contains(&path.trim_start()))
            .flat_map(|row| row.2)
        {
            assert!(
                command.get_arguments().any(|arg| arg.get_long() == Some(flag)),
                "{path} has no --{flag}"
            );
        }
        pending.extend(
            command.get_subcommands().map(|inner| (format!("{path} {}", inner.get_name()), inner.clone())),
        );
    }
}
