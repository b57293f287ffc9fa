//! Per-client quotas for connections, bandwidth and memory, shared by all listeners of a process.
//! Clients are identified by IP address.

use core::future::Future as _;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use thiserror::Error;
use tokio::time::{Instant, Sleep, sleep_until};

/// The quota of one client. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Allowance {
    /// Concurrent connections.
    pub connections: Option<u32>,
    /// The inbound rate limit. Excess data waits in the client's buffers.
    pub bytes_per_second: Option<u64>,
    /// Bytes of memory for incomplete requests and unread replies.
    pub memory: Option<u64>,
}

impl Allowance {
    /// Validates the limits.
    ///
    /// # Errors
    ///
    /// If one is zero, which would refuse every client rather than mean "unlimited".
    pub fn checked(self) -> Result<Self, ZeroQuota> {
        let flag = match (self.connections, self.bytes_per_second, self.memory) {
            (Some(0), ..) => "--client-connections",
            (_, Some(0), _) => "--client-rate",
            (.., Some(0)) => "--client-memory",
            _ => return Ok(self),
        };
        Err(ZeroQuota { flag })
    }
}

/// A limit of an [`Allowance`] is zero.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Error)]
#[error("{flag} must be above zero; omit it for no limit")]
pub struct ZeroQuota {
    flag: &'static str,
}

/// A client has exceeded its memory quota.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Error)]
#[error(
    "this client has too much data in flight: its limit is {most} bytes of memory (--client-memory)"
)]
pub struct QuotaExceeded {
    most: u64,
}

/// The burst allowance of an idle client, as a duration at its rate limit.
const BURST: Duration = Duration::from_secs(1);

/// The maximum delay charged for one read.
const SPAN_MAX: Duration = Duration::from_secs(3_600);

/// The maximum number of disconnected clients that are still tracked because they exceeded their
/// rate.
const DEBTORS_MAX: usize = 10_000;

/// The usage of each client address. Clones share it.
#[derive(Clone, Debug)]
pub struct ClientQuotas {
    allowance: Allowance,
    by_address: Arc<Mutex<HashMap<IpAddr, Account>>>,
}

#[derive(Debug)]
struct Account {
    connections: u32,
    /// The memory reserved for the client, in bytes.
    held: u64,
    /// The time at which the bytes received so far are paid off at the client's rate limit.
    sent_until: Instant,
}

/// One connection's share of its client's quota, which is released on drop.
#[derive(Debug)]
pub(crate) struct ConnectionQuota {
    address: IpAddr,
    guests: ClientQuotas,
    pause: Option<Pin<Box<Sleep>>>,
}

/// The share of a quota that one connection or call holds until it is dropped.
#[derive(Debug)]
pub struct Held {
    address: IpAddr,
    guests: ClientQuotas,
    bytes: u64,
}

impl Account {
    fn new() -> Self {
        Self { connections: 0, held: 0, sent_until: Instant::now() }
    }

    /// Whether the entry can be dropped, which requires that its bandwidth debt is paid off.
    fn is_settled(&self) -> bool {
        self.connections == 0 && self.held == 0 && self.sent_until <= Instant::now()
    }
}

impl ClientQuotas {
    /// An empty registry; `None` if there are no limits.
    #[must_use]
    pub fn new(allowance: Allowance) -> Option<Self> {
        (allowance != Allowance::default()).then(|| Self { allowance, by_address: Arc::default() })
    }

    /// Admits a connection; `None` if the client has reached its connection limit.
    pub(crate) fn enter(&self, peer: SocketAddr) -> Option<ConnectionQuota> {
        let address = client_of(peer.ip());
        let mut accounts = self.by_address.lock();
        if accounts.len() > DEBTORS_MAX {
            accounts.retain(|_, account| !account.is_settled());
        }
        let account = accounts.entry(address).or_insert_with(Account::new);
        if self.allowance.connections.is_some_and(|most| account.connections >= most) {
            return None;
        }
        account.connections += 1;
        Some(ConnectionQuota { address, guests: self.clone(), pause: None })
    }

    /// An empty reservation for a client; `None` if there is no limit.
    #[must_use]
    pub fn hold(&self, peer: SocketAddr) -> Option<Held> {
        self.allowance.memory.map(|_| Held {
            address: client_of(peer.ip()),
            guests: self.clone(),
            bytes: 0,
        })
    }
}

impl Held {
    /// Sets the reservation's size.
    ///
    /// # Errors
    ///
    /// If it grows and the client's total would exceed its quota.
    pub fn set(&mut self, bytes: usize) -> Result<(), QuotaExceeded> {
        let (before, bytes) = (self.bytes, bytes as u64);
        if bytes == before {
            return Ok(());
        }
        let mut accounts = self.guests.by_address.lock();
        let account = accounts.entry(self.address).or_insert_with(Account::new);
        account.held = account.held - before + bytes;
        self.bytes = bytes;
        match self.guests.allowance.memory {
            Some(most) if bytes > before && account.held > most => Err(QuotaExceeded { most }),
            _ => Ok(()),
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let mut accounts = self.guests.by_address.lock();
        if let Some(account) = accounts.get_mut(&self.address) {
            account.held -= self.bytes;
            if account.is_settled() {
                accounts.remove(&self.address);
            }
        }
    }
}

impl ConnectionQuota {
    /// Ready when the client may send more.
    pub(crate) fn poll_allowed(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        Poll::Ready(())
    }

    /// Charges received bytes to the client.
    pub(crate) fn has_sent(&mut self, bytes: usize) {
        let Some(rate) = self.guests.allowance.bytes_per_second else {
            return;
        };
        let mut accounts = self.guests.by_address.lock();
        let Some(account) = accounts.get_mut(&self.address) else {
            return;
        };
        let now = Instant::now();
        let nanos = bytes as u128 * 1_000_000_000 / u128::from(rate.max(1));
        // Capped at a duration that no client would wait for.
        let span = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)).min(SPAN_MAX);
        account.sent_until = account.sent_until.max(now) + span;
        if account.sent_until > now + BURST {
            self.pause = Some(Box::pin(sleep_until(account.sent_until - BURST)));
        }
    }
}

impl Drop for ConnectionQuota {
    fn drop(&mut self) {
        let mut accounts = self.guests.by_address.lock();
        let Some(account) = accounts.get_mut(&self.address) else {
            return;
        };
        account.connections -= 1;
        if account.is_settled() {
            accounts.remove(&self.address);
        }
    }
}

/// The address by which per-client limits identify a client: for IPv6 its `/64` network, because
/// one host can use all of that.
#[must_use]
pub fn client_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let network = address.to_bits() & (u128::MAX << 64);
            IpAddr::V6(Ipv6Addr::from_bits(network))
        }
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_of_zero_is_refused() {
        let mut allowance = Allowance::default().checked().unwrap();
        allowance.memory = Some(0);
        let error = allowance.checked().unwrap_err().to_string();
        assert!(error.starts_with("--client-memory must be above"), "{error}");
    }

    fn from(address: &str) -> SocketAddr {
        format!("{address}:1").parse().unwrap()
    }

    #[tokio::test]
    async fn a_client_has_so_many_connections_and_no_other_is_counted() {
        assert!(ClientQuotas::new(Allowance::default()).is_none());
        let allowance = Allowance { connections: Some(2), ..Allowance::default() };
        let guests = ClientQuotas::new(allowance).unwrap();
        let first = guests.enter(from("10.0.0.1")).unwrap();
        let _second = guests.enter(from("[::ffff:10.0.0.1]")).unwrap();
        assert!(guests.enter(from("10.0.0.1")).is_none());
        let _other = guests.enter(from("10.0.0.2")).unwrap();
        drop(first);
        let _third = guests.enter(from("10.0.0.1")).unwrap();
        let _neighbours = [from("[2001:db8::1]"), from("[2001:db8::2]")]
            .map(|address| guests.enter(address).unwrap());
        assert!(guests.enter(from("[2001:db8::3]")).is_none());
    }

    #[tokio::test]
    async fn a_client_takes_up_so_much_memory_on_all_connections_together() {
        let allowance = Allowance { memory: Some(1_000), ..Allowance::default() };
        let guests = ClientQuotas::new(allowance).unwrap();
        let mut held =
            ["10.0.0.1", "10.0.0.1", "10.0.0.2"].map(|it| guests.hold(from(it)).unwrap());
        held[0].set(600).unwrap();
        held[2].set(600).unwrap();
        let refused = held[1].set(500).unwrap_err();
        assert!(refused.to_string().contains("1000 bytes"), "{refused}");
        // Shrinking a reservation always succeeds.
        held[0].set(599).unwrap();
        held[1].set(400).unwrap();
        drop(held);
        assert_eq!(guests.by_address.lock().len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn who_sends_too_much_waits_for_as_long_as_it_takes() {
        let allowance = Allowance { bytes_per_second: Some(1_000), ..Allowance::default() };
        let guests = ClientQuotas::new(allowance).unwrap();
        let mut quota = guests.enter(from("10.0.0.1")).unwrap();
        let began = Instant::now();
        for bytes in [900, 1_100, 2_000] {
            core::future::poll_fn(|context| quota.poll_allowed(context)).await;
            quota.has_sent(bytes);
        }
        core::future::poll_fn(|context| quota.poll_allowed(context)).await;
        let waited = began.elapsed();
        assert!((2_990..3_010).contains(&waited.as_millis()), "{waited:?}");
        drop(quota);
        assert_eq!(guests.by_address.lock().len(), 1, "it owes a second");
    }
}
