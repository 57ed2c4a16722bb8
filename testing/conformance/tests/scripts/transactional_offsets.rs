//! Offsets that a producer commits in its transactions.

use klamm_conformance::{Record, Tool, unique};
use klamm_testing::eventually;
use serde_json::json;

use crate::script::{Script, Supported, UNSUPPORTED};

with_each_client!(script, without: [Tool::FranzGo]);

fn script(run: &mut Script) -> Supported {
    let (topic, id) = (run.topic.clone(), unique("transactional"));
    for (offset, end) in [(5, "commit"), (7, "abort"), (9, "commit")] {
        let how = json!({
            "member": "a", "transactional_id": id, "end": end, "group": run.group, "offsets": [[0, offset, ""], [1, offset + 1, ""]],
        });
        match run.client.transact(&topic, &Record::text(2, "transacted"), how) {
            Ok(()) => {}
            Err(refusal) => match refusal.unsupported {
                Some(what) => return Err(format!("{UNSUPPORTED}{what}")),
                None => panic!("{refusal:?}"),
            },
        }
        // The group may hear of the end a little later.
        let wanted = if end == "abort" { 5 } else { offset };
        eventually(|| match run.committed() {
            committed if committed.first().map(|(_, at, _)| *at) == Some(wanted) => Ok(()),
            committed => Err(format!("{end} {offset}: {committed:?}")),
        });
        let committed = run.committed();
        run.report(format!("{end} {offset}: {committed:?}"));
    }
    Ok(())
}
