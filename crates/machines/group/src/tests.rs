//! Stories of groups: what is done, and what is answered. `story` has the words.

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
mod syncing;
mod transactional;
