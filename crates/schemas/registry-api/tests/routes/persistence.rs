//! Tests of snapshots, backups, and the persisted formats.

use std::{collections::BTreeSet, sync::Arc};

use klamm_machine::{Format as _, PayloadReader};
use klamm_registry::{
    Change, Command, Content, Deletion, Format, Level, Outcome, Preconditions, Registration, Registry,
    RegistryFormat, RequestedVersion,
};
use klamm_schema::{Schema, SchemaType};
use serde_json::json;

use crate::host::{Broker, decide, from_backup, from_snapshot, record, record_with_references, with};

/// Returns a command that registers `text` without parsing it. The fingerprint consists of the byte `seed`.
fn registration(subject: &str, seed: u8, text: String) -> Command {
    let content = Content {
        fingerprint: [seed; 32],
        format: Format::Json,
        text,
        references: Vec::new(),
        metadata: None,
        rule_set: None,
    };
    Command::Register(Registration {
        subject: subject.into(),
        content: Arc::new(content),
        id: None,
        guid: None,
        version: RequestedVersion::Any,
        now_ms: 9,
        preconditions: Preconditions::default(),
    })
}

fn populated_broker() -> Broker {
    let b = Broker::default();
    b.register("row", &record("x"));
    b.register("a", &record_with_references("A", &[("Row", "row", 1)]));
    b.register("gone", &record("y"));
    b.remove("/subjects/gone");
    b.set_level("a", "FULL");
    b.set_mode(":.old:", "IMPORT");
    b.register(
        ":.old:a",
        &with(record("x"), json!({"id": 5, "guid": "07070707-0707-0707-0707-070707070707"})),
    );
    b
}

#[test]
fn removed_ids_stay_used_after_a_restart_and_a_restore() {
    let state = populated_broker().state();
    for state in [from_snapshot(&state), from_backup(&state)] {
        let b = Broker { controller: Arc::new(state.into()), ..Broker::default() };
        assert_eq!(b.register("new", &record("z")), (4, 1));
        assert_eq!(b.get("/subjects/row/versions/1/referencedby"), json!([2]));
        b.set_mode("", "IMPORT");
        b.fails(42205, "POST /subjects/new/versions", &with(record("w"), json!({"id": 3})));
    }
    assert!(Registry::default().snapshot().is_empty() && Registry::default().export().is_empty());
}

#[test]
fn a_large_registry_is_exported_in_pieces_with_each_text_once() {
    let mut state = Registry::default();
    for index in 0..6 {
        decide(&mut state, &registration(&format!("s{index}"), index % 3, "x".repeat(1 << 20)));
    }
    assert_eq!((state.export().len(), state.counts().bytes), (3, 3 << 20));
    assert_eq!(from_backup(&state).counts(), state.counts());
    let outcome = decide(&mut Registry::default(), &Command::Restore(state.export().remove(1)));
    assert!(matches!(outcome, Outcome::NotRestored(_)), "{outcome:?}");
}

#[test]
fn a_backup_that_contradicts_the_state_is_refused() {
    let piece = populated_broker().state().export().remove(0);
    let other = Broker::default();
    other.register("b", &record("other"));
    let reason = "the id 1 belongs to another schema in this registry";
    assert_eq!(other.state().decide(Command::Restore(piece)), (None, Outcome::NotRestored(reason.into())));
}

#[test]
fn damaged_backup_piece_is_rejected_or_leaves_a_consistent_state() {
    let piece = populated_broker().state().export().remove(0);
    for at in 0..piece.len() {
        let mut flipped = piece.to_vec();
        flipped[at] ^= 1;
        for damaged in [piece.slice(..at), flipped.into()] {
            let mut state = Registry::default();
            if decide(&mut state, &Command::Restore(damaged)) == Outcome::Done {
                assert_eq!(from_snapshot(&state), state);
                assert_eq!(from_backup(&state).counts(), state.counts());
            } else {
                assert_eq!(state.revision(), 0);
            }
        }
    }
}

#[test]
fn a_salvage_replays_the_changes_after_a_lost_one() {
    let add = |subject, seed| match registration(subject, seed, "{}".into()) {
        Command::Register(new) => Command::Register(Registration {
            preconditions: Preconditions { level: Level::None, ..new.preconditions },
            ..new
        }),
        other => other,
    };
    let delete = |permanent| {
        Command::Delete(Deletion { subject: "a".into(), versions: vec![(1, 1), (2, 2)], permanent })
    };
    let (mut complete, mut changes) = (Registry::default(), Vec::new());
    decide(
        &mut complete,
        &Command::Configure {
            scope: String::new(),
            level: Some(Some(Level::None)),
            normalize: None,
            lenient: None,
        },
    );
    let start = complete.clone();
    for command in [add("a", 1), add("a", 2), add("b", 1), delete(false), delete(true), add("a", 3)] {
        let change = complete.decide(command).0.unwrap();
        complete.replay(&change);
        changes.push(change);
    }
    // For each lost change, the schema ids of the remaining versions of subjects a and b, including soft-deleted versions.
    let remaining: [[&[i32]; 2]; 6] =
        [[&[3], &[]], [&[3], &[1]], [&[3], &[]], [&[3], &[1]], [&[3, 2], &[1]], [&[], &[1]]];
    for (lost, remaining) in remaining.into_iter().enumerate() {
        let mut state = start.clone();
        changes[..lost].iter().chain(&changes[lost + 1..]).for_each(|change| state.replay(change));
        let ids = |subject| state.versions(subject).map(|version| version.id).collect::<Vec<_>>();
        assert_eq!([ids("a"), ids("b")], remaining, "without change {lost}");
        assert_eq!(from_snapshot(&state), state, "without change {lost}");
    }
}

#[test]
fn snapshot_pair_reports_its_missing_dependency() {
    let (pairs, mut errors) = (populated_broker().state().snapshot(), BTreeSet::new());
    for lost in 0..pairs.len() {
        let mut state = Registry::default();
        let remaining = pairs[..lost].iter().chain(&pairs[lost + 1..]).cloned();
        errors.extend(remaining.filter_map(|(key, value)| state.restore(key, value).err()).map(|error| {
            match error {
                klamm_registry::Corrupt::MissingReferent(detail) => detail,
                other => panic!("{other}"),
            }
        }));
    }
    assert_eq!(errors.len(), 2, "{errors:?}");
}

#[test]
fn changes_keep_their_layout() {
    let layout = |command| RegistryFormat::to_bytes(&Registry::default().decide(command).0.unwrap());
    let content = [&[1][..], &[7; 32], &[2], b"\0\0\0\x02{}", &[0; 4], &[0, 0]].concat();
    let id = [&[2][..], &[0; 4], &[0, 0, 0, 1], &[7; 16]].concat();
    let version =
        [&[3][..], b"\0\0\0\x01s", &[0, 0, 0, 1], &[0, 0, 0, 1], &[0], &9_i64.to_be_bytes()].concat();
    assert_eq!(layout(registration("s", 7, "{}".into())), [vec![0, 0, 0, 3], content, id, version].concat());
    let imported = [&[6][..], b"\0\0\0\x06:.old:", &[0, 0, 0, 5], &[7; 16]].concat();
    assert_eq!(populated_broker().state().snapshot().pop().unwrap().1, imported);
    let configure = Command::Configure {
        scope: "s".into(),
        level: Some(Some(Level::Full)),
        normalize: None,
        lenient: None,
    };
    assert_eq!(layout(configure), b"\0\0\0\x01\x04\0\0\0\x01s\x01\x05\0\0\0");
}

#[test]
fn unknown_tags_are_attributed_to_a_newer_release() {
    let input = |bytes: &'static [u8]| PayloadReader::new(bytes.into());
    let errors = [
        RegistryFormat::get::<Change>(&mut input(&[0, 0, 0, 1, 99])).unwrap_err(),
        RegistryFormat::get::<Change>(&mut input(b"\0\0\0\x01\x04\0\0\0\x01s\x01\x63\0\0")).unwrap_err(),
        RegistryFormat::get::<Command>(&mut input(&[99])).unwrap_err(),
        RegistryFormat::get::<Outcome>(&mut input(&[99])).unwrap_err(),
        Registry::default().restore(vec![99].into(), vec![99].into()).unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains("newer"), "{error}");
    }
}

#[test]
fn a_version_from_before_the_limits_on_patterns_is_still_found() {
    let (b, schema) = (Broker::default(), json!({"pattern": r"\d".repeat(1001)}));
    decide(&mut b.controller.lock(), &registration("old", 1, schema.to_string()));
    let request = json!({"schemaType": "JSON", "schema": format!("{schema:#}")});
    assert_eq!(b.ok("POST /subjects/old", &request)["id"], 1);
    assert_eq!(b.register("old", &request), (1, 1));
    assert!(b.fails(42201, "POST /subjects/new/versions", &request).contains("use a repetition"));
}

#[test]
fn a_registered_proto3_file_with_features_is_still_found() {
    let text = "syntax = 'proto3'; option features.field_presence = EXPLICIT; message M { int32 n = 1; }";
    let stored = Schema::parse(SchemaType::Protobuf, text, Vec::new()).unwrap().text().to_owned();
    let Command::Register(mut old) = registration("old", 1, stored) else { unreachable!() };
    Arc::get_mut(&mut old.content).unwrap().format = Format::Protobuf;
    let (b, request) = (Broker::default(), json!({"schemaType": "PROTOBUF", "schema": text}));
    decide(&mut b.controller.lock(), &Command::Register(old));
    assert_eq!(b.register("old", &request), (1, 1));
    assert!(b.fails(42201, "POST /subjects/new/versions", &request).contains("features need an edition"));
}
