//! The tests of the original course, with its figures and thresholds. `SCENARIOS.md` has the table.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use kv_line::LineServer;
use rustix::time::{ClockId, clock_gettime};
use stdx::{ByteSize, Prng};

use super::{Client, NOTHING};
use crate::cluster::{TestCluster, contents, n, within};
use crate::frontends::open_line;

async fn open() -> (TestCluster, LineServer) {
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| config.log_segment = ByteSize::mib(64);
    cluster.start(n(1)).await;
    let handle = cluster.handle(n(1));
    within("readiness", handle.monitor().wait_ready()).await;
    let server = open_line(&handle);
    (cluster, server)
}

/// Measures against the original's limits. They bound work on several threads, which virtual time
/// cannot count, so where an overloaded machine has stretched the elapsed time, the CPU time of
/// the process is compared instead.
struct Stopwatch(Instant, Duration);

impl Stopwatch {
    fn start() -> Self {
        Self(Instant::now(), cpu_time())
    }

    #[track_caller]
    fn assert_below(&self, limit: Duration) {
        let (elapsed, cpu) = (self.0.elapsed(), cpu_time() - self.1);
        assert!(
            elapsed.min(cpu) < limit && elapsed < testkit::DEADLINE,
            "{elapsed:?} elapsed, {cpu:?} of CPU time"
        );
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap()
}

/// A client's requests and their expected results.
#[derive(Default)]
struct Script {
    requests: String,
    answers: String,
    values: BTreeMap<String, Vec<String>>,
}

impl Script {
    /// Puts and Gets of a client's own keys; now and then an Update and a Delete.
    fn new(client: usize, messages: usize, deletes: usize) -> Self {
        let letters = "abcdefgh".repeat(512);
        let mut script = Self::default();
        for number in 0..messages {
            let key = |number: usize| format!("key_{client}_{}", number % (messages / 2));
            let value = |number: usize| format!("value_{letters}{number}");
            let (own, new) = (key(number), value(number));
            script.requests += &format!("Put:{own}:{new}\n");
            script.values.entry(own.clone()).or_default().push(new);
            if number % (messages / deletes) == 0 {
                // Every other update names an old value that exists.
                let is_there = (number / (messages / deletes)).is_multiple_of(2);
                let old = value(if is_there { number } else { messages });
                let new = format!("updated_{number}");
                script.requests += &format!("Update:{own}:{old}:{new}\n");
                let values = script.values.get_mut(&own).expect("it was put");
                if let Some(at) = values.iter().position(|value| *value == old) {
                    values.remove(at);
                }
                values.push(new);
                let other = key(number * 7 + 1);
                script.requests += &format!("Delete:{other}\n");
                script.values.remove(&other);
            }
            script.requests += &format!("Get:{own}\n");
            for value in script.values.get(&own).into_iter().flatten() {
                script.answers += &format!("{own}:{value}\n");
            }
        }
        script
    }

    /// Sends all requests while reading the replies, and compares them with the expected ones.
    fn run(&self, address: SocketAddr) {
        let mut stream = TcpStream::connect(address).unwrap();
        let mut answers = vec![0; self.answers.len()];
        thread::scope(|scope| {
            let mut writer = stream.try_clone().unwrap();
            scope.spawn(move || writer.write_all(self.requests.as_bytes()).unwrap());
            stream.read_exact(&mut answers).unwrap();
        });
        let pairs = self.answers.as_bytes().iter().zip(&answers);
        let differs = pairs.into_iter().position(|(expected, found)| expected != found);
        if let Some(at) = differs {
            let line = self.answers[..at].lines().count();
            panic!("answer {line} is another one");
        }
        // Wait until the requests after the last reply have been executed, too.
        let mut last = String::new();
        stream.write_all(b"\n").unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        stream.read_to_string(&mut last).unwrap();
        assert!(last.ends_with(", it is empty\n"), "{last}");
    }
}

/// Concurrent clients, each with its own keys. The store must then hold the expected values in
/// order.
async fn basic(clients: usize, messages: usize, deletes: usize, limit: Duration) {
    let (cluster, server) = open().await;
    let address = server.local_addr();
    let scripts: Vec<_> =
        (0..clients).map(|client| Script::new(client, messages, deletes)).collect();
    let stopwatch = Stopwatch::start();
    thread::scope(|scope| {
        for script in &scripts {
            scope.spawn(|| script.run(address));
        }
    });
    stopwatch.assert_below(limit);
    let values = scripts.into_iter().flat_map(|script| script.values);
    let expected: BTreeMap<_, _> = values
        .map(|(key, values)| (key.into_bytes(), (values.join("\n") + "\n").into_bytes()))
        .collect();
    let found: BTreeMap<_, _> = contents(&cluster.handle(n(1))).into_iter().collect();
    assert!(found == expected, "the store holds something else");
    within("the end of the frontend", server.shutdown()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn basic1() {
    basic(1, 100, 10, Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn basic2() {
    basic(1, 1_500, 50, Duration::from_secs(10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn basic3() {
    basic(2, 20, 5, Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn basic4() {
    basic(2, 1_500, 50, Duration::from_secs(10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn basic5() {
    basic(5, 50, 5, Duration::from_secs(10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn basic6() {
    basic(10, 1_500, 50, Duration::from_secs(10)).await;
}

/// Clients connect and disconnect; one virtual second after each round the counts are exact.
async fn count(rounds: usize, clients_max: u64) {
    let (cluster, server) = open().await;
    let handle = cluster.handle(n(1));
    // Connections are accepted and counted on this runtime, without the node's threads.
    testkit::clock::go_virtual();
    let mut prng = Prng::from_seed(0xc0);
    let (mut clients, mut dropped) = (Vec::new(), 0);
    for _ in 0..rounds {
        for _ in 0..=prng.below(clients_max) {
            clients.push(Client::connect(server.local_addr()));
        }
        for _ in 0..prng.below(clients.len() as u64) {
            clients.swap_remove(prng.index(clients.len()));
            dropped += 1;
        }
        let active = clients.len() as u64;
        testkit::clock::eventually(Duration::from_secs(1), "exact counts", async || {
            let line = handle.monitor().status().line;
            (line.active, line.dropped) == (active, dropped)
        })
        .await;
    }
    within("the end of the frontend", server.shutdown()).await;
    let line = handle.monitor().status().line;
    assert_eq!((line.active, line.refused), (0, 0));
}

#[tokio::test]
async fn count1() {
    count(3, 20).await;
}

#[tokio::test]
async fn count2() {
    count(7, 50).await;
}

const MESSAGES: usize = 2_000;

fn pair(client: usize) -> String {
    format!("key_{client}_0:value_{}", "abcdefgh".repeat(512))
}

/// Requests one value 2,000 times without reading, and then sets the key `asked_N`.
fn ask(address: SocketAddr, client: usize) -> Client {
    let mut connection = Client::connect(address);
    assert_eq!(connection.ask(&format!("Put:{}", pair(client))), NOTHING);
    let gets = format!("Get:key_{client}_0\n").repeat(MESSAGES);
    connection.send(&format!("{gets}Put:asked_{client}:all\n"));
    connection
}

/// Counts the answers up to the first gap.
fn read(mut connection: Client, client: usize) -> usize {
    let (answers, line) = (core::iter::from_fn(|| connection.answer()), pair(client));
    answers.take(MESSAGES).take_while(|answer| *answer == line).count()
}

/// Normal clients get every reply. Slow ones get at least 500, and some replies are dropped.
async fn slow_client(slow: usize, normal: usize, limit: Duration) {
    let (cluster, server) = open().await;
    let (address, stopwatch) = (server.local_addr(), Stopwatch::start());
    let late: Vec<_> = (0..slow).map(|client| ask(address, client)).collect();
    // These finish before any slow client has read a byte.
    thread::scope(|scope| {
        for client in slow..slow + normal {
            scope.spawn(move || assert_eq!(read(ask(address, client), client), MESSAGES));
        }
    });
    let (mut observer, mut missing) = (Client::connect(address), 0);
    for (client, connection) in late.into_iter().enumerate() {
        testkit::eventually("all its requests are executed", || {
            !observer.ask(&format!("Get:asked_{client}")).is_empty()
        });
        let answers = read(connection, client);
        assert!((500..MESSAGES).contains(&answers), "{answers}");
        missing += MESSAGES - answers;
    }
    stopwatch.assert_below(limit);
    let line = cluster.handle(n(1)).monitor().status().line;
    assert_eq!(line.answers_dropped, missing as u64);
    within("the end of the frontend", server.shutdown()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_client1() {
    slow_client(1, 1, Duration::from_secs(10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_client2() {
    slow_client(4, 2, Duration::from_secs(12)).await;
}
