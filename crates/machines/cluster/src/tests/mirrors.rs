//! Tests of mirrors, and of which topics they keep read-only.

use super::*;
use crate::{MirrorChange, MirrorPhase, MirrorSettings, MirroredTopic};

impl Harness {
    /// Submits a change to mirror "m", and checks that a snapshot restores the mirrors. Returns true if the change was applied.
    fn mirror(&mut self, change: MirrorChange) -> bool {
        let reply = self.submit(Command::Mirror("m".to_owned(), change));
        let mut restored = Cluster::default();
        for (key, value) in self.0.snapshot() {
            restored.restore(key, value).unwrap();
        }
        assert_eq!(restored.mirrors(), self.0.mirrors());
        reply == Reply::Mirrored(true)
    }
}

fn settings() -> MirrorChange {
    MirrorChange::Set(MirrorSettings("hunter2".into()))
}

#[test]
fn a_topic_is_read_only_until_its_promotion_which_is_final() {
    let mut harness = Harness::with_three_shards();
    let topic = harness.0.topic(TopicId([1; 16])).unwrap().clone();
    let entry = |id, phase| {
        MirrorChange::Topic(topic.name.to_string(), MirroredTopic { id, source_id: [7; 16], phase })
    };
    assert!(!harness.mirror(entry(topic.id, MirrorPhase::Mirroring)));
    assert!(harness.mirror(settings()) && harness.mirror(MirrorChange::Imported("acl".to_owned(), true)));
    assert!(!format!("{:?}", harness.0).contains("hunter2"));
    for phase in [MirrorPhase::Mirroring, MirrorPhase::Failed("why".to_owned()), MirrorPhase::Promoting] {
        assert!(harness.mirror(entry(topic.id, phase)));
        assert_eq!(harness.0.mirror_of(&topic), Some("m"));
        assert!(!harness.mirror(MirrorChange::Remove));
        assert!(!harness.mirror(entry(TopicId([2; 16]), MirrorPhase::Mirroring)));
    }
    assert!(!harness.mirror(entry(topic.id, MirrorPhase::Mirroring)));
    assert!(harness.mirror(entry(topic.id, MirrorPhase::Promoted)));
    assert_eq!(harness.0.mirror_of(&topic), None);
    assert!(harness.mirror(MirrorChange::Remove) && harness.0.mirrors().is_empty());
}
