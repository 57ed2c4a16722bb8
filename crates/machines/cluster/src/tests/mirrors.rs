//! Mirrors, and which topics they keep read-only.

use super::*;
use crate::{MirrorChange, MirrorPhase, MirrorSettings, MirroredTopic};

impl Story {
    /// Whether the change was made. A snapshot keeps it.
    fn mirror(&mut self, change: MirrorChange) -> bool {
        let reply = self.tell(Command::Mirror("m".to_owned(), change));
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
fn needs_the_format_level() {
    let reply = Story::begin().tell(Command::Mirror("m".to_owned(), settings()));
    assert!(matches!(reply, Reply::LevelTooLow(_)), "{reply:?}");
}

#[test]
fn a_topic_is_read_only_until_its_promotion_which_is_final() {
    let mut story = Story::with_three_shards();
    let topic = story.0.topic(TopicId([1; 16])).unwrap().clone();
    let entry = |id, phase| {
        MirrorChange::Topic(topic.name.to_string(), MirroredTopic { id, source_id: [7; 16], phase })
    };
    assert!(!story.mirror(entry(topic.id, MirrorPhase::Mirroring)));
    assert!(story.mirror(settings()) && story.mirror(MirrorChange::Imported("acl".to_owned(), true)));
    assert!(!format!("{:?}", story.0).contains("hunter2"));
    for phase in [MirrorPhase::Mirroring, MirrorPhase::Failed("why".to_owned()), MirrorPhase::Promoting] {
        assert!(story.mirror(entry(topic.id, phase)));
        assert_eq!(story.0.mirror_of(&topic), Some("m"));
        assert!(!story.mirror(MirrorChange::Remove));
        assert!(!story.mirror(entry(TopicId([2; 16]), MirrorPhase::Mirroring)));
    }
    assert!(!story.mirror(entry(topic.id, MirrorPhase::Mirroring)));
    assert!(story.mirror(entry(topic.id, MirrorPhase::Promoted)));
    assert_eq!(story.0.mirror_of(&topic), None);
    assert!(story.mirror(MirrorChange::Remove) && story.0.mirrors().is_empty());
}
