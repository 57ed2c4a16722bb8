//! The layouts of security changes, which backups also contain.

use std::num::NonZeroU32;

use klamm_machine::{Codec, Corrupt, Format, PayloadReader, PayloadWriter, codec};
use klamm_model::StorageClass;
use klamm_security::{
    Acl, Credential, DelegationToken, Mechanism, Membership, Named, Operation, Pattern, Permission, Quota,
    QuotaOwner, Rate, ResourceType, session::SessionId,
};

use super::ClusterFormat;
use crate::{Caps, SecurityChange};

/// The first byte of a [`QuotaOwner`] that is an IP address. Any other owner starts with the tag of its user.
const IP_QUOTA_OWNER_TAG: u8 = 3;

/// The adapter of options that encode None as a flag and a zero.
enum Padded {}

/// The format of storage classes that are stored as their names.
enum ByName {}

impl Format for ByName {}

codec! {
    in ClusterFormat;
    #[bytes_min(5)]
    enum SecurityChange {
        1 => AddAcl(acl),
        2 => RemoveAcl(acl),
        3 => SetCredential { user, mechanism, credential },
        4 => RemoveCredential { user, mechanism },
        5 => SetQuota { owner, quota, rate as Padded },
        6 => SetToken(token),
        7 => RemoveToken(id),
        8 => RenewToken { id, expires_ms },
        9 => AddMember(membership),
        10 => RemoveMember(membership),
        11 => EndSession { user, id, expired_before_ms },
        12 => Revoke { principal, at_ms },
        13 => SetCaps { team, caps },
    } else Corrupt::Unknown("an unknown change of security");

    struct Acl { resource, pattern, operation, permission, name, principal, host }
    convert ResourceType => u8 { put: |value| value.code().unsigned_abs(), get: |code| from_acl_code(code, Self::of) }
    convert Pattern => u8 { put: |value| value.code().unsigned_abs(), get: |code| from_acl_code(code, Self::of) }
    convert Operation => u8 { put: |value| value.code().unsigned_abs(), get: |code| from_acl_code(code, Self::of) }
    convert Permission => u8 { put: |value| value.code().unsigned_abs(), get: |code| from_acl_code(code, Self::of) }

    struct Credential { iterations, salt, stored_key, server_key }
    convert NonZeroU32 => u32 {
        put: |iterations| iterations.get(),
        get: |iterations| Self::new(iterations).ok_or(Corrupt::Malformed("a password without iterations")),
    }
    convert Mechanism => u8 {
        put: |mechanism| mechanism.code().unsigned_abs(),
        get: |code| i8::try_from(code).ok().and_then(Self::of).ok_or(Corrupt::Unknown("an unknown SCRAM mechanism")),
    }
    struct DelegationToken { id, owner, requester, renewers, issued_ms, expires_ms, max_expires_ms }
    struct Membership { role, member }
    struct SessionId { issued_ms, nonce }

    convert Quota => String {
        put: |quota| quota.name().to_owned(),
        get: |name| Self::named(&name).ok_or(Corrupt::Unknown("an unknown quota")),
    }
    convert Option<Rate> as Padded => (bool, u64) {
        put: |rate| (rate.is_some(), rate.map_or(0.0, Rate::get).to_bits()),
        get: |(is_set, bits)| {
            let rate = Rate::new(f64::from_bits(bits)).ok_or(Corrupt::Malformed("a quota that is not a number"))?;
            Ok(is_set.then_some(rate))
        },
    }

    struct Caps {
        partitions as Padded, stored_bytes as Padded, groups as Padded, schemas as Padded, producers as Padded,
        retention_ms as Padded, classes as ByName,
    }
    convert Option<u64> as Padded => (bool, u64) {
        put: |cap| (cap.is_some(), cap.unwrap_or_default()),
        get: |(is_set, cap)| Ok(is_set.then_some(cap)),
    }
    convert StorageClass as ByName => String {
        put: |class| class.name().to_owned(),
        get: |name| Self::parse(&name).ok_or(Corrupt::Unknown("an unknown storage class")),
    }
}

fn from_acl_code<T>(code: u8, of: fn(i8) -> Option<T>) -> Result<T, Corrupt> {
    i8::try_from(code)
        .ok()
        .and_then(of)
        .ok_or(Corrupt::Unknown("an unknown enum value in an access control list"))
}

impl Codec<ClusterFormat> for QuotaOwner {
    fn put(&self, out: &mut PayloadWriter) {
        if self.address.is_some() {
            out.u8(IP_QUOTA_OWNER_TAG);
            put_entity(out, self.address.as_ref());
        } else {
            put_entity(out, self.user.as_ref());
            put_entity(out, self.client.as_ref());
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        if input.peek_tag()? == IP_QUOTA_OWNER_TAG {
            input.u8()?;
            return Ok(Self { address: get_entity(input)?, ..Self::default() });
        }
        Ok(Self { user: get_entity(input)?, client: get_entity(input)?, address: None })
    }
}

fn put_entity(out: &mut PayloadWriter, name: Option<&Named>) {
    match name {
        None => out.u8(0),
        Some(Named::Default) => out.u8(1),
        Some(Named::Exactly(name)) => {
            out.u8(2);
            out.bytes(name.as_bytes());
        }
    }
}

fn get_entity(input: &mut PayloadReader) -> Result<Option<Named>, Corrupt> {
    match input.u8()? {
        0 => Ok(None),
        1 => Ok(Some(Named::Default)),
        2 => input.text().map(|name| Some(Named::Exactly(name))),
        _ => Err(Corrupt::Unknown("an unknown owner of a quota")),
    }
}
