//! Accepts the spellings of a command line that clap's definition can't express. No I/O.
//!
//! Contract: a command line that the definition accepts keeps its meaning. The definition is relaxed only after it has rejected one.

use std::ffi::OsString;

use clap::{
    Arg, ArgMatches, Command, Error,
    error::{ContextKind, ContextValue, ErrorKind},
};

/// The ids of the positional arguments that may be given as flags, as in Kafka's tools, with their short flags.
const NAMED_ARGUMENTS: [(&str, Option<char>); 3] =
    [("topic", Some('t')), ("group", Some('g')), ("subject", None)];
/// The flags whose value is optional, and which may precede a positional argument.
const OPTIONAL_VALUE_FLAGS: [&str; 2] = ["decode", "encode"];

/// A change of the definition that may make it accept a command line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relaxation {
    /// A positional argument becomes a flag: `consume --topic orders`.
    AsFlag(&'static str, Option<char>),
    /// A flag takes its optional value only after `=`: `consume --decode orders`.
    WithoutValue(&'static str),
    /// `--to` takes one word: `group reset --to earliest billing`.
    OneWordTarget,
}

impl Relaxation {
    fn for_error(error: &Error, args: &[OsString]) -> Option<Self> {
        let argument = rejected_argument(error);
        let long = argument.strip_prefix("--").and_then(|flag| flag.split([' ', '[']).next());
        match error.kind() {
            ErrorKind::UnknownArgument => NAMED_ARGUMENTS
                .into_iter()
                .find(|(id, short)| {
                    long == Some(id) || short.is_some_and(|short| argument == format!("-{short}"))
                })
                .map(|(id, short)| Self::AsFlag(id, short)),
            ErrorKind::InvalidValue => {
                OPTIONAL_VALUE_FLAGS.into_iter().find(|id| long == Some(id)).map(Self::WithoutValue)
            }
            ErrorKind::MissingRequiredArgument => {
                let has_one_word =
                    |pair: &[OsString]| pair[0] == "--to" && (pair[1] == "earliest" || pair[1] == "latest");
                args.windows(2).any(has_one_word).then_some(Self::OneWordTarget)
            }
            _ => None,
        }
    }

    fn apply(self, command: Command) -> Command {
        let relax = |arg: Arg| match self {
            Self::AsFlag(id, short) if arg.get_id() == id && arg.is_positional() => arg.long(id).short(short),
            Self::WithoutValue(id) if arg.get_id() == id => arg.require_equals(true),
            Self::OneWordTarget if arg.get_id() == "to" => arg.value_name("WHERE").num_args(1),
            _ => arg,
        };
        command.mut_args(relax).mut_subcommands(|inner| self.apply(inner))
    }
}

fn rejected_argument(error: &Error) -> &str {
    match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(argument)) => argument,
        _ => "",
    }
}

/// Turns `help topic create` and `topic help create` into `topic create --help`.
fn help_as_flag(error: &Error, args: &[OsString]) -> Option<Vec<OsString>> {
    let is_help = matches!(error.get(ContextKind::InvalidSubcommand), Some(ContextValue::String(name)) if name == "help");
    let at = args.iter().skip(1).position(|word| word == "help").filter(|_| is_help)? + 1;
    Some([&args[..at], &args[at + 1..], &["--help".into()]].concat())
}

/// Parses a command line.
pub(super) fn parse(mut command: Command, args: &[OsString]) -> Result<ArgMatches, Error> {
    let (mut applied, mut invalid_value) = (Vec::new(), None);
    loop {
        let error = match command.clone().try_get_matches_from(args) {
            Ok(matches) => return Ok(matches),
            Err(error) => error,
        };
        if let Some(args) = help_as_flag(&error, args) {
            return parse(command, &args);
        }
        let Some(relaxation) = Relaxation::for_error(&error, args).filter(|next| !applied.contains(next))
        else {
            // If the word after the flag is no positional argument either, it was meant as the flag's value.
            let has_spare_word =
                error.kind() == ErrorKind::UnknownArgument && !rejected_argument(&error).starts_with('-');
            return Err(invalid_value.filter(|_| has_spare_word).unwrap_or(error));
        };
        if error.kind() == ErrorKind::InvalidValue {
            invalid_value = Some(error);
        }
        applied.push(relaxation);
        command = relaxation.apply(command);
    }
}
