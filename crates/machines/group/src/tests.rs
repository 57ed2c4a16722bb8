//! Scenario tests of groups: each lists actions and the expected responses. The `story` module defines the script language.

mod consumers;
mod deliveries;
mod describing;
mod failover;
mod joining;
mod leaving;
mod machine;
mod migration;
mod notices;
mod offsets;
mod properties;
mod shares;
mod statics;
mod story;
mod streams;
mod syncing;
mod transactional;
