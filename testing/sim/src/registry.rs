//! Clients of the schema registry. They register, look up and delete schemas at any broker, and check each response.
//!
//! In a round, a client registers two versions under a new subject, and may delete the first, softly or for good. The first schema is the
//! round's own. The second is one that the other clients register at about the same time, under their subjects and under a common one.
//! A request without a response is repeated, and may take effect much later. That changes neither of the versions 1 and 2, so each read
//! has exactly one correct response. All rounds are read again after the last restart.

mod caller;

use std::{cell::RefCell, collections::BTreeMap};

use futures_util::future::join_all;
use serde_json::{Value, json};

use self::caller::Caller;
use crate::{
    guide::Guide,
    model::{Phase, Shared},
};

const CLIENTS: usize = 3;
/// The rounds of one client.
const ROUNDS_MAX: usize = 30;
/// The longest pause between two rounds, in milliseconds.
const PAUSE_MS: u64 = 2000;
/// For so long all clients register the same second schema, in milliseconds.
const COMMON_MS: u64 = 3000;
const COMMON_SUBJECT: &str = "common-value";

/// The outcome of a round's first version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    SoftDeleted,
    HardDeleted,
}

/// A schema, by the name of its only field, and the id that it got.
struct Registered {
    field: String,
    id: i64,
}

/// The acknowledged changes of a round.
struct Round {
    subject: String,
    first: Registered,
    fate: Fate,
    second: Registered,
}

/// Numbers and the schemas that they were given to.
#[derive(Default)]
struct Numbering {
    by_field: BTreeMap<String, i64>,
    by_number: BTreeMap<i64, String>,
}

impl Numbering {
    /// Fails if the schema has had another number, or the number another schema.
    fn note(&mut self, field: &str, number: i64) -> Result<(), String> {
        let known_number = *self.by_field.entry(field.to_owned()).or_insert(number);
        let known_field = self.by_number.entry(number).or_insert_with(|| field.to_owned());
        if (known_number, known_field.as_str()) == (number, field) {
            return Ok(());
        }
        Err(format!("{field} has {number}; before, it had {known_number}, and {known_field} had {number}"))
    }
}

/// The state that the clients share.
#[derive(Default)]
struct Ledger {
    ids: RefCell<Numbering>,
    /// The versions of [`COMMON_SUBJECT`].
    versions: RefCell<Numbering>,
}

/// Runs the clients until they have read everything again after the last restart.
pub(crate) async fn run(mut guide: Guide, model: Shared) {
    let ledger = Ledger::default();
    let callers: Vec<Caller> = (0..CLIENTS)
        .map(|number| Caller::new(guide.another(format!("registrar{number}")), model.clone()))
        .collect();
    let (ledger, model) = (&ledger, &model);
    join_all(callers.into_iter().map(|mut caller| async move {
        if let Err(why) = work(&mut caller, ledger, model).await {
            model.borrow_mut().refuse(format!("{}: {why}", caller.guide.name));
        }
    }))
    .await;
}

async fn work(caller: &mut Caller, ledger: &Ledger, model: &Shared) -> Result<(), String> {
    let phase = || model.borrow().phase;
    let mut rounds = Vec::new();
    while rounds.is_empty() || (phase() == Phase::Producing && rounds.len() < ROUNDS_MAX) {
        let round = write(caller, ledger, rounds.len()).await?;
        read(caller, ledger, &round).await?;
        rounds.push(round);
        caller.guide.pause(PAUSE_MS).await;
    }
    while phase() != Phase::Reading {
        caller.guide.pause(100).await;
    }
    for round in &rounds {
        read(caller, ledger, round).await?;
    }
    Ok(())
}

/// A request's body with the schema that has this field. Any two such schemas are compatible.
fn schema(field: &str) -> String {
    let fields = [json!({"name": field, "type": "int", "default": 0})];
    json!({"schema": json!({"type": "record", "name": "R", "fields": fields}).to_string()}).to_string()
}

fn number(response: &Value, name: &str) -> Result<i64, String> {
    response[name].as_i64().ok_or_else(|| format!("no {name} in {response}"))
}

async fn register(
    caller: &mut Caller,
    ledger: &Ledger,
    subject: &str,
    field: &str,
) -> Result<Registered, String> {
    let response =
        caller.call("POST", &format!("/subjects/{subject}/versions"), &schema(field), &[200]).await?;
    let id = number(&response, "id")?;
    ledger.ids.borrow_mut().note(field, id).map_err(|why| format!("ids: {why}"))?;
    Ok(Registered { field: field.to_owned(), id })
}

async fn write(caller: &mut Caller, ledger: &Ledger, round: usize) -> Result<Round, String> {
    let own = format!("{}_{round}", caller.guide.name);
    let subject = format!("{own}-value");
    let failures = caller.failures;
    let first = register(caller, ledger, &subject, &own).await?;
    // A late registration would take the place of its soft-deleted version.
    let fates: &[Fate] = match caller.failures == failures {
        true => &[Fate::Kept, Fate::SoftDeleted, Fate::HardDeleted],
        false => &[Fate::Kept, Fate::HardDeleted],
    };
    let common = format!("common_{}", caller.guide.log.millis() / COMMON_MS);
    let second = register(caller, ledger, &subject, &common).await?;
    register(caller, ledger, COMMON_SUBJECT, &common).await?;
    let fate = *caller.guide.rng.pick(fates);
    // An earlier attempt may have deleted it. The reads show whether it is gone.
    if fate != Fate::Kept {
        caller.call("DELETE", &format!("/subjects/{subject}/versions/1"), "", &[200, 404]).await?;
    }
    if fate == Fate::HardDeleted {
        caller
            .call("DELETE", &format!("/subjects/{subject}/versions/1?permanent=true"), "", &[200, 404])
            .await?;
    }
    caller.guide.log.count(&format!("work: rounds in the registry, {fate:?}"), 1);
    Ok(Round { subject, first, fate, second })
}

async fn read(caller: &mut Caller, ledger: &Ledger, round: &Round) -> Result<(), String> {
    let Round { subject, first, fate, second } = round;
    let version = |rest: &str| format!("/subjects/{subject}/versions/{rest}");
    // The last change comes first: a broker that lags is most likely to lack it.
    match fate {
        Fate::Kept => expect(caller, &version("1"), first).await?,
        Fate::SoftDeleted => {
            caller.call("GET", &version("1"), "", &[404]).await?;
            expect(caller, &version("1?deleted=true"), first).await?;
        }
        Fate::HardDeleted => drop(caller.call("GET", &version("1?deleted=true"), "", &[404]).await?),
    }
    let found =
        caller.call("POST", &format!("/subjects/{COMMON_SUBJECT}"), &schema(&second.field), &[200]).await?;
    ledger
        .ids
        .borrow_mut()
        .note(&second.field, number(&found, "id")?)
        .map_err(|why| format!("ids: {why}"))?;
    let noted = ledger.versions.borrow_mut().note(&second.field, number(&found, "version")?);
    noted.map_err(|why| format!("versions of {COMMON_SUBJECT}: {why}"))?;
    expect(caller, &version("2"), second).await?;
    expect(caller, &format!("/schemas/ids/{}", second.id), second).await
}

/// Reads a version or an id, which must have this schema.
async fn expect(
    caller: &mut Caller,
    target: &str,
    Registered { field, id }: &Registered,
) -> Result<(), String> {
    let found = caller.call("GET", target, "", &[200]).await?;
    let has_field = found["schema"].as_str().is_some_and(|text| text.contains(&format!("\"{field}\"")));
    let has_id = target.starts_with("/schemas/") || found["id"] == *id;
    if has_field && has_id { Ok(()) } else { Err(format!("{target} is not {field} with id {id}: {found}")) }
}

#[cfg(test)]
#[test]
fn a_number_has_one_schema_and_a_schema_one_number() {
    let mut ids = Numbering::default();
    let noted =
        [("a", 1), ("a", 1), ("b", 2), ("a", 3), ("c", 2)].map(|(field, id)| ids.note(field, id).is_ok());
    assert_eq!(noted, [true, true, true, false, false]);
}
