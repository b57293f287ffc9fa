//! The network transport to other regions.
//!
//! On a slow link, one large packet holds up the heartbeats behind it, and its sender would look
//! stopped. So while packets wait, keepalives take a second connection. They are no packets,
//! because a heartbeat that overtakes a payload makes that count as lost.

use core::time::Duration;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use actors::remote::{Node, RemoteRef};
use bytes::Bytes;
use geo_core::Incarnation;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::actors::{HubMessage, Net};
use crate::server::{HUB, KEEPALIVES};

/// The limit on packets queued for one region. Further ones are dropped.
const PACKETS_MAX: usize = 24;

/// While packets wait this long, a keepalive is sent at this interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(900);

/// Malformed packets that are kept for inspection.
const ASIDE_MAX: u64 = 100;

pub(super) struct Transport {
    /// One for packets, and one for keepalives.
    nodes: [Node; 2],
    incarnation: Incarnation,
    /// The server's runtime. The hub's has no I/O driver.
    runtime: Handle,
    routes: Mutex<BTreeMap<Box<str>, Route>>,
    aside: Option<PathBuf>,
    count: Mutex<u64>,
}

struct Route {
    packets: RemoteRef<HubMessage>,
    keepalives: Option<RemoteRef<HubMessage>>,
    /// The last time at which no packet was waiting, or a keepalive was due.
    checked_at: Instant,
}

impl Transport {
    pub(super) fn new(nodes: [Node; 2], incarnation: Incarnation, data_dir: Option<&Path>) -> Self {
        Self {
            nodes,
            incarnation,
            runtime: Handle::current(),
            routes: Mutex::default(),
            aside: data_dir.map(|dir| dir.join("aside")),
            count: Mutex::default(),
        }
    }

    fn keep_alive(&self, address: &str, route: &mut Route) {
        if route.packets.waiting() > 0 {
            if route.checked_at.elapsed() < KEEPALIVE_INTERVAL {
                return;
            }
            let open = || self.nodes[1].remote(address, KEEPALIVES).ok();
            route.keepalives = route.keepalives.take().or_else(open);
            if let Some(to) = route.keepalives.as_ref().filter(|it| it.waiting() < PACKETS_MAX)
                && let Err(error) = to.tell(&HubMessage::Keepalive(self.incarnation))
            {
                tracing::debug!("dropped a keepalive for {address}: {error}");
            }
        }
        route.checked_at = Instant::now();
    }
}

impl Net for Transport {
    fn send(&self, address: &str, packet: Bytes) {
        let (mut routes, _runtime) = (self.routes.lock(), self.runtime.enter());
        if !routes.contains_key(address) {
            let Ok(packets) = self.nodes[0].remote(address, HUB) else {
                return tracing::warn!("too many regions: not connecting to {address}");
            };
            let route = Route { packets, keepalives: None, checked_at: Instant::now() };
            routes.insert(address.into(), route);
        }
        let route = routes.get_mut(address).expect("it was inserted");
        self.keep_alive(address, route);
        // A packet that is not being read would arrive stale, so it is dropped and resent later.
        if route.packets.waiting() < PACKETS_MAX
            && let Err(error) = route.packets.tell(&HubMessage::Packet(packet))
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
