//! Every client gets only the records that it requests in its client id, and gets on where none are.

use std::{thread, time::Duration};

use klamm_conformance::{Broker, Client, Raw, Read, Record, Tool, batch, offsets_from, unique};
use serde_json::json;

with_each_client!(check);

const COUNT: usize = 200;

/// Records of which every fourth is for Europe.
fn records() -> Vec<Record> {
    let region = |index| if index % 4 == 0 { "eu" } else { "us" };
    let mut records = Record::text(COUNT, "filtered");
    for (index, record) in records.iter_mut().enumerate() {
        record.headers = vec![("region".to_owned(), Some(region(index).into()))];
    }
    records
}

/// The offsets of Europe in a transaction of ten records that begins at `begin`.
fn wanted_from(begin: i64) -> impl Iterator<Item = i64> {
    let before = begin / 11 * 10;
    (0..10).filter(move |at| (before + at) % 4 == 0).map(move |at| begin + at)
}

/// Nothing else comes for longer than clients take for a moment.
fn comes_after_many_others(tool: Tool, address: &str) {
    let topic = unique("late");
    let mut raw = Raw::connect(address);
    raw.create(&topic, 1, &[]);
    let mut client = Client::start_named(tool, address, "patient?where=value = 'wanted'");
    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..80 {
                raw.append(&topic, 0, batch(&["a", "b"]));
                thread::sleep(Duration::from_millis(100));
            }
            raw.append(&topic, 0, batch(&["c", "wanted"]));
        });
        let read = client.consume(&topic, "earliest", 1);
        assert_eq!((read.len(), read[0].offset), (1, 161), "{tool:?}");
    });
}

fn check(tool: Tool) {
    let broker = Broker::start();
    comes_after_many_others(tool, broker.addr());
    let id = "billing?where=header.region = 'eu' and value like '%'";
    let mut client = Client::start_named(tool, broker.addr(), id);
    for compression in ["none", "lz4"] {
        let topic = unique(compression);
        let mut records = records();
        // Whole requests of nothing at the begin, in the middle, and at the end.
        let foreign = Record::text(20, "foreign");
        records.splice(0..0, foreign.iter().cloned());
        records.splice(120..120, foreign.iter().cloned());
        records.extend(foreign);
        for some in records.chunks(20) {
            client.produce(&topic, some, json!({"compression": compression}));
        }
        let wanted =
            |read: &Read| read.record.headers.iter().any(|(_, value)| value.as_deref() == Some(b"eu"));
        let expected: Vec<_> = offsets_from(0, &records).into_iter().filter(wanted).collect();
        assert_eq!(expected.len(), COUNT / 4);
        let same = |read: &[Read], expected: &[Read]| {
            let offsets = |all: &[Read]| all.iter().map(|read| read.offset).collect::<Vec<_>>();
            assert_eq!(offsets(read), offsets(expected), "{tool:?} {compression}");
            assert!(read == expected, "{tool:?} {compression}: {read:?}");
        };
        same(&client.consume(&topic, "earliest", expected.len()), &expected);
        let middle = expected[10].offset + 1;
        same(&client.consume(&topic, middle, expected.len() - 11), &expected[11..]);
    }

    // Of transactions, too: what was aborted does not come, and what follows does.
    let (topic, all) = (unique("transacted"), records());
    for (some, end) in all.chunks(10).zip(["commit", "abort", "abort", "commit", "abort", "commit"]) {
        let how = json!({"member": "a", "transactional_id": topic, "end": end});
        client.transact(&topic, some, how).expect("it ends");
    }
    // Each end takes an offset, too.
    let expected: Vec<i64> = [0, 33, 55].iter().flat_map(|begin| wanted_from(*begin)).collect();
    let read = client.consume_as(&topic, "earliest", expected.len(), true);
    assert_eq!(read.iter().map(|read| read.offset).collect::<Vec<_>>(), expected, "{tool:?}");
}
