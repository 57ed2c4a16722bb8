//! Property tests over random sequences of actions. Generations never decrease, the leader is a member, each request gets one response
//! (`Story` checks that), the members of a stable group have assignments, and the coordinator's state matches the recorded state whenever
//! no command is in flight.

use proptest::{prelude::*, sample::select};

use super::story::Story;
use crate::{GroupConfig, GroupState};

const MEMBERS: [&str; 5] = ["a", "b", "c", "d", "e"];
const MEMBER_ACTIONS: [&str; 16] = [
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

fn classic_action() -> impl Strategy<Value = String> {
    let member =
        (select(&MEMBERS), select(&MEMBER_ACTIONS)).prop_map(|(actor, verb)| format!("{actor} {verb}"));
    prop_oneof![4 => member, 1 => select(&EVENTS).prop_map(str::to_owned)]
}

fn assert_invariants(story: &Story) {
    let Some(description) = story.coordinator.describe("g") else { return };
    if description.state == GroupState::Stable {
        assert!(
            description.members.iter().all(|member| !member.assignment.is_empty()),
            "all have assignments"
        );
    }
    let Some((state, generation, leader)) = story.coordinator.state_summary("g").filter(|_| story.is_idle())
    else {
        return;
    };
    let recorded = story.machine.get("g").and_then(|group| group.generation());
    match state {
        GroupState::Stable => {
            let recorded = recorded.expect("a stable group is recorded");
            assert_eq!((recorded.id, &recorded.leader), (generation, &leader));
            let ids = recorded.members.iter().map(|member| (&member.id, &member.assignment));
            assert!(ids.eq(description.members.iter().map(|member| (&member.id, &member.assignment))));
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
    fn invariants_hold_for_random_actions(actions in prop::collection::vec(classic_action(), 1..80)) {
        let config = GroupConfig {
            members_max: 4,
            offsets_retention_ms: 1_200_000,
            new_member_join_timeout_ms: 40_000,
            ..GroupConfig::default()
        };
        let mut story = Story::new(config);
        story.has_unique_ids = true;
        let mut before = None;
        for action in actions {
            story.perform(&action);
            assert_invariants(&story);
            let generation = story.coordinator.state_summary("g").map(|(_, generation, _)| generation);
            if action != "fails over" {
                assert!(before.zip(generation).is_none_or(|(before, now)| before <= now), "generations rise");
            }
            before = generation;
        }
        story.end();
    }
}

const CLASSIC_ACTIONS: [&str; 9] = [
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
const CONSUMER_ACTIONS: [&str; 11] = [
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

fn mixed_action() -> impl Strategy<Value = String> {
    let action = |(actor, verb)| format!("{actor} {verb}");
    prop_oneof![
        3 => (select(&["a", "b", "c"]), select(&CLASSIC_ACTIONS)).prop_map(action),
        3 => (select(&["x", "y", "z"]), select(&CONSUMER_ACTIONS)).prop_map(action),
        2 => select(&EVENTS).prop_map(str::to_owned),
        1 => select(&["topics t=4,u=2", "topics t=6", "3s"]).prop_map(str::to_owned),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(400) })]

    #[test]
    fn no_partition_has_two_owners_in_a_mixed_group(actions in prop::collection::vec(mixed_action(), 1..80)) {
        let mut story = Story::new(GroupConfig::default());
        story.has_unique_ids = true;
        for action in actions {
            story.perform(&action);
            let Some(group) = story.machine.get("g").and_then(|group| group.consumer()) else { continue };
            let mut owned = crate::Partitions::new();
            for (_, member) in group.members() {
                assert!(member.progress.assigned.keys().all(|partition| owned.insert(*partition)));
                assert!(member.progress.epoch <= group.assignment_epoch());
            }
        }
        story.perform("flow");
        story.perform("free");
        story.perform("10m");
        assert!(story.machine.get("g").is_none_or(|group| !group.has_members()), "silent members are removed");
        story.end();
    }
}
