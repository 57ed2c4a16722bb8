//! Transactions: what is committed is read, what is aborted is not, and of two producers with one transactional id the second counts.

use klamm_conformance::{Read, Record, unique};
use serde_json::json;

use crate::script::{Script, Supported};

with_each_client!(script, without: []);

fn offsets(records: &[Read]) -> Vec<i64> {
    records.iter().map(|read| read.offset).collect()
}

fn script(run: &mut Script) -> Supported {
    let (topic, id) = (run.topic.clone(), unique("transactional"));
    let how = |member, end| json!({"member": member, "transactional_id": id, "end": end});
    let transact = |run: &mut Script, member, count, end| {
        run.client.transact(&topic, &Record::text(count, "transacted"), how(member, end))
    };
    transact(run, "a", 3, "commit").expect("committed");
    transact(run, "a", 2, "abort").expect("aborted");
    transact(run, "a", 1, "commit").expect("committed");
    let committed = run.client.consume_as(&run.topic, "earliest", 4, true);
    assert_eq!(offsets(&committed), [0, 1, 2, 7], "markers take an offset each");
    let all = run.client.consume_as(&run.topic, "earliest", 6, false);
    run.report(format!("all: {:?}", offsets(&all)));

    transact(run, "a", 1, "leave").expect("left open");
    transact(run, "b", 1, "commit").expect("the other was aborted");
    let fenced = transact(run, "a", 1, "commit");
    assert!(fenced.is_err(), "it was fenced");
    transact(run, "b", 1, "commit").expect("not disturbed");
    let committed = run.client.consume_as(&run.topic, 7, 3, true);
    run.report(format!("committed: {:?}", offsets(&committed)));
    Ok(())
}
