//! Whatever happens: generations rise, the leader is a member, requests are answered once (the story checks that),
//! members of a stable group have assignments, and what members see of a quiet group is what is recorded.

use proptest::{prelude::*, sample::select};

use super::story::Story;
use crate::{GroupConfig, GroupState};

const MEMBERS: [&str; 5] = ["a", "b", "c", "d", "e"];
const DEEDS: [&str; 16] = [
    "joins",
    "joins",
    "joins v4",
    "joins anew",
    "joins static=i",
    "joins static=i anew",
    "joins static=j v9 anew",
    "joins topics=u",
    "joins knows=rr,range",
    "joins knows=rr anew",
    "assigns",
    "assigns",
    "assigns",
    "beats",
    "leaves",
    "commits t:0=1",
];
const EVENTS: [&str; 17] = [
    "1s",
    "3s",
    "3s",
    "10s",
    "60s",
    "10m",
    "hold",
    "flow",
    "flow",
    "full",
    "free",
    "free",
    "fails over",
    "deletes group",
    "deletes t:0",
    "removes i,j",
    "- commits t:0=2",
];

fn deed() -> impl Strategy<Value = String> {
    let member = (select(&MEMBERS), select(&DEEDS)).prop_map(|(who, what)| format!("{who} {what}"));
    prop_oneof![4 => member, 1 => select(&EVENTS).prop_map(str::to_owned)]
}

fn invariants(story: &Story) {
    let Some(seen) = story.coordinator.describe("g") else { return };
    if seen.state == GroupState::Stable {
        assert!(seen.members.iter().all(|member| !member.assignment.is_empty()), "all have assignments");
    }
    let Some((state, generation, leader)) = story.coordinator.look("g").filter(|_| story.is_quiet()) else {
        return;
    };
    let recorded = story.machine.get("g").and_then(|group| group.generation());
    match state {
        GroupState::Stable => {
            let recorded = recorded.expect("a stable group is recorded");
            assert_eq!((recorded.id, &recorded.leader), (generation, &leader));
            let ids = recorded.members.iter().map(|member| (&member.id, &member.assignment));
            assert!(ids.eq(seen.members.iter().map(|member| (&member.id, &member.assignment))));
        }
        GroupState::Empty => {
            assert!(recorded.is_none_or(|recorded| recorded.members.is_empty() && recorded.id == generation));
        }
        _ => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(400) })]

    #[test]
    fn whatever_happens(deeds in prop::collection::vec(deed(), 1..80)) {
        let config = GroupConfig {
            members_max: 4,
            offsets_retention_ms: 1_200_000,
            new_member_join_timeout_ms: 40_000,
            ..GroupConfig::default()
        };
        let mut story = Story::new(config);
        story.random = true;
        let mut before = None;
        for deed in deeds {
            story.tell(&deed);
            invariants(&story);
            let generation = story.coordinator.look("g").map(|(_, generation, _)| generation);
            if deed != "fails over" {
                assert!(before.zip(generation).is_none_or(|(before, now)| before <= now), "generations rise");
            }
            before = generation;
        }
        story.end();
    }
}

const CLASSIC_DEEDS: [&str; 9] = [
    "joins",
    "joins v4",
    "joins static=i anew",
    "joins owns=t:0+t:1",
    "syncs a=t:0+t:1,b=t:2+t:3",
    "syncs",
    "beats",
    "leaves",
    "commits t:0=1",
];
const CONSUMER_DEEDS: [&str; 11] = [
    "polls",
    "polls owns=",
    "polls owns=t:0+t:2",
    "polls epoch=0",
    "polls epoch=0 static=i",
    "polls epoch=-1",
    "polls epoch=-2",
    "polls topics=u assignor=range",
    "polls regex=r matches=t,u",
    "polls regex=",
    "commits t:0=1 v9",
];

fn mixed_deed() -> impl Strategy<Value = String> {
    let deed = |(who, what)| format!("{who} {what}");
    prop_oneof![
        3 => (select(&["a", "b", "c"]), select(&CLASSIC_DEEDS)).prop_map(deed),
        3 => (select(&["x", "y", "z"]), select(&CONSUMER_DEEDS)).prop_map(deed),
        2 => select(&EVENTS).prop_map(str::to_owned),
        1 => select(&["topics t=4,u=2", "topics t=6", "3s"]).prop_map(str::to_owned),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(400) })]

    #[test]
    fn no_partition_has_two_owners_in_a_mixed_group(deeds in prop::collection::vec(mixed_deed(), 1..80)) {
        let mut story = Story::new(GroupConfig::default());
        story.random = true;
        for deed in deeds {
            story.tell(&deed);
            let Some(group) = story.machine.get("g").and_then(|group| group.consumer()) else { continue };
            let mut owned = crate::Partitions::new();
            for (_, member) in group.members() {
                assert!(member.progress.assigned.keys().all(|partition| owned.insert(*partition)));
                assert!(member.progress.epoch <= group.assignment_epoch());
            }
        }
        story.tell("flow");
        story.tell("free");
        story.tell("10m");
        assert!(story.machine.get("g").is_none_or(|group| !group.has_members()), "silent members are removed");
        story.end();
    }
}
