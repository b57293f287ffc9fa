//! MIT 6.5840, lab 2, the key/value server: connections break between a write and its reply. Each
//! write takes effect once, the history is linearizable, and the server keeps almost no state per
//! client.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv::client::{Client, Consistency, Expected, Expiry, Options, Swap};
use kv_core::{AppendReturning, Batch, Command, Reply, RequestName};
use kv_node::node::Handle;
use parking_lot::Mutex;
use sim::linear::{Call, History, Operation, Outcome, Verdict};
use stdx::Prng;
use tokio::task::JoinSet;

use crate::cluster::within;
use crate::frontends::Frontends;
use crate::lossy::Lossy;

const ROUNDS: usize = 3;
/// The number of states after which the linearizability check gives up.
const STATES_MAX: u64 = 5_000_000;

/// A client that records its operations in the history.
#[derive(Clone)]
struct Clerk {
    client: Client,
    number: u64,
    began: Instant,
    history: Arc<Mutex<History>>,
}

impl Clerk {
    fn now(&self) -> stdx::Instant {
        stdx::Instant::EPOCH.after(self.began.elapsed())
    }

    /// Runs an operation, and records its outcome and timing.
    async fn call(&self, key: &'static str, operation: Operation) -> Outcome {
        let (client, called) = (&self.client, self.now());
        let outcome = match operation.clone() {
            Operation::Get => {
                let found = client.get(key, Consistency::Linearizable).await.unwrap();
                Outcome::Found(found.map(|found| found.value))
            }
            Operation::Put(value) => {
                let put = client.put(key, value, Expiry::Never).await;
                put.committed().unwrap();
                Outcome::Done
            }
            Operation::Append(value) => {
                client.append(key, value).await.committed().unwrap();
                Outcome::Done
            }
            other => panic!("{other:?}"),
        };
        self.note(key, operation, outcome.clone(), called);
        outcome
    }

    fn note(
        &self,
        key: &'static str,
        operation: Operation,
        outcome: Outcome,
        called: stdx::Instant,
    ) {
        let call = Call { client: self.number, operation, outcome, called, returned: self.now() };
        self.history.lock().push(key.into(), call);
    }
}

/// A server, its network, and newly created clients.
struct Lab {
    frontends: Frontends,
    lossy: Option<Lossy>,
    clerks: Vec<Clerk>,
}

impl Lab {
    async fn open(clerks: u64, reliable: bool) -> Self {
        let frontends = Frontends::open().await;
        let lossy = match reliable {
            true => None,
            false => Some(Lossy::before(frontends.grpc, clerks).await),
        };
        let address = lossy.as_ref().map_or(frontends.grpc, |lossy| lossy.address);
        let (began, history) = (Instant::now(), Arc::default());
        let clerk = |number| Clerk {
            client: Client::new(&Options::new([address.to_string()])).unwrap(),
            number,
            began,
            history: Arc::clone(&history),
        };
        let clerks = (0..clerks).map(clerk).collect();
        Self { frontends, lossy, clerks }
    }

    /// Runs all clients concurrently, and waits for them to finish.
    async fn all<F: Future<Output = ()> + Send + 'static>(&self, work: impl Fn(Clerk) -> F) {
        let mut tasks = JoinSet::new();
        for clerk in &self.clerks {
            tasks.spawn(work(clerk.clone()));
        }
        while let Some(ended) = within("all clients' work", tasks.join_next()).await {
            ended.unwrap();
        }
    }

    /// Checks that the history is linearizable.
    async fn close(self) {
        let verdict = self.clerks[0].history.lock().check(STATES_MAX);
        assert_eq!(verdict, Verdict::Linearizable);
        drop(self.lossy);
        self.frontends.close().await;
    }
}

/// Three one-second rounds in which all clients write, append and read.
async fn rounds(clerks: u64, reliable: bool) {
    let lab = Lab::open(clerks, reliable).await;
    for round in 0..ROUNDS {
        let until = Instant::now() + Duration::from_secs(1);
        lab.all(|clerk| async move {
            let mut prng = Prng::from_seed(clerk.number + 100 * round as u64);
            for count in 0.. {
                if Instant::now() > until {
                    break;
                }
                let key = *prng.choose(&["a", "b", "c"]).unwrap();
                let value = Bytes::from(format!("{} {round} {count}.", clerk.number));
                let operation = match prng.below(10) {
                    0..5 => Operation::Append(value),
                    5 => Operation::Put(value),
                    _ => Operation::Get,
                };
                clerk.call(key, operation).await;
            }
        })
        .await;
    }
    lab.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_basic_2() {
    rounds(1, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_concurrent_2() {
    rounds(5, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_unreliable_2() {
    rounds(5, false).await;
}

/// Each append of five clients appears exactly once, in that client's order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_unreliable_one_key_2() {
    const APPENDS: usize = 10;
    let lab = Lab::open(5, false).await;
    let piece = |clerk: u64, count: usize| format!("x {clerk} {count} y");
    lab.all(|clerk| async move {
        for count in 0..APPENDS {
            let value = piece(clerk.number, count).into();
            clerk.call("k", Operation::Append(value)).await;
            clerk.call("k", Operation::Get).await;
        }
    })
    .await;
    let found = lab.clerks[0].call("k", Operation::Get).await;
    let Outcome::Found(Some(found)) = found else {
        panic!("{found:?}");
    };
    let found = str::from_utf8(&found).unwrap();
    let places = |clerk| (0..APPENDS).map(move |count| piece(clerk, count));
    for clerk in 0..5 {
        let places: Vec<_> = places(clerk)
            .map(|piece| {
                assert_eq!(found.matches(&piece).count(), 1, "{piece}: {found}");
                found.find(&piece)
            })
            .collect();
        assert!(places.is_sorted(), "{found}");
    }
    lab.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_reliable_put() {
    let lab = Lab::open(1, true).await;
    let client = &lab.clerks[0].client;
    let put = async |key: &'static str, version| {
        let put = client.compare_and_set(key, Expected::Version(version), "6.5840");
        put.await.committed().unwrap()
    };
    assert_eq!(put("k", 0).await, Swap::Stored(1));
    let found = client.get("k", Consistency::Linearizable).await.unwrap();
    let found = found.unwrap();
    assert_eq!((&*found.value, found.version), (&b"6.5840"[..], 1));
    // ErrVersion, and twice ErrNoKey.
    assert_eq!(put("k", 0).await, Swap::Refused(1));
    assert_eq!(put("y", 1).await, Swap::Refused(0));
    let missing = client.get("y", Consistency::Linearizable).await.unwrap();
    assert_eq!(missing, None);
    lab.close().await;
}

/// Ten clients put the same key for a second: its version equals the number of successful puts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_put_concurrent_reliable() {
    let lab = Lab::open(10, true).await;
    let until = Instant::now() + Duration::from_secs(1);
    let stored = Arc::new(Mutex::new(0));
    lab.all(|clerk| {
        let stored = Arc::clone(&stored);
        async move {
            for count in 0.. {
                if Instant::now() > until {
                    break;
                }
                let found = clerk.client.get("k", Consistency::Linearizable).await;
                let (expected, version) =
                    found.unwrap().map_or((None, 0), |it| (Some(it.value), it.version));
                let value = Bytes::from(format!("{} {count}", clerk.number));
                let called = clerk.now();
                let put =
                    clerk.client.compare_and_set("k", Expected::Version(version), value.clone());
                let outcome = match put.await.committed().unwrap() {
                    Swap::Stored(_) => {
                        *stored.lock() += 1;
                        Outcome::Done
                    }
                    Swap::Refused(_) => Outcome::Refused,
                };
                // Values are unique, so a version identifies its value.
                let operation = Operation::CompareAndSet { expected, value };
                clerk.note("k", operation, outcome, called);
            }
        }
    })
    .await;
    let found = lab.clerks[0].client.get("k", Consistency::Linearizable);
    let version = found.await.unwrap().unwrap().version;
    assert_eq!(version, *stored.lock());
    lab.close().await;
}

/// A hundred puts, each conditional on the previous version: none fails, though replies are lost.
/// The original's client then returns `ErrMaybe`; ours retries and gets the saved reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_unreliable_net() {
    let lab = Lab::open(1, false).await;
    let client = &lab.clerks[0].client;
    for version in 0..100 {
        let value = version.to_string();
        let put = client.compare_and_set("k", Expected::Version(version), value);
        let put = put.await.committed().unwrap();
        assert_eq!(put, Swap::Stored(version + 1));
    }
    let lost = lab.lossy.as_ref().unwrap().lost_answers();
    assert!(lost > 0, "no answer was lost");
    lab.close().await;
}

const MIB: usize = 1 << 20;

/// The server's memory for keys and saved replies. The in-memory log and the watch history have
/// their own bounds.
fn memory(handle: &Handle) -> u64 {
    handle.monitor().status().data.memory_bytes
}

/// Runs one idempotent write in a client's session.
async fn write_as(handle: &Handle, client: u64, sequence: u64, commands: &[Command<'_>]) {
    let mut batch = Batch::new();
    for (at, command) in commands.iter().enumerate() {
        let mut one = Batch::new();
        one.push(command);
        let name = (client + at as u64).to_le_bytes();
        let name = RequestName { bytes: &name, sequence, previous: None, keep_ms: 600_000 };
        batch.push_once(name, &one);
    }
    let replies = within("writes", handle.database().execute(batch)).await.unwrap();
    assert!(!replies.iter().any(|reply| matches!(reply, Reply::Error(_))));
}

fn append<'a>(key: &'a [u8], value: &'a [u8]) -> Command<'a> {
    let returning = AppendReturning::OldLength;
    Command::Append { key, value, returning }
}

/// Ten clients read a 10 MiB value, which is then overwritten: no copy of it is retained.
#[tokio::test(flavor = "multi_thread")]
async fn test_mem_get_2() {
    let lab = Lab::open(10, true).await;
    let client = &lab.clerks[0].client;
    let put = client.put("k", vec![b'v'; 10 * MIB], Expiry::Never);
    put.await.committed().unwrap();
    lab.all(|clerk| async move {
        let found = clerk.client.get("k", Consistency::Linearizable).await;
        assert_eq!(found.unwrap().unwrap().value.len(), 10 * MIB);
    })
    .await;
    let put = client.put("k", "0", Expiry::Never).await;
    put.committed().unwrap();
    let bytes = memory(&lab.frontends.handle());
    assert!(bytes < 10 * MIB as u64, "{bytes}");
    lab.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_mem_put_2() {
    let lab = Lab::open(2, true).await;
    for (clerk, length) in [(0, 10 * MIB), (1, 1)] {
        let client = &lab.clerks[clerk].client;
        let put = client.put("k", vec![b'v'; length], Expiry::Never);
        put.await.committed().unwrap();
    }
    let bytes = memory(&lab.frontends.handle());
    assert!(bytes < 10 * MIB as u64, "{bytes}");
    lab.close().await;
}

/// Two appends, half the size of the original's because values are limited to under 16 MiB: the old
/// value is not retained.
#[tokio::test(flavor = "multi_thread")]
async fn test_mem_append_2() {
    let lab = Lab::open(2, true).await;
    for clerk in &lab.clerks {
        let appended = clerk.client.append("k", vec![b'v'; 5 * MIB]).await;
        appended.committed().unwrap();
    }
    let bytes = memory(&lab.frontends.handle());
    assert!(bytes <= 15 * MIB as u64, "{bytes}");
    lab.close().await;
}

const CROWD: u64 = 100_000;

/// 100,000 clients each write 1,000 bytes to the same key: the state per client is small.
#[tokio::test(flavor = "multi_thread")]
async fn test_mem_put_many_clients() {
    let lab = Lab::open(1, true).await;
    let handle = lab.frontends.handle();
    let value = vec![b'v'; 1_000];
    let before = memory(&handle);
    let batch = vec![Command::Put(kv_core::Put::new(b"k", &value)); 1_000];
    for client in (0..CROWD).step_by(batch.len()) {
        write_as(&handle, client, 1, &batch).await;
    }
    let each = (memory(&handle) - before) / CROWD;
    assert!((1..=200).contains(&each), "{each} bytes for a client");
    lab.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_mem_get_many_clients() {
    let lab = Lab::open(1, true).await;
    let handle = lab.frontends.handle();
    let mut connection = lab.frontends.connect();
    connection.line("SET k v");
    let before = memory(&handle);
    for _ in 0..CROWD / 1_000 {
        connection.send("GET k\r\n".repeat(1_000).as_bytes());
        for _ in 0..1_000 {
            connection.receive();
        }
    }
    let each = memory(&handle).saturating_sub(before) / CROWD;
    assert!(each < 10, "{each} bytes for a client");
    lab.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn test_mem_many_appends() {
    let lab = Lab::open(1, true).await;
    let handle = lab.frontends.handle();
    let value = vec![b'v'; 1_000];
    for sequence in 1..=1_000 {
        write_as(&handle, 7, sequence, &[append(b"k", &value)]).await;
    }
    let bytes = memory(&handle);
    assert!((1_000_000..3_000_000).contains(&bytes), "{bytes}");
    lab.close().await;
}
