//! The address at which other workers fetch from this one.

use std::fs;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use crate::worker::WorkerConfig;

/// Where a worker's shuffle service can be reached.
#[derive(Clone, Debug)]
pub(crate) struct ShuffleAddress {
    pub(crate) address: String,
    /// Whether the address means this worker only within `network`.
    pub(crate) is_local: bool,
    /// Equal for two processes exactly if they share a loopback interface; empty if unknown.
    pub(crate) network: String,
}

impl ShuffleAddress {
    pub(crate) async fn find(config: &WorkerConfig, mut bound: SocketAddr) -> Self {
        if bound.ip().is_unspecified()
            && config.advertise.is_none()
            && let Some(ip) = ip_towards(&config.coordinators, bound).await
        {
            bound.set_ip(ip);
        }
        let is_local = bound.ip().is_loopback() || bound.ip().is_unspecified();
        Self {
            // An explicit address is trusted: it may be the end of a tunnel.
            is_local: is_local && config.advertise.is_none(),
            address: config.advertise.clone().unwrap_or_else(|| bound.to_string()),
            network: network().unwrap_or_default(),
        }
    }
}

/// This host's IP address on the route to a coordinator. Connecting a UDP socket sends nothing.
async fn ip_towards(coordinators: &[String], bound: SocketAddr) -> Option<IpAddr> {
    let mut targets = tokio::net::lookup_host(coordinators.first()?).await.ok()?;
    let target = targets.find(|target| target.is_ipv4() == bound.is_ipv4())?;
    let socket = UdpSocket::bind((bound.ip(), 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The kernel's boot ID and this process's network namespace.
fn network() -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = fs::read_link("/proc/self/ns/net").ok()?;
    Some(format!("{} {}", boot.trim(), namespace.display()))
}
