//! Offsets that a producer commits in its transactions.

use klamm_conformance::{Record, Tool, unique};
use serde_json::json;

use crate::script::{Script, Told, UNSUPPORTED};

with_each_client!(script, without: [Tool::FranzGo]);

fn script(run: &mut Script) -> Told {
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
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(20);
        while run.committed().first().map(|(_, at, _)| *at) != Some(wanted) {
            assert!(std::time::Instant::now() < deadline, "{end} {offset}: {:?}", run.committed());
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
        let committed = run.committed();
        run.tell(format!("{end} {offset}: {committed:?}"));
    }
    Ok(())
}
