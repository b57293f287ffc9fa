//! The network transport to other regions.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use actors::remote::{Node, RemoteRef};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::actors::{HubMessage, Net};
use crate::server::HUB;

/// The limit on packets queued for one region. Further ones are dropped.
const PACKETS_MAX: usize = 24;

/// Malformed packets that are kept for inspection.
const ASIDE_MAX: u64 = 100;

pub(super) struct Transport {
    node: Node,
    /// The server's runtime. The hub's has no I/O driver.
    runtime: Handle,
    routes: Mutex<BTreeMap<Box<str>, RemoteRef<HubMessage>>>,
    aside: Option<PathBuf>,
    count: Mutex<u64>,
}

impl Transport {
    pub(super) fn new(node: Node, data_dir: Option<&Path>) -> Self {
        Self {
            node,
            runtime: Handle::current(),
            routes: Mutex::default(),
            aside: data_dir.map(|dir| dir.join("aside")),
            count: Mutex::default(),
        }
    }
}

impl Net for Transport {
    fn send(&self, address: &str, packet: Bytes) {
        let mut routes = self.routes.lock();
        if !routes.contains_key(address) {
            let _runtime = self.runtime.enter();
            let Ok(route) = self.node.remote(address, HUB) else {
                return tracing::warn!("too many regions: not connecting to {address}");
            };
            routes.insert(address.into(), route);
        }
        let route = &routes[address];
        // A packet that is not being read would arrive stale, so it is dropped and resent later.
        if route.waiting() < PACKETS_MAX
            && let Err(error) = route.tell(&HubMessage::Packet(packet))
        {
            tracing::debug!("dropped a packet for {address}: {error}");
        }
    }

    fn set_aside(&self, packet: &Bytes, why: &str) {
        let number = {
            let mut count = self.count.lock();
            *count += 1;
            *count % ASIDE_MAX
        };
        let Some(dir) = self.aside.clone() else {
            return;
        };
        let (packet, why) = (packet.clone(), why.to_owned());
        self.runtime.spawn_blocking(move || {
            let path = dir.join(format!("{number:02}.packet"));
            let kept = std::fs::create_dir_all(&dir).and_then(|()| std::fs::write(&path, packet));
            match kept {
                Ok(()) => tracing::warn!("{why}: see {}", path.display()),
                Err(error) => tracing::warn!("{why}; cannot save the packet: {error}"),
            }
        });
    }
}
