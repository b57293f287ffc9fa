//! Delivers notifications by calling classic clients back.
//!
//! Each address with pending notifications has its own task, so a slow or dead client delays no
//! other. Acknowledgements are stored in the database; anything unacknowledged is sent again, also
//! after a restart. With several servers, a lease decides which one delivers.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kv::store::Txn;
use listen::{Reach, Tls, grpc};
use market_core::notice::{AckPosition, Inbox, whose};
use market_core::{Entity, Key, Party, Refusal, decode};
use market_proto::classic::v1 as pb;
use market_proto::classic::v1::client_client::ClientClient;
use stdx::Backoff;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;
use tracing::{debug, info, warn};

use crate::catalogue::Catalogue;
use crate::classic::as_item;
use crate::notifier::Notifier;
use crate::records::{Records, unreadable};

/// The timeouts for connecting to a client and for its reply.
const CONNECT: Duration = Duration::from_secs(3);
const ANSWER: Duration = Duration::from_secs(5);

/// The backoff before a failed callback is retried.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A party that has been unreachable for this long may never return, and is called less often.
const LOST_AFTER: Duration = Duration::from_hours(24);
const PAUSE_LOST: Duration = Duration::from_mins(5);

/// The limits on callbacks in flight: to parties that answered last time, and to the others.
const CALLS_MAX: usize = 512;

/// Concurrent DNS lookups. Each takes a thread from the pool that also reads the database, and an
/// unresponsive name server blocks it for a long time.
const LOOKUPS_MAX: usize = 16;

/// The limit on idle connections kept for reuse.
const IDLE_MAX: usize = 1_000;

/// Acknowledgements stored in one write. After a crash, this many notices may be delivered twice.
const NOTED_TOGETHER: u64 = 16;

/// The server that sends callbacks renews its lease at this interval; another takes over after
/// `LEASE`.
const RENEW: Duration = Duration::from_secs(3);
const LEASE: Duration = Duration::from_secs(10);
const LEASE_KEY: &[u8] = b"market/courier";

/// The state of the callback sender.
#[derive(Clone, Debug)]
pub(crate) struct CallbackSender {
    pub(crate) records: Records,
    pub(crate) catalogue: Arc<Catalogue>,
    /// The server's name.
    pub(crate) name: Arc<str>,
    /// Whether other servers use the same store.
    pub(crate) shared: bool,
    /// The addresses that may be called.
    pub(crate) reach: Reach,
    /// The TLS configuration for remote clients.
    pub(crate) tls: Option<Tls>,
    pub(crate) notifier: Notifier,
}

/// The parties with a delivery in progress, and whether more notices have arrived for each.
type Busy = HashMap<Party, bool>;

/// Permits for callbacks. Unresponsive parties do not delay the others.
#[derive(Debug)]
struct Calls {
    prompt: Semaphore,
    silent: Semaphore,
    lookups: Arc<Semaphore>,
}

impl CallbackSender {
    /// Runs the delivery loop. `news` yields the parties that may have new notices.
    pub(crate) async fn run(self, mut news: mpsc::Receiver<Party>) {
        let calls = Arc::new(Calls {
            prompt: Semaphore::new(CALLS_MAX),
            silent: Semaphore::new(CALLS_MAX),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        });
        let mut deliveries: JoinSet<(Party, Option<Channel>)> = JoinSet::new();
        let mut busy = Busy::new();
        let mut idle: BTreeMap<Party, Channel> = BTreeMap::new();
        let mut renew = interval(RENEW);
        renew.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_mine = false;
        loop {
            tokio::select! {
                _ = renew.tick() => {
                    let was_mine = is_mine;
                    is_mine = self.has_lease(was_mine).await;
                    if !is_mine {
                        deliveries.abort_all();
                        busy.clear();
                    }
                    // Scan for pending notices whose signals this server did not get.
                    if is_mine && (!was_mine || self.notifier.was_missed()) {
                        match self.waiting().await {
                            Ok(parties) => {
                                for party in parties {
                                    self.start(&party, &mut busy, &mut idle, &calls, &mut deliveries);
                                }
                            }
                            Err(error) => {
                                warn!(%error, "cannot list pending notifications");
                                is_mine = false;
                            }
                        }
                    }
                }
                Some(party) = news.recv() => if is_mine {
                    self.start(&party, &mut busy, &mut idle, &calls, &mut deliveries);
                },
                Some(ended) = deliveries.join_next() => {
                    // Aborted tasks have no result.
                    if let Ok((party, channel)) = ended {
                        if let Some(channel) = channel {
                            if idle.len() == IDLE_MAX {
                                idle.pop_first();
                            }
                            idle.insert(party.clone(), channel);
                        }
                        if busy.remove(&party) == Some(true) {
                            self.start(&party, &mut busy, &mut idle, &calls, &mut deliveries);
                        }
                    }
                }
            }
        }
    }

    fn start(
        &self,
        party: &Party,
        busy: &mut Busy,
        idle: &mut BTreeMap<Party, Channel>,
        calls: &Arc<Calls>,
        deliveries: &mut JoinSet<(Party, Option<Channel>)>,
    ) {
        if let Some(again) = busy.get_mut(party) {
            *again = true;
            return;
        }
        busy.insert(party.clone(), false);
        let (callbacks, party, calls) = (self.clone(), party.clone(), Arc::clone(calls));
        let mut channel = idle.remove(&party);
        deliveries.spawn(async move {
            callbacks.deliver(&party, &mut channel, &calls).await;
            (party, channel)
        });
    }

    /// Acquires or renews the callback lease, and returns whether this server holds it.
    async fn has_lease(&self, has: bool) -> bool {
        if !self.shared {
            return true;
        }
        let name = self.name.as_bytes();
        let txn = Txn::new();
        let txn = if has { txn.if_value(LEASE_KEY, name) } else { txn.if_absent(LEASE_KEY) };
        match self.records.store.transact(&txn.put_for(LEASE_KEY, name, LEASE)).await {
            Ok(done) => {
                if done.succeeded && !has {
                    info!("acquired the lease for delivering callbacks");
                }
                done.succeeded
            }
            Err(error) => {
                debug!(%error, "cannot acquire or renew the callback lease");
                false
            }
        }
    }

    /// The parties with unacknowledged notices.
    async fn waiting(&self) -> Result<Vec<Party>, Refusal> {
        let acked = self.all("heard", |acked: AckPosition| acked.last).await?;
        let inboxes = self.all("inbox", |inbox: Inbox| inbox.last).await?;
        let is_waiting = |(party, last): &(Party, u64)| {
            party.address().is_some() && acked.get(party).is_none_or(|acked| acked < last)
        };
        let waiting = inboxes.into_iter().filter(is_waiting);
        Ok(waiting.map(|(party, _)| party).collect())
    }

    /// The last sequence number in each record of a kind.
    async fn all<E: Entity>(
        &self,
        kind: &str,
        last: impl Fn(E) -> u64,
    ) -> Result<HashMap<Party, u64>, Refusal> {
        let mut found = HashMap::new();
        let mut pages = self.records.under(Key::prefixes(kind));
        while let Some(page) = pages.next().await? {
            found.extend(page.iter().filter_map(|(key, record)| {
                let key = core::str::from_utf8(key).ok()?;
                Some((whose(key)?, last(decode(key, &record.value).ok()?)))
            }));
        }
        Ok(found)
    }

    /// Calls a party until all its notices are delivered.
    async fn deliver(&self, party: &Party, channel: &mut Option<Channel>, calls: &Calls) {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_LOST);
        let mut turn = &calls.prompt;
        let mut silent_since = Instant::now();
        loop {
            let before = Instant::now();
            match self.deliver_all(party, channel, (calls, turn)).await {
                Ok(()) => return,
                Err(error) => debug!(%party, %error, "callback failed; retrying"),
            }
            if before.elapsed() > PAUSE_MAX {
                // A long attempt is taken as a sign that the party was reachable, so retry soon.
                backoff.reset();
                silent_since = Instant::now();
            }
            *channel = None;
            turn = &calls.silent;
            let is_lost = silent_since.elapsed() > LOST_AFTER;
            let longest = if is_lost { PAUSE_LOST } else { PAUSE_MAX };
            sleep(backoff.advance().min(longest)).await;
            // An unreachable party with an open stream is notified there. Callbacks resume when the
            // stream ends.
            while self.notifier.has_subscriber(party) {
                sleep(PAUSE_MAX).await;
            }
        }
    }

    async fn deliver_all(
        &self,
        party: &Party,
        channel: &mut Option<Channel>,
        (calls, turn): (&Calls, &Semaphore),
    ) -> Result<(), Undelivered> {
        if !self.may_be_here(party.address().unwrap_or_default()) {
            return Err(Undelivered::Nowhere);
        }
        let mut acked = self.records.get::<AckPosition>(party).await?.unwrap_or_default();
        loop {
            let inbox = self.records.get::<Inbox>(party).await?.unwrap_or_default();
            if inbox.last <= acked.last {
                return Ok(());
            }
            // Connect first: reading many notices is wasted if the party is unreachable.
            let ready = if let Some(ready) = channel {
                ready.clone()
            } else {
                let _permit = turn.acquire().await;
                channel.insert(self.connect(party, calls).await?).clone()
            };
            let notices = self.records.notices(party, acked.last).await?;
            let mut noted = acked.last;
            let end = notices.last().map_or(0, |notice| notice.number);
            for notice in notices {
                if let Some(item) = as_item(&self.catalogue, &notice).await? {
                    let _permit = turn.acquire().await;
                    call(ready.clone(), item).await?;
                }
                acked.last = notice.number;
                if acked.last == end || acked.last - noted == NOTED_TOGETHER {
                    self.note(party, acked).await?;
                    noted = acked.last;
                }
            }
        }
    }

    /// Records how far a party's notices are delivered.
    async fn note(&self, party: &Party, acked: AckPosition) -> Result<(), Undelivered> {
        let key = AckPosition::key(party);
        let value = format!("{{\"last\":{}}}", acked.last);
        let noted = self.records.store.put(key.as_str().as_bytes(), value.as_bytes()).await;
        noted.map_err(|error| unreadable(&error))?;
        Ok(())
    }

    /// Whether this market could call an address. A loopback-only market resolves no names: only
    /// `localhost` is certain to be this machine.
    fn may_be_here(&self, address: &str) -> bool {
        self.reach != Reach::ThisMachine
            || address.starts_with("localhost:")
            || address.parse::<SocketAddr>().is_ok()
    }

    /// Resolves a party's callback address.
    async fn find(&self, address: &str, calls: &Calls) -> Result<Vec<SocketAddr>, Undelivered> {
        if let Ok(known) = address.parse() {
            return Ok(vec![known]);
        }
        let lookup = look_up(address.to_owned(), Arc::clone(&calls.lookups));
        let found = timeout(CONNECT, tokio::spawn(lookup)).await;
        let found = found.map_err(|_| Undelivered::Nowhere)?;
        found.ok().flatten().ok_or(Undelivered::Nowhere)
    }

    async fn connect(&self, party: &Party, calls: &Calls) -> Result<Channel, Undelivered> {
        let address = party.address().unwrap_or_default();
        let found = self.find(address, calls).await?;
        let target = found.into_iter().find(|found| may_call(*found, self.reach));
        let target = target.ok_or(Undelivered::Nowhere)?;
        let endpoint = grpc::endpoint(target)?.connect_timeout(CONNECT).timeout(ANSWER);
        let tls = self.tls.clone().filter(|_| !target.ip().to_canonical().is_loopback());
        let connector = tls.map(|tls| grpc::Connector { tls, place: target, name: address.into() });
        let connected = timeout(CONNECT, grpc::connect(&endpoint, connector)).await;
        Ok(connected.map_err(|_| Undelivered::Silent)??)
    }
}

/// Resolves a name with the system's resolver, however long that takes.
async fn look_up(address: String, lookups: Arc<Semaphore>) -> Option<Vec<SocketAddr>> {
    let _permit = lookups.acquire().await;
    let found = tokio::net::lookup_host(address).await;
    found.ok().map(Iterator::collect)
}

/// A loopback-only market calls only this machine, and no market calls an address that a client
/// cannot have.
fn may_call(address: SocketAddr, reach: Reach) -> bool {
    let ip = address.ip().to_canonical();
    let is_local_link = match ip {
        core::net::IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        core::net::IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    match reach {
        Reach::ThisMachine => ip.is_loopback(),
        Reach::Anybody | Reach::Known => {
            !ip.is_unspecified() && !ip.is_multicast() && !is_local_link
        }
    }
}

async fn call(channel: Channel, item: pb::Item) -> Result<(), Undelivered> {
    let mut client = ClientClient::new(channel);
    let request = pb::NotifyClientRequest { item: Some(item) };
    let answer = timeout(ANSWER, client.notify_client(request)).await;
    answer.map_err(|_| Undelivered::Silent)??;
    Ok(())
}

/// Why a notice was not delivered.
#[derive(Debug, thiserror::Error)]
enum Undelivered {
    #[error(transparent)]
    Records(#[from] Refusal),
    #[error("cannot call back this address")]
    Nowhere,
    #[error("the callback timed out")]
    Silent,
    #[error("not connected")]
    Connect(#[from] tonic::transport::Error),
    #[error("refused: {0}")]
    Refused(#[from] Status),
}
