//! A member of the share group. It sends heartbeats, and meanwhile has sessions with the leaders of its partitions, one after the other.

use std::cell::RefCell;

use klamm_protocol::{ErrorCode, ShareGroupHeartbeatRequest};

use super::{GROUP, Queue, TOPIC, session::Session};
use crate::{
    client::{Client, Lost},
    guide::Guide,
};

/// The member epochs that join and leave.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
/// The longest pause between heartbeats.
const HEARTBEAT_MS_MAX: u64 = 400;

/// One process after the other, each with a member id of its own, until the queue is empty.
pub(super) async fn run(queue: &Queue, mut guide: Guide) {
    let name = guide.name.clone();
    let mut heartbeats = guide.another(format!("{name}-heartbeats"));
    let mut restarts = 0;
    while !queue.is_over.get() {
        let member = Member { queue, id: format!("{name}-{restarts}"), assigned: RefCell::default() };
        tokio::select! { biased;
            () = member.work(&mut guide) => {}
            () = member.stay(&mut heartbeats) => {}
        }
        if queue.has_faults() {
            member.end(&mut guide).await;
        }
        restarts += 1;
    }
}

struct Member<'a> {
    queue: &'a Queue,
    id: String,
    /// The indexes of its partitions.
    assigned: RefCell<Vec<i32>>,
}

impl Member<'_> {
    /// Until the process ends.
    async fn work(&self, guide: &mut Guide) {
        let mut turn = guide.rng.within(0..12) as usize;
        while !self.queue.is_over.get() {
            guide.pause(50).await;
            let assigned = self.assigned.borrow().clone();
            if assigned.is_empty() {
                continue;
            }
            turn += 1;
            let client = guide.leader(TOPIC, assigned[turn % assigned.len()]).await;
            let result = Session::new(self.queue, &self.id, guide, client, assigned).run().await;
            if let Err(lost) = result {
                guide.log.note(&guide.name, format_args!("lost its connection: {lost}"));
                self.queue.lost(&lost);
            }
            if self.queue.has_faults() && guide.rng.one_in(10) {
                return;
            }
        }
    }

    /// Sends heartbeats until the queue is empty.
    async fn stay(&self, guide: &mut Guide) {
        let mut epoch = JOIN;
        while !self.queue.is_over.get() {
            let mut client = guide.coordinator(GROUP).await;
            if let Err(lost) = self.send_heartbeats(guide, &mut client, &mut epoch).await {
                self.queue.lost(&lost);
            }
            guide.pause(100).await;
        }
    }

    /// Until the first error. Only the first heartbeat names the topic, and so requests the assignment.
    async fn send_heartbeats(
        &self,
        guide: &mut Guide,
        client: &mut Client,
        epoch: &mut i32,
    ) -> Result<(), Lost> {
        let mut request = self.request(*epoch);
        request.subscribed_topic_names = Some(vec![TOPIC.into()]);
        loop {
            let reply = client.call(1, &request).await?;
            let response = reply.decode::<ShareGroupHeartbeatRequest<'_>>()?;
            if is_fenced(response.error_code, guide) {
                guide.log.count("work: share members fenced", 1);
                *epoch = JOIN;
                self.assigned.borrow_mut().clear();
                return Ok(());
            }
            if response.error_code.is_err() {
                self.queue.expect_retriable("a heartbeat", response.error_code);
                return Ok(());
            }
            if let Some(assignment) = &response.assignment {
                let topics = assignment.topic_partitions.iter();
                let assigned: Vec<i32> = topics.flat_map(|topic| &topic.partitions).copied().collect();
                guide.log.note(&guide.name, format_args!("is assigned {assigned:?}"));
                *self.assigned.borrow_mut() = assigned;
            }
            *epoch = response.member_epoch;
            request = self.request(*epoch);
            guide.pause(HEARTBEAT_MS_MAX).await;
        }
    }

    /// It dies, or leaves. It sends one request, as a closing client does.
    async fn end(&self, guide: &mut Guide) {
        if guide.rng.one_in(2) {
            guide.log.count("share member dies", 1);
        } else {
            guide.log.count("work: share members that left", 1);
            let mut client = guide.coordinator(GROUP).await;
            match self.leave(&mut client).await {
                Ok(error) if is_fenced(error, guide) => {}
                Ok(error) => self.queue.expect_retriable("leaving", error),
                Err(lost) => self.queue.lost(&lost),
            }
        }
        guide.pause(1000).await;
    }

    async fn leave(&self, client: &mut Client) -> Result<ErrorCode, Lost> {
        let reply = client.call(1, &self.request(LEAVE)).await?;
        let response = reply.decode::<ShareGroupHeartbeatRequest<'_>>()?;
        Ok(response.error_code)
    }

    fn request(&self, member_epoch: i32) -> ShareGroupHeartbeatRequest<'static> {
        ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone().into(),
            member_epoch,
            ..Default::default()
        }
    }
}

/// Whether the error says that the coordinator does not know this member in this epoch.
fn is_fenced(error: ErrorCode, guide: &Guide) -> bool {
    match error {
        ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH => true,
        // A replaced coordinator may know only the time before the group.
        ErrorCode::GROUP_ID_NOT_FOUND => guide.brokers > 1,
        _ => false,
    }
}
