//! Tests of the requests that a share session builds, and of its recovery after a failure.

use super::*;
use crate::Record;

const TOPIC: Uuid = Uuid([7; 16]);

fn options() -> ShareOptions {
    ShareOptions::new("workers", ["jobs"])
}

fn wanted(indexes: &[i32]) -> BTreeSet<PartitionId> {
    indexes.iter().map(|index| (TOPIC, *index)).collect()
}

/// Returns a session after its first fetch of partitions 0 and 1, and its inbox.
fn open() -> (ShareSession, ShareResults) {
    let session = ShareSession {
        epoch: 1,
        version: 2,
        partitions: wanted(&[0, 1]),
        ..ShareSession::new(1, "workers", "me")
    };
    (session, ShareResults { topic_names: [(TOPIC, "jobs".to_owned())].into(), ..ShareResults::default() })
}

fn record(session: &ShareSession, partition: i32, offset: i64) -> ShareRecord {
    ShareRecord {
        of: TopicPartition::new("jobs", partition),
        record: Record { offset, ..Record::default() },
        delivery_count: 1,
        topic_id: TOPIC,
        session: session.id,
    }
}

#[test]
fn acknowledgements_go_with_the_next_fetch() {
    let (mut session, _) = open();
    session.add(&record(&session, 0, 5), Acknowledgement::Accept).unwrap();
    let Some(SessionRequest::Fetch(request)) = session.fetch(wanted(&[0]), &options(), Duration::ZERO) else {
        panic!("it fetches");
    };
    assert_eq!(request.topics[0].partitions[0].acknowledgement_batches[0].first_offset, 5);
    assert_eq!(request.forgotten_topics_data[0].partitions, [1]);
    assert!(session.has_outstanding_acks());
    assert!(session.fetch(wanted(&[0]), &options(), Duration::ZERO).is_none(), "one request at a time");
}

#[test]
fn renewals_and_leaving_partitions_are_acknowledged_first() {
    for (partition, acknowledgement) in [(0, Acknowledgement::Renew), (1, Acknowledgement::Accept)] {
        let (mut session, _) = open();
        session.add(&record(&session, partition, 5), acknowledgement).unwrap();
        let Some(SessionRequest::Acknowledge(request)) =
            session.fetch(wanted(&[0]), &options(), Duration::ZERO)
        else {
            panic!("it acknowledges");
        };
        assert_eq!(request.is_renew_ack, acknowledgement == Acknowledgement::Renew);
    }
}

#[test]
fn a_lost_session_fails_its_acknowledgements_and_opens_again() {
    let (mut session, mut inbox) = open();
    let (sent, late) = (record(&session, 0, 5), record(&session, 1, 9));
    inbox.records.push_back(record(&session, 1, 10));
    session.add(&sent, Acknowledgement::Accept).unwrap();
    assert!(session.acknowledge().is_some());
    let code = ErrorCode::INVALID_SHARE_SESSION_EPOCH;
    session.receive(
        Err(Error::Refused { what: String::new(), code, message: None }),
        &mut inbox,
        Duration::ZERO,
    );

    assert!(inbox.records.is_empty() && inbox.deferred_error.is_none() && inbox.needs_refresh);
    assert_eq!(inbox.acknowledged.check().unwrap_err().code(), Some(code));
    let error = session.add(&late, Acknowledgement::Accept).unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::SHARE_SESSION_NOT_FOUND));
    assert!(session.fetch(wanted(&[0]), &options(), Duration::ZERO).is_none(), "it backs off");
    let Some(SessionRequest::Fetch(request)) =
        session.fetch(wanted(&[0]), &options(), FETCH_BACKOFF.initial())
    else {
        panic!("it fetches");
    };
    assert_eq!((request.share_session_epoch, request.forgotten_topics_data.len()), (OPEN_EPOCH, 0));
    assert!(!session.has_outstanding_acks());
}
