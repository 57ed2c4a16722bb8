//! Fetches of clients that want some of the records only (docs/use/filters.md).

use std::thread;
use std::time::{Duration, Instant};

use klamm_conformance::{Raw, Server, batch, records, to_fetch, unique};
use klamm_protocol::fetch::PartitionData;
use klamm_protocol::{ErrorCode, FetchRequest};
use klamm_records::{BatchBuilder, Codec, Compression, HEAD_BYTES, batches_lenient, compress, crc32c};

use crate::pair;

fn named(address: &str, client_id: &str) -> Raw {
    let mut raw = Raw::connect(address);
    client_id.clone_into(&mut raw.client_id);
    raw
}

/// Where a client goes on after this.
fn next(data: &PartitionData<'_>) -> Option<i64> {
    let bytes: Vec<u8> = data.records.as_ref()?.pieces().collect::<Vec<_>>().concat();
    batches_lenient(&bytes.into()).last().map(|raw| raw.expect("a batch").header().next_offset())
}

/// Returns the records that clients show, which excludes markers.
fn shown(data: &PartitionData<'_>) -> Vec<(i64, String)> {
    records(data).into_iter().filter(|(_, value)| value != "\0\0\0\0\0\0").collect()
}

#[test]
fn filtered_out_records_do_not_end_a_long_poll() {
    let (broker, mut raw) = pair();
    let topic = unique("waiting");
    raw.create(&topic, 1, &[]);
    let mut reader = named(broker.addr(), "reader?where=value = 'wanted'");
    let waiting = |max_wait_ms, from| FetchRequest { max_wait_ms, ..to_fetch(&topic, 0, from) };
    let began = Instant::now();
    thread::scope(|scope| {
        scope.spawn(|| {
            for value in ["other", "another", "wanted"] {
                thread::sleep(Duration::from_millis(300));
                raw.append(&topic, 0, batch(&[value]));
            }
        });
        let response = reader.call(12, &waiting(30_000, 0)).responses.remove(0).partitions.remove(0);
        assert_eq!((shown(&response), next(&response)), (vec![(2, "wanted".to_owned())], Some(3)));
    });
    assert!(began.elapsed() >= Duration::from_millis(900));

    // When the time is up, the client learns that it need not look there again.
    raw.append(&topic, 0, batch(&["a", "b", "c"]));
    raw.append(&topic, 0, batch(&["d"]));
    let response = reader.call(12, &waiting(200, 3)).responses.remove(0).partitions.remove(0);
    assert_eq!((shown(&response), next(&response)), (vec![], Some(7)));
    let response = reader.call(12, &waiting(0, 7)).responses.remove(0).partitions.remove(0);
    assert_eq!((shown(&response), next(&response)), (vec![], None));
}

#[test]
fn filters_select_records_or_whole_batches() {
    let (broker, mut raw) = pair();
    let topic = unique("whole");
    raw.create(&topic, 1, &[]);
    for values in [&["a", "b"][..], &["c"], &["b", "d", "b"], &["e"]] {
        raw.append(&topic, 0, batch(values));
    }
    let read = |client_id: &str, from| {
        let response = named(broker.addr(), client_id).fetch(&topic, 0, from);
        let offsets = shown(&response).iter().map(|(offset, _)| *offset).collect::<Vec<_>>();
        (offsets, next(&response))
    };
    assert_eq!(read("?where=value in ('b')", 0), (vec![1, 3, 5], Some(7)));
    assert_eq!(read("?batches-where=value in ('b')", 0), (vec![0, 1, 3, 4, 5], Some(7)));
    assert_eq!(read("?where=value = 'e'", 4), (vec![6], Some(7)));
    assert_eq!(read("?where=value = 'x'", 0), (vec![], Some(7)));
    assert_eq!(read("x", 0), (vec![0, 1, 2, 3, 4, 5, 6], Some(7)));
}

#[test]
fn json_fields_are_filtered_in_small_and_large_batches() {
    let (broker, mut raw) = pair();
    let topic = unique("fields");
    raw.create(&topic, 1, &[]);
    let order = |total: usize, note_bytes: usize| {
        format!(r#"{{"note":"{}","total":{total}}}"#, "n".repeat(note_bytes))
    };
    for total in 0..20 {
        raw.append(
            &topic,
            0,
            batch(&[order(total, if total == 10 { 600_000 } else { 1 }), "no JSON".to_owned()]),
        );
    }
    let read = |client_id: &str| {
        let data = named(broker.addr(), client_id).fetch(&topic, 0, 0);
        (shown(&data).iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), next(&data))
    };
    assert_eq!(read("?where=value.total >= 9 and value.total < 12"), (vec![18, 20, 22], Some(40)));
    assert_eq!(read("?batches-where=value.total in (3, 10)"), (vec![6, 7, 20, 21], Some(40)));
    assert_eq!(read(r#"?where=value."total?" = 3?-0"#), (vec![], Some(40)));
}

#[test]
fn malformed_batches_are_returned_unfiltered() {
    let (broker, mut raw) = pair();
    let topic = unique("odd");
    raw.create(&topic, 1, &[("klamm.validate.compressed", "false")]);
    // Two records at the same offset.
    let plain = batch(&["a", "b"]);
    let mut records = plain[HEAD_BYTES..].to_vec();
    let second = records.len() / 2;
    records[second + 3] = 0;
    let packed = compress(Compression::of(Codec::Lz4), &records).unwrap();
    let mut odd = plain[..HEAD_BYTES].to_vec();
    odd.extend_from_slice(&packed);
    let length = (odd.len() - 12) as u32;
    odd[8..12].copy_from_slice(&length.to_be_bytes());
    odd[22] = Codec::Lz4.id();
    let crc = crc32c(&odd[21..]);
    odd[17..21].copy_from_slice(&crc.to_be_bytes());
    raw.append(&topic, 0, odd);
    let response = named(broker.addr(), "?where=value = 'a'").fetch(&topic, 0, 0);
    assert_eq!((shown(&response).len(), next(&response)), (2, Some(2)));
}

#[test]
fn an_invalid_condition_is_refused_and_logged() {
    let server = Server::start(&[]);
    let mut raw = named(server.addr(), "billing?where=region = 'eu'");
    let topic = unique("bad");
    raw.create(&topic, 1, &[]);
    let response = raw.call(12, &to_fetch(&topic, 0, 0));
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::INVALID_REQUEST);
    let line = "the condition in a client id can't be read error=\"region is not a record field";
    assert!(server.log().contains(line), "{}", server.log());
}

#[test]
fn large_compressed_batches_are_filtered() {
    let (broker, mut raw) = pair();
    // The batch has 1.5 MB of small records, and a record that is filtered in several steps.
    let mut values: Vec<String> = (0..3000).map(|number| format!("{number:x<500}")).collect();
    values[2000] = "y".repeat(600_000) + "end";
    for codec in [Codec::Gzip, Codec::Lz4] {
        let topic = unique("compressed");
        raw.create(&topic, 1, &[]);
        let mut builder = BatchBuilder::new(Compression::of(codec));
        for value in &values {
            builder.push(1_790_000_000_000, None, Some(value.as_bytes()), &[]);
        }
        raw.append(&topic, 0, builder.build().unwrap());
        let offsets = |client_id: &str, from| -> Vec<i64> {
            let data = named(broker.addr(), client_id).fetch(&topic, 0, from);
            let found = shown(&data);
            assert_eq!(next(&data), Some(3000), "{codec} {client_id}");
            assert!(found.iter().all(|(offset, value)| *value == values[*offset as usize]), "{codec}");
            found.iter().map(|(offset, _)| *offset).collect()
        };
        let some = "?where=value like '7x%' or value like 'y%end' or value like '2999x%'";
        assert_eq!(offsets(some, 0), [7, 2000, 2999], "{codec}");
        assert_eq!(offsets(some, 2001), [2999], "{codec}");
        assert_eq!(offsets("?batches-where=value like '2999x%'", 0).len(), 3000, "{codec}");
        assert!(offsets("?batches-where=value like 'x%'", 0).is_empty(), "{codec}");
    }
}

#[test]
fn a_slow_filter_on_one_record_does_not_block_other_clients() {
    let server = Server::start(&[]);
    let mut raw = Raw::connect(server.addr());
    raw.create("huge", 1, &[("max.message.bytes", "20000000")]);
    raw.append("huge", 0, batch(&["a".repeat(16_000_000)]));
    // This batch is too large to be filtered on an I/O thread.
    raw.create("large", 1, &[]);
    raw.append("large", 0, batch(&["b".repeat(500_000), "wanted".to_owned()]));

    // Each pattern reads the whole record, so the fetches outlast the test. They are as many as the jobs that the broker runs at once.
    let condition = vec![format!("value like '%{}b%'", "a_".repeat(30)); 50].join(" or ");
    let jobs_max = (thread::available_parallelism().unwrap().get() / 2).clamp(1, 16);
    let mut slow_clients: Vec<Raw> =
        (0..jobs_max).map(|_| named(server.addr(), &format!("slow?where={condition}"))).collect();
    for client in &mut slow_clients {
        client.send(12, &to_fetch("huge", 0, 0));
    }
    // The slow fetches start during this wait.
    assert!(slow_clients[0].is_silent_for(Duration::from_millis(200)), "the slow fetch has ended");

    let mut other = named(server.addr(), "other?where=value = 'wanted'");
    for _ in 0..2 {
        assert_eq!(shown(&other.fetch("large", 0, 0)), [(1, "wanted".to_owned())]);
    }
    for client in &mut slow_clients {
        assert!(client.is_silent_for(Duration::from_millis(10)), "a slow fetch has ended first");
    }
}
