//! The encoding of a [`DeliveryRequest`] and its reply, for calls from a partition's leader to the group's coordinator.

use klamm_machine::{Corrupt, codec};

use super::{
    AcknowledgeError, Acknowledgement, DeadLetterRange, Delivered, DeliveryRequest, DeliveryRules,
    PartitionAvailability, PartitionDelivery, RetryBackoff, WindowSummary,
};
use crate::codec::GroupFormat;

const UNKNOWN_CHOICE: Corrupt = Corrupt::Unknown("an unknown choice in a share group's call");

codec! {
    in GroupFormat;
    struct DeliveryRequest { group, member, session, offer, rules, splits_batches, is_final, partitions }
    struct DeliveryRules { lock_ms, deliveries_max, locks_max, has_dead_letter_topic; backoff = RetryBackoff::default() }
    struct RetryBackoff { initial_ms, max_ms }
    struct PartitionDelivery {
        id, leader_epoch, log_start, reset_offset, acknowledged, unsent, archived, skipped, offered,
    }
    enum Acknowledgement {
        0 => Gap,
        1 => Accept,
        2 => Release,
        3 => Reject,
        4 => Renew,
    } else UNKNOWN_CHOICE;

    struct Delivered { acknowledged, acquired, availability }
    enum Result<(), AcknowledgeError> {
        0 => Ok(nothing),
        _ => Err(error),
    };
    enum AcknowledgeError {
        1 => NotAcquired,
        2 => PastAcquired,
    } else UNKNOWN_CHOICE;
    enum PartitionAvailability {
        0 => Unsubscribed,
        1 => Unset,
        2 => Known(summary),
    } else Corrupt::Unknown("an unknown state of a share partition");
    struct WindowSummary { version, available, locks_free, expires_in_ms, dead_letters }
    struct DeadLetterRange { offsets, deliveries, cause }
}
