//! Encoding of memberships.

use core::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::input::Input;
use super::{DecodeError, VERSION, VERSION_LEASES, length, put_duration, zones};
use crate::config::Lease;
use crate::limits::{MEMBERS_MAX, NODES_MAX};
use crate::membership::Membership;
use crate::policy::{LeaseClock, LeasePolicy};

/// The version of memberships with zones.
const VERSION_ZONES: u8 = 3;

/// Bytes of a lease policy: kind, length, drift, clock.
const POLICY_BYTES: usize = 1 + 8 + 4 + 1;

pub(crate) fn membership_len(membership: &Membership) -> usize {
    let ids = membership.voters.len() + membership.outgoing.len() + membership.learners.len();
    let rest = match membership_version(membership) {
        VERSION => 0,
        VERSION_LEASES => POLICY_BYTES,
        _ => POLICY_BYTES + zones::encoded_len(&membership.zones),
    };
    1 + 3 * 4 + 8 * ids + rest
}

fn membership_version(membership: &Membership) -> u8 {
    if !membership.zones.is_empty() {
        VERSION_ZONES
    } else if membership.lease != LeasePolicy::Promised {
        VERSION_LEASES
    } else {
        VERSION
    }
}

/// Appends a membership's bytes, as in an entry or beside a snapshot.
pub fn encode_membership(membership: &Membership, buffer: &mut BytesMut) {
    let version = membership_version(membership);
    buffer.put_u8(version);
    for ids in [&membership.voters, &membership.outgoing, &membership.learners] {
        buffer.put_u32_le(length(ids.len()));
        for id in ids {
            buffer.put_u64_le(id.get());
        }
    }
    if version != VERSION {
        encode_policy(membership.lease, buffer);
    }
    if version == VERSION_ZONES {
        zones::encode(&membership.zones, buffer);
    }
}

fn encode_policy(policy: LeasePolicy, buffer: &mut BytesMut) {
    let (kind, clock) = match policy {
        LeasePolicy::Promised => (0, 0),
        LeasePolicy::Off => (1, 0),
        LeasePolicy::WaitOut(_) => (2, 0),
        LeasePolicy::Log(_, LeaseClock::Drift) => (3, 0),
        LeasePolicy::Log(_, LeaseClock::Interval) => (3, 1),
    };
    let lease = policy.lease();
    buffer.put_u8(kind);
    put_duration(buffer, lease.map_or(Duration::ZERO, |lease| lease.duration));
    buffer.put_u32_le(lease.map_or(0, |lease| lease.drift_ppm));
    buffer.put_u8(clock);
}

fn decode_policy(input: &mut Input<'_>) -> Result<LeasePolicy, DecodeError> {
    let kind = input.u8()?;
    let duration = Duration::from_nanos(input.u64()?);
    let drift_ppm = input.u32()?;
    let clock = input.u8()?;
    let lease = Lease { duration, drift_ppm };
    let unknown = DecodeError::Unknown { what: "lease policy", found: kind };
    let policy = match (kind, clock) {
        (0, 0) if duration.is_zero() && drift_ppm == 0 => LeasePolicy::Promised,
        (1, 0) if duration.is_zero() && drift_ppm == 0 => LeasePolicy::Off,
        (2, 0) => LeasePolicy::WaitOut(lease),
        (3, 0) => LeasePolicy::Log(lease, LeaseClock::Drift),
        (3, 1) => LeasePolicy::Log(lease, LeaseClock::Interval),
        _ => return Err(unknown),
    };
    policy.validate().map_err(|_| unknown)?;
    Ok(policy)
}

/// Reads a membership, which must fill `bytes`.
///
/// # Errors
///
/// When the bytes aren't a membership.
pub fn decode_membership(bytes: &mut Bytes) -> Result<Membership, DecodeError> {
    let input = &mut Input(bytes);
    let version = input.u8()?;
    if !(VERSION..=VERSION_ZONES).contains(&version) {
        return Err(DecodeError::Version { found: version });
    }
    let mut membership = Membership {
        voters: input.ids(MEMBERS_MAX)?,
        outgoing: input.ids(MEMBERS_MAX)?,
        learners: input.ids(NODES_MAX)?,
        ..Membership::default()
    };
    if version != VERSION {
        membership.lease = decode_policy(input)?;
    }
    if version == VERSION_ZONES {
        membership.zones = zones::decode(input)?;
    }
    input.finish()?;
    // Each membership has one canonical encoding.
    if membership_version(&membership) != version {
        return Err(DecodeError::Version { found: version });
    }
    Ok(membership)
}
