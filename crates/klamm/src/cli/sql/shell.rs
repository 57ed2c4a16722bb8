//! The interactive shell of `klamm sql`, with a history and Tab completion.

use std::path::PathBuf;

use klamm_env::{Env, busy};
use rustyline::{
    Context, Editor, Helper, completion::Completer, error::ReadlineError, highlight::Highlighter,
    hint::Hinter, history::FileHistory, validate::Validator,
};

use super::StatementRunner;
use crate::cli::{CliError, say::print_stderr};

const HELP: &str = "\
A statement ends with a semicolon. Tab completes names; Ctrl-C stops a query or clears the input; Ctrl-D exits.
  .mode FORM   the output format: table, box, csv, safe-csv, json, ndjson, markdown
  .tables      the same as SHOW TABLES;
  .topics      the same as SHOW TOPICS;
  .help        this text
  .quit        exit
SHOW GROUPS; SHOW QUERIES; and DESCRIBE name; show more.";

const COMPLETION_WORDS: [&str; 26] = [
    "SELECT",
    "FROM",
    "WHERE",
    "GROUP BY",
    "ORDER BY",
    "LIMIT",
    "JOIN",
    "INSERT INTO",
    "CREATE TABLE",
    "COPY",
    "SHOW TOPICS",
    "SHOW GROUPS",
    "SHOW TABLES",
    "SHOW QUERIES",
    "MATERIALIZED VIEW",
    "DESCRIBE",
    "EXPLAIN",
    "INTERVAL",
    "_topic",
    "_partition",
    "_offset",
    "_timestamp",
    "_key",
    "_value",
    "_headers",
    "_decode_error",
];

/// Completes the word before the cursor from a list of keywords, column names and table names.
struct WordCompleter(Vec<String>);

impl Completer for WordCompleter {
    type Candidate = String;

    fn complete(&self, line: &str, at: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let start = line[..at]
            .trim_end_matches(|character: char| character.is_alphanumeric() || "_.-".contains(character))
            .len();
        let typed = line[start..at].to_lowercase();
        let is_match = |word: &&String| !typed.is_empty() && word.to_lowercase().starts_with(&typed);
        Ok((start, self.0.iter().filter(is_match).cloned().collect()))
    }
}

impl Hinter for WordCompleter {
    type Hint = String;
}

impl Highlighter for WordCompleter {}
impl Validator for WordCompleter {}
impl Helper for WordCompleter {}

pub(super) async fn run(mut runner: StatementRunner) -> Result<(), CliError> {
    let unusable = |error: ReadlineError| CliError::failed(format!("the terminal can't be used: {error}"));
    let mut editor = Editor::<WordCompleter, FileHistory>::new().map_err(unusable)?;
    let history = history_path();
    if let Some(file) = &history {
        // The history file does not exist on the first run.
        let _ = editor.load_history(file);
    }
    print_stderr("topics are tables; enter .help for help");
    let mut text = String::new();
    loop {
        if text.is_empty() {
            let tables = runner.first_column("SHOW TABLES").await;
            editor.set_helper(Some(WordCompleter(
                COMPLETION_WORDS.iter().map(|word| (*word).to_owned()).chain(tables).collect(),
            )));
        }
        let prompt = if text.is_empty() { "klamm> " } else { "  ...> " };
        match busy(|| editor.readline(prompt)) {
            Ok(line) => {
                if runner.pending_exit_signal().is_some() {
                    break;
                }
                if text.is_empty() && line.trim_start().starts_with('.') {
                    let _ = editor.add_history_entry(line.trim());
                    if !run_dot_command(&mut runner, line.trim()).await? {
                        break;
                    }
                    continue;
                }
                text += &line;
                text.push('\n');
                if text.trim_end().ends_with(';') {
                    let _ = editor.add_history_entry(text.trim());
                    runner.execute_or_report(&std::mem::take(&mut text)).await?;
                } else if text.trim().is_empty() {
                    text.clear();
                }
            }
            Err(ReadlineError::Interrupted) => text.clear(),
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(unusable(error)),
        }
    }
    if let Some(file) = &history {
        let folder = Env::os().disk.create_folder(file.parent().unwrap_or(file)).await;
        let saved = folder.map_err(ReadlineError::from).and_then(|()| editor.save_history(file));
        if let Err(error) = saved {
            print_stderr(format_args!("the history was not saved to {}: {error}", file.display()));
        }
    }
    Ok(())
}

/// Runs a dot command such as `.tables`. Returns false if the shell should exit.
async fn run_dot_command(runner: &mut StatementRunner, line: &str) -> Result<bool, CliError> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        [".quit" | ".exit"] => return Ok(false),
        [".tables"] => runner.execute_or_report("SHOW TABLES").await?,
        [".topics"] => runner.execute_or_report("SHOW TOPICS").await?,
        [".mode", format] => match format.parse() {
            Ok(format) => runner.format = format,
            Err(error) => print_stderr(error),
        },
        _ => print_stderr(HELP),
    }
    Ok(true)
}

/// Returns the path of the history file, in the XDG state directory.
fn history_path() -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.or_else(|| std::env::home_dir().map(|home| home.join(".local/state")));
    state.map(|state| state.join("klamm/sql_history"))
}
