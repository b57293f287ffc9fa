//! The commands that `maxmemory` holds back, and those that count as an access to their keys.

use core::sync::atomic::Ordering;

use kv_commands::{AccessCounts, Flags, Spec};
use kv_core::eviction::Pressure;
use kv_node::api::push::{Cluster, Eviction};
use resp::Request;

use crate::clients::Client;
use crate::error::CommandError;
use crate::session::Frontend;

pub(crate) const OUT_OF_MEMORY: CommandError =
    CommandError::fixed("OOM command not allowed when used memory > 'maxmemory'.");

impl Frontend {
    #[inline]
    pub(crate) fn eviction(&self) -> &Eviction {
        Cluster(self.handle.database()).eviction()
    }

    /// What happens to a request. A script is refused only once it tries to add data.
    #[inline]
    pub(crate) fn pressure_on(&self, spec: &Spec, request: &Request<'_>) -> Pressure {
        let pressure = self.eviction().pressure();
        if pressure == Pressure::Admit {
            return pressure;
        }
        let spec = spec.prefix_len().and_then(|_| self.commands.innermost(request)).unwrap_or(spec);
        let may_add = spec.runs_script() && !spec.flags.has(Flags::READONLY);
        let applies = spec.flags.has(Flags::DENYOOM) || may_add && pressure == Pressure::Wait;
        if applies { pressure } else { Pressure::Admit }
    }

    /// Records a request's accesses, if the eviction policy needs them.
    #[inline]
    pub(crate) fn touch(&self, client: &Client, spec: &Spec, request: &Request<'_>) {
        if self.eviction().is_recording()
            && spec.flags.has(Flags::READONLY | Flags::WRITE)
            && !spec.flags.has(Flags::NO_TOUCH)
            && !client.no_touch.load(Ordering::Relaxed)
        {
            self.eviction().touch(spec.keys_of(request));
        }
    }
}

/// For a request that the executor cannot run, and that so cannot ask the other nodes.
impl AccessCounts for Frontend {
    fn frequency(&self, key: &[u8]) -> Option<u64> {
        self.eviction().frequency(key)
    }
}
