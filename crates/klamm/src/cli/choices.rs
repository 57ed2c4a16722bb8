//! The flags with which a user decides what `produce`, `topic copy` and `topic redrive` would otherwise refuse.

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use klamm_copy::{Choices, CopyError, Decision, Partitioner, Refusal, Risk};

/// The decisions about records that a topic should not get.
#[derive(Debug, Clone, Args)]
pub(crate) struct ChoiceArgs {
    /// Place keys as the producers of this library do [default: as the existing keys are placed]
    #[arg(long, value_name = "NAME", value_parser = one_of(&Partitioner::ALL, Partitioner::name))]
    partitioner: Option<Partitioner>,
    /// Accept what is otherwise refused; the refusal names the word
    #[arg(long, value_name = "WORD,…", value_delimiter = ',', value_parser = one_of(&Risk::ALL, Risk::name))]
    allow: Vec<Risk>,
}

fn one_of<T: Copy + Send + Sync>(
    all: &'static [T],
    name: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(all.iter().map(|one| name(*one)))
        .map(move |text| *all.iter().find(|one| name(**one) == text).expect("it is a possible value"))
}

impl ChoiceArgs {
    pub(super) fn choices(&self) -> Choices {
        Choices { partitioner: self.partitioner, allowed: self.allow.iter().copied().collect() }
    }
}

/// Returns an error's message, with the flags that decide a refusal.
pub(super) fn explain(error: &CopyError) -> String {
    let CopyError::Unsafe(refusal) = error else { return error.to_string() };
    let remedy = match (refusal, refusal.decision()) {
        (Refusal::Expired { .. }, _) => " with --new-timestamps; --allow expired writes them anyway".to_owned(),
        (Refusal::Plain { side, .. }, _) => format!(
            "; `klamm produce --encode {}` encodes JSON with it, and --allow plain writes the bytes as they are",
            side.name()
        ),
        (_, Decision::Allow(risk)) => format!("; --allow {} accepts that", risk.name()),
        (_, Decision::Partitioner) => {
            "; --partitioner names one of java, librdkafka and sarama, and --keep-partitions keeps each record's own".to_owned()
        }
        (_, Decision::Again) => "; --again writes all of them".to_owned(),
        (_, Decision::Registries) => {
            "; --registry-url and --to-registry-url name the registries, and --without-schemas keeps the ids as they are".to_owned()
        }
    };
    format!("{refusal}{remedy}")
}
