//! Lease policies on the wire.

use core::time::Duration;

use kv_proto::admin::v1 as pb;
use raft::{Lease, LeaseClock, LeasePolicy, Zone, ZoneError};
use tonic::Status;

/// The default lease duration: a few round trips around the world, and long enough to bridge an
/// ordinary election.
const LENGTH: Duration = Duration::from_secs(2);

/// Parses and validates a requested policy, without regard to the cluster's state.
pub(super) fn from_wire(policy: pb::LeasePolicy) -> Result<LeasePolicy, Status> {
    let duration = match policy.length_ms {
        0 => LENGTH,
        millis => Duration::from_millis(millis),
    };
    let drift_ppm = policy.drift_ppm.unwrap_or_else(|| Lease::default().drift_ppm);
    let lease = Lease { duration, drift_ppm };
    let clock = match policy.clock() {
        pb::LeaseClock::Unspecified | pb::LeaseClock::Drift => LeaseClock::Drift,
        pb::LeaseClock::Interval => LeaseClock::Interval,
    };
    let policy = match policy.mode() {
        pb::LeaseMode::Unspecified => {
            return Err(Status::invalid_argument("the lease policy is missing"));
        }
        pb::LeaseMode::Promised => LeasePolicy::Promised,
        pb::LeaseMode::Off => LeasePolicy::Off,
        pb::LeaseMode::WaitOut => LeasePolicy::WaitOut(lease),
        pb::LeaseMode::Log => LeasePolicy::Log(lease, clock),
        // Only the leader-lease part of this mode.
        pb::LeaseMode::Everywhere => LeasePolicy::Log(lease, LeaseClock::Drift),
    };
    policy.validate().map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(policy)
}

/// The zones that hold read leases, if the request is for the policy `everywhere`.
pub(super) fn zones_from_wire(request: &pb::SetLeaseRequest) -> Result<Option<Vec<Zone>>, Status> {
    if request.policy.unwrap_or_default().mode() != pb::LeaseMode::Everywhere {
        let refused =
            || Status::invalid_argument("zones apply only to the lease policy `everywhere`");
        return request.zones.is_empty().then_some(None).ok_or_else(refused);
    }
    let zones: Result<_, ZoneError> = request.zones.iter().map(|name| name.parse()).collect();
    let zones = zones.map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(Some(zones))
}

/// The policy to show in the status.
pub(super) fn shown(policy: LeasePolicy, has_read_leases: bool) -> pb::LeasePolicy {
    let mut shown = to_wire(policy);
    if has_read_leases {
        shown.set_mode(pb::LeaseMode::Everywhere);
    }
    shown
}

fn to_wire(policy: LeasePolicy) -> pb::LeasePolicy {
    let mode = match policy {
        LeasePolicy::Promised => pb::LeaseMode::Promised,
        LeasePolicy::Off => pb::LeaseMode::Off,
        LeasePolicy::WaitOut(_) => pb::LeaseMode::WaitOut,
        LeasePolicy::Log(..) => pb::LeaseMode::Log,
    };
    let clock = match policy {
        LeasePolicy::Log(_, LeaseClock::Interval) => pb::LeaseClock::Interval,
        LeasePolicy::Log(_, LeaseClock::Drift) => pb::LeaseClock::Drift,
        LeasePolicy::Promised | LeasePolicy::Off | LeasePolicy::WaitOut(_) => {
            pb::LeaseClock::Unspecified
        }
    };
    let lease = policy.lease();
    pb::LeasePolicy {
        mode: mode.into(),
        length_ms: lease
            .map_or(0, |lease| u64::try_from(lease.duration.as_millis()).unwrap_or(u64::MAX)),
        drift_ppm: lease.map(|lease| lease.drift_ppm),
        clock: clock.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_survives_the_wire_and_what_is_left_out_has_a_default() {
        let lease = Lease { duration: Duration::from_millis(700), drift_ppm: 0 };
        for policy in [
            LeasePolicy::Promised,
            LeasePolicy::Off,
            LeasePolicy::WaitOut(lease),
            LeasePolicy::Log(lease, LeaseClock::Drift),
            LeasePolicy::Log(lease, LeaseClock::Interval),
        ] {
            assert_eq!(from_wire(to_wire(policy)).unwrap(), policy);
        }
        let short =
            pb::LeasePolicy { mode: pb::LeaseMode::Log.into(), ..pb::LeasePolicy::default() };
        let lease = Lease { duration: LENGTH, drift_ppm: 500 };
        let policy = LeasePolicy::Log(lease, LeaseClock::Drift);
        assert_eq!(from_wire(short).unwrap(), policy);
    }

    #[test]
    fn nonsense_is_refused() {
        assert!(from_wire(pb::LeasePolicy::default()).is_err());
        let eternal = pb::LeasePolicy {
            mode: pb::LeaseMode::Log.into(),
            length_ms: 1 << 40,
            ..pb::LeasePolicy::default()
        };
        let error = from_wire(eternal).unwrap_err();
        assert_eq!(error.message(), "a lease lasts from 10ms to 60s");
    }
}
