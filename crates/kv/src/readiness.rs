//! Readiness of a node, for `/readyz` and the gRPC health service.

use crate::node::Handle;

/// Checks that a leader is known and serves, and that every slot is available. The error says why
/// not. A group that is merely under-replicated still serves.
pub(crate) fn check_ready(handle: &Handle) -> Result<(), String> {
    let leadership = handle.shared.published.leadership();
    let serves = |leader| leader != handle.shared.identity.node || leadership.serves;
    if !leadership.leader.is_some_and(serves) {
        return Err("no leader is known".to_owned());
    }
    match handle.health().slots_unavailable() {
        0 => Ok(()),
        slots => Err(format!(
            "{slots} slots are unavailable: see `kontiki status`"
        )),
    }
}
