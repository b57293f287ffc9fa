//! Lock holders, some of which pause past the lock's expiry or die. Each reads a counter, pauses,
//! and writes the increment with its fencing token. If mutual exclusion fails, a value is written
//! twice.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv::client::{Client, Expiry, Outcome as Committed};
use kv_proto::lock::v1::lock_client::LockClient;
use kv_proto::lock::v1::release_request::Who;
use kv_proto::lock::v1::{AcquireRequest, ReleaseRequest};
use stdx::Prng;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use super::clients::{Load, Name, record};
use super::frontends::{self, Answer, Ask, Frontend, Reply};

/// A lock's time to live. It is never renewed.
const TTL: Duration = Duration::from_millis(400);
/// How long an acquisition waits for the lock. `ANSWER_MAX` is its reply timeout.
const WAIT: Duration = Duration::from_secs(1);
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// An acquisition is abandoned after this long without a reply.
const ABANDON_AFTER: Duration = Duration::from_secs(6);

/// The grants and writes of all holders.
#[derive(Debug, Default)]
pub(crate) struct Held {
    /// The token of each count, by key.
    counts: Mutex<BTreeMap<(String, u64), u64>>,
    /// Each grant's request time, reply time and token.
    grants: Mutex<Vec<(u64, u64, u64)>>,
}

impl Held {
    /// Records an acknowledged count.
    fn count(&self, key: &str, count: u64, token: u64) {
        let before = self.counts.lock().unwrap().insert((key.to_owned(), count), token);
        assert_eq!(
            before, None,
            "{key}: {count} was written twice, the second time under token {token}"
        );
    }

    /// Checks that later counts have later tokens, and that tokens only grow. Returns the number of
    /// grants.
    pub(crate) fn check(&self) -> usize {
        let counts = self.counts.lock().unwrap();
        for (((one, first), token), ((other, second), next)) in
            counts.iter().zip(counts.iter().skip(1))
        {
            assert!(
                one != other || token < next,
                "{one}: {first} was written under token {token}, and {second} under {next}"
            );
        }
        drop(counts);
        let mut grants = self.grants.lock().unwrap().clone();
        let mut asked = grants.clone();
        asked.sort_unstable();
        grants.sort_unstable_by_key(|(_, granted_ns, _)| *granted_ns);
        let mut granted = grants.iter().peekable();
        let mut highest = 0;
        for (asked_ns, _, token) in asked {
            while let Some((_, _, earlier)) =
                granted.next_if(|(_, granted_ns, _)| *granted_ns < asked_ns)
            {
                highest = highest.max(*earlier);
            }
            assert!(token > highest, "token {token} was given after {highest} was");
        }
        grants.len()
    }
}

/// A lock client for each node, and the index of the current one.
struct Locks {
    stubs: Vec<LockClient<Channel>>,
    at: usize,
}

impl Locks {
    /// Retries until a node answers. Returns the token, if the lock was acquired.
    async fn acquire(&mut self, name: &str, owner: &str) -> Option<u64> {
        let until = Instant::now() + ABANDON_AFTER;
        while Instant::now() < until {
            let request = AcquireRequest {
                name: name.to_owned().into(),
                owner: owner.to_owned().into(),
                ttl_ms: u64::try_from(TTL.as_millis()).expect("short"),
                wait_ms: u64::try_from(WAIT.as_millis()).expect("short"),
            };
            match timeout(ANSWER_MAX, self.stubs[self.at].acquire(request)).await {
                Ok(Ok(response)) => {
                    let token = response.into_inner().token;
                    return Some(token).filter(|token| *token > 0);
                }
                Ok(Err(status)) => assert!(
                    !matches!(status.code(), Code::InvalidArgument | Code::Internal),
                    "{status}"
                ),
                Err(_) => {}
            }
            self.at = (self.at + 1) % self.stubs.len();
            sleep(Duration::from_millis(50)).await;
        }
        None
    }

    /// Releases a lock if a node answers; otherwise it expires.
    async fn release(&mut self, name: &str, token: u64) {
        let request = ReleaseRequest { name: name.to_owned().into(), who: Some(Who::Token(token)) };
        let _best_effort = timeout(ANSWER_MAX, self.stubs[self.at].release(request)).await;
    }
}

/// Repeatedly takes a lock and increments a counter under it, until the load ends.
pub(crate) async fn count_under_locks(
    load: Arc<Load>,
    name: String,
    addresses: Vec<String>,
    mut prng: Prng,
) {
    let client = frontends::grpc(&addresses);
    let stubs = addresses.iter().map(|address| {
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        LockClient::new(endpoint.expect("an address").connect_lazy())
    });
    let mut locks = Locks { stubs: stubs.collect(), at: 0 };
    let mut name = Name::new(name);
    for round in 0.. {
        if load.is_over() {
            return;
        }
        let key = load.present("held");
        let asked_ns = load.history.now_ns();
        let owner = format!("{} {round}", name.current());
        let Some(token) = locks.acquire(&key, &owner).await else {
            continue;
        };
        let grant = (asked_ns, load.history.now_ns(), token);
        load.held.grants.lock().unwrap().push(grant);
        count(&load, &mut name, &client, &key, token, &mut prng).await;
        if prng.chance(3, 4) {
            locks.release(&key, token).await;
        }
    }
}

/// Reads a counter, pauses, and writes the increment.
async fn count(
    load: &Load,
    name: &mut Name,
    client: &Client,
    key: &str,
    token: u64,
    prng: &mut Prng,
) {
    let start_ns = load.history.now_ns();
    let found = Frontend::Grpc(client.clone()).ask(key, &Ask::Get).await;
    let end_ns = load.history.now_ns();
    load.history.push(record(name, key, &Ask::Get, &found, start_ns, end_ns));
    let Answer::Done(Reply::Found(found)) = found else {
        return;
    };
    let before = found.map_or(0, |text| {
        let count = text.split(' ').next().and_then(|count| count.parse().ok());
        count.unwrap_or_else(|| panic!("{text:?} is no count"))
    });
    let think = if prng.chance(1, 4) { TTL * 3 } else { TTL / 4 };
    sleep(prng.duration(Duration::ZERO..think)).await;

    let (count, start_ns) = (before + 1, load.history.now_ns());
    let value = format!("{count} {token}\n");
    let fenced = client.fenced(key.to_owned(), token);
    let put = fenced.put(key.to_owned(), value.clone(), Expiry::Never);
    let answer = match put.await {
        Committed::Committed(_) => {
            load.held.count(key, count, token);
            Answer::Done(Reply::Done)
        }
        Committed::Rejected(failed) if failed.is_fenced() => Answer::Done(Reply::Refused),
        Committed::Rejected(_) => Answer::Failed,
        Committed::Unknown(_) => Answer::Unknown,
    };
    let end_ns = load.history.now_ns();
    let ask = Ask::Put(value);
    load.history.push(record(name, key, &ask, &answer, start_ns, end_ns));
    if answer == Answer::Unknown {
        name.renew();
    }
}
