//! Looks at the ends of logs and at the offsets of groups, as tools for lag do. It writes nothing, so a broker that was replaced does
//! not notice by it.

use klamm_checker::{Event, Part, Poll};

use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::{Phase, Shared},
};

/// The checker's number of it.
const ONLOOKER: u32 = 2;

pub(super) struct Onlooker {
    pub(super) guide: Guide,
    pub(super) model: Shared,
    /// Groups that others commit for.
    pub(super) groups: Vec<String>,
    pub(super) topic: String,
    /// The topic's partitions, by index.
    pub(super) parts: Vec<Part>,
}

impl Onlooker {
    /// Until the producers are done.
    pub(super) async fn run(mut self) {
        while self.model.borrow().phase != Phase::Reading {
            let index = self.guide.rng.within(0..self.parts.len() as u64) as usize;
            let looked = if self.guide.rng.one_in(2) {
                let mut client = self.guide.leader(&self.topic, index as i32).await;
                self.look_at_log(&mut client, index).await
            } else {
                let group = self.guide.rng.pick(&self.groups).clone();
                let mut client = self.guide.coordinator(&group).await;
                self.look_at_group(&mut client, &group).await
            };
            if let Err(lost) = looked {
                self.model.borrow_mut().lost(&self.guide.name, &lost);
            }
            self.guide.pause(60).await;
        }
    }

    /// Several times: the broker may be replaced meanwhile.
    async fn look_at_log(&mut self, client: &mut Client, index: usize) -> Result<(), Lost> {
        while self.model.borrow().phase != Phase::Reading && !self.guide.rng.one_in(50) {
            let begun = self.model.borrow().checker.events();
            let Ok(end) = client.log_end(&self.topic, index as i32).await? else { return Ok(()) };
            self.model.borrow_mut().record(Event::Poll(Poll {
                part: self.parts[index],
                consumer: ONLOOKER,
                begun: Some(begun),
                high_watermark: Some(end),
                ..Poll::default()
            }));
            self.guide.pause(100).await;
        }
        Ok(())
    }

    async fn look_at_group(&mut self, client: &mut Client, group: &str) -> Result<(), Lost> {
        let indexes: Vec<i32> = (0..self.parts.len() as i32).collect();
        while self.model.borrow().phase != Phase::Reading && !self.guide.rng.one_in(50) {
            let begun = self.model.borrow().checker.events();
            let Ok(offsets) = client.committed(group, &self.topic, &indexes).await? else { return Ok(()) };
            for (part, offset) in self.parts.iter().zip(offsets) {
                let group = group.to_owned();
                self.model.borrow_mut().record(Event::Committed { group, part: *part, begun, offset });
            }
            self.guide.pause(100).await;
        }
        Ok(())
    }
}
