//! The network transport to other regions.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use actors::remote::{Node, RemoteRef};
use bytes::Bytes;
use geo_core::Lane;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::actors::{HubMessage, Net};
use crate::server::{EXPRESS, HUB};

/// The limit on packets queued on one lane to a region. Further ones are dropped.
const PACKETS_MAX: usize = 24;

/// Malformed packets that are kept for inspection.
const ASIDE_MAX: u64 = 100;

type Routes = Mutex<BTreeMap<Box<str>, RemoteRef<HubMessage>>>;

pub(super) struct Transport {
    /// Each lane has its own node, because a node has one connection to each address.
    main: (Node, Routes),
    express: (Node, Routes),
    /// The server's runtime. The hub's has no I/O driver.
    runtime: Handle,
    aside: Option<PathBuf>,
    count: Mutex<u64>,
}

impl Transport {
    pub(super) fn new([main, express]: [Node; 2], data_dir: Option<&Path>) -> Self {
        Self {
            main: (main, Routes::default()),
            express: (express, Routes::default()),
            runtime: Handle::current(),
            aside: data_dir.map(|dir| dir.join("aside")),
            count: Mutex::default(),
        }
    }
}

impl Net for Transport {
    fn send(&self, address: &str, lane: Lane, packet: Bytes) {
        let ((node, routes), name) = match lane {
            Lane::Main => (&self.main, HUB),
            Lane::Express => (&self.express, EXPRESS),
        };
        let mut routes = routes.lock();
        if !routes.contains_key(address) {
            let _runtime = self.runtime.enter();
            let Ok(route) = node.remote(address, name) else {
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
