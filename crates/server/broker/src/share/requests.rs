//! Code shared by the handlers of the share group APIs.

use std::{collections::BTreeMap, time::Duration};

use klamm_group::{Event, GroupId, GroupResponse, HeartbeatResponse, MemberId, ShareOperation};
use klamm_model::{Offset, PartitionId};
use klamm_protocol::{ErrorCode, Str};

use super::{
    acknowledgements::{self, ACKNOWLEDGED_RANGES_MAX, LockRenewal},
    exchange::{FetchLimits, PartitionOutcomes, ShareRequestState},
    sessions::ShareSession,
};
use crate::{
    ShareService,
    auth::authorizer::{Operation, Resource},
    config::share_settings::ShareSettings,
    groups,
    request::{context::Routed, errors},
};

/// The maximum length of a share session's member id, which is the length of a UUID.
const MEMBER_ID_BYTES_MAX: usize = 36;

/// An error code with an optional error message.
pub(crate) type Refusal = (ErrorCode, Option<String>);

/// Checks that share groups are enabled in the cluster, and that the principal may perform `operation` on the group.
pub(crate) fn check_share_access(
    incoming: &Routed<'_, ShareService>,
    operation: Operation,
    group: &str,
) -> Result<(), Refusal> {
    if incoming.service.configs.share_version() == 0 {
        return Err((ErrorCode::UNSUPPORTED_VERSION, Some("a share group needs share.version 1".to_owned())));
    }
    match incoming.authorize(operation, Resource::Group(group)) {
        true => Ok(()),
        false => Err((ErrorCode::GROUP_AUTHORIZATION_FAILED, None)),
    }
}

/// Returns the error message for a topic's or partition's error code. Kafka's tools print it.
pub(crate) fn message(code: ErrorCode) -> &'static str {
    if code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
        errors::UNKNOWN_PARTITION_MESSAGE
    } else {
        code.text()
    }
}

/// Authorizes a ShareFetch or ShareAcknowledge request, and returns its validated group id and member id.
pub(crate) fn session_key(
    incoming: &Routed<'_, ShareService>,
    group: Option<&Str<'_>>,
    member: Option<&Str<'_>>,
) -> Result<(GroupId, MemberId), Refusal> {
    let group: &str = group.ok_or((ErrorCode::INVALID_REQUEST, None))?;
    check_share_access(incoming, Operation::Read, group)?;
    let member = member.filter(|member| (1..=MEMBER_ID_BYTES_MAX).contains(&member.len()));
    let member: &str = member.ok_or((ErrorCode::INVALID_REQUEST, None))?;
    Ok((group.into(), member.into()))
}

impl ShareService {
    /// Sends an operation on a share group's members or offsets to the group's coordinator, and returns the result.
    pub(crate) async fn call_share_coordinator(
        &self,
        group: &str,
        operation: ShareOperation,
    ) -> Result<HeartbeatResponse, Refusal> {
        if group.is_empty() {
            return Err((ErrorCode::INVALID_GROUP_ID, Some("The group id is invalid.".to_owned())));
        }
        let id = GroupId::from(group);
        match self
            .coordinators
            .ask_coordinator(group, move |token| Event::Share(token, id, operation))
            .await?
        {
            GroupResponse::Share(result) => {
                result.map_err(|refusal| (groups::wire_code(refusal.error), refusal.message))
            }
            _ => Err((ErrorCode::UNKNOWN_SERVER_ERROR, None)),
        }
    }
}

/// A partition's acknowledgement batches as they are on the wire: first offset, last offset and acknowledge types.
pub(crate) type AcknowledgementBatches<'a> = Vec<(Offset, Offset, &'a [i8])>;

impl<'a> ShareRequestState<'a> {
    /// Creates an exchange that only acknowledges. If the request lists a partition twice, the acknowledgements are merged.
    pub(crate) fn new<'b>(
        (incoming, session, settings): (&'a Routed<'a, ShareService>, &'a ShareSession, &'a ShareSettings),
        named: impl Iterator<Item = (PartitionId, AcknowledgementBatches<'b>)>,
        announces_renewal: bool,
        is_final: bool,
    ) -> Self {
        let renewal = match (announces_renewal, settings.allows_renewal) {
            (false, _) => LockRenewal::Unannounced,
            (true, false) => LockRenewal::Disabled,
            (true, true) => LockRenewal::Allowed,
        };
        let mut merged = BTreeMap::<PartitionId, AcknowledgementBatches<'b>>::new();
        named
            .filter(|(_, batches)| !batches.is_empty())
            .for_each(|(id, batches)| merged.entry(id).or_default().extend(batches));
        let (mut acknowledgements, mut outcomes) = (BTreeMap::new(), PartitionOutcomes::new());
        let mut ranges_left = ACKNOWLEDGED_RANGES_MAX;
        for (id, batches) in merged {
            match acknowledgements::read(batches.into_iter(), renewal, ranges_left) {
                Ok(read) => {
                    ranges_left -= read.len();
                    acknowledgements.insert(id, read);
                }
                Err(refusal) => outcomes.entry(id).or_default().acknowledged = Some(Err(refusal)),
            }
        }
        let bounds = FetchLimits {
            wait: Duration::ZERO,
            bytes_min: 0,
            bytes_max: 0,
            records_max: 0,
            splits_batches: false,
        };
        Self {
            incoming,
            session,
            settings,
            acknowledgements,
            fetched: Vec::new(),
            bounds,
            is_final,
            outcomes,
        }
    }
}
