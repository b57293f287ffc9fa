//! Workers drain their queues on a full disk, while producers are refused.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::thread;

use bytes::BytesMut;
use kv_node::node::NodeStatus;
use kv_resp::{Options, RespServer};
use resp::encode_request;
use stdx::ByteSize;

use crate::cluster::{TestCluster, n, within};
use crate::frontends::{Client, show};
use crate::shards::{change, group, settled};

const JOBS: usize = 400;

const PUSH: &str = "return redis.call('LPUSH', '{a}wait', 'late')";
const POP: &str = "return redis.call('RPOP', '{a}wait')";
/// As a job queue's `moveToActive` and `moveToFinished`. With two groups, the keys are in both.
const TAKE: &str = "local job = redis.call('RPOPLPUSH', '{a}wait', '{b}active') \
    redis.call('SET', '{b}lock:' .. job, 'token', 'PX', 60000) \
    redis.call('XADD', '{a}events', '*', 'active', job) return job";
const FINISH: &str = "redis.call('DEL', '{b}lock:' .. ARGV[1]) \
    redis.call('LREM', '{b}active', -1, ARGV[1]) return redis.call('ZADD', '{a}done', 1, ARGV[1])";

/// Fills a queue, and runs `test` against a node whose disk has become full.
async fn with_a_full_queue(is_sharded: bool, test: fn(SocketAddr)) {
    let mut cluster = TestCluster::started(1).await;
    if is_sharded {
        change(&cluster.handle(n(1)), |it| it.join(group(2), vec![n(1)])).await;
        settled(&cluster.handle(n(1))).await;
    }
    let (listen, threads) = ("127.0.0.1:0".to_owned(), NonZeroUsize::MIN);
    let options = Options { listen, threads, ..Options::default() };
    let frontend = RespServer::start(cluster.handle(n(1)), &options).unwrap();
    let jobs: Vec<_> = (0..JOBS).map(|job| format!("{job:0100}")).collect();
    let pushed =
        Client::connect(frontend.local_addr()).line(&format!("LPUSH {{a}}wait {}", jobs.join(" ")));
    assert_eq!(pushed, format!(":{JOBS}"));
    within("the frontend's end", frontend.shutdown()).await;
    cluster.shut_down(n(1)).await;
    cluster.tune = |config| config.disk_reserve = ByteSize::bytes(u64::MAX);
    cluster.start(n(1)).await;
    let refuses = |nodes: &[NodeStatus]| {
        nodes[0].trouble().is_some_and(|it| it.contains("it refuses writes"))
    };
    cluster.until("a full disk", refuses).await;
    if is_sharded {
        settled(&cluster.handle(n(1))).await;
    }
    let frontend = RespServer::start(cluster.handle(n(1)), &options).unwrap();
    test(frontend.local_addr());
    within("the frontend's end", frontend.shutdown()).await;
}

/// Sends requests as one pipeline.
fn pipeline(client: &mut Client, requests: &[&[&str]]) -> Vec<String> {
    let mut bytes = BytesMut::new();
    for request in requests {
        encode_request(&mut bytes, request);
    }
    client.send(&bytes);
    requests.iter().map(|_| show(&client.receive())).collect()
}

fn eval(client: &mut Client, script: &str) -> String {
    show(&client.call(&["EVAL", script, "0"]))
}

fn job(number: usize) -> String {
    format!("$100 {number:0100}")
}

#[track_caller]
fn assert_refused(reply: &str) {
    assert!(reply.starts_with("-OOM"), "{reply}");
}

fn the_first_write_decides(address: SocketAddr) {
    let client = &mut Client::connect(address);
    assert_eq!(eval(client, POP), job(0));
    assert_refused(&eval(client, PUSH));
    assert_refused(&eval(client, &format!("redis.call('SET', 'a', 1) {POP}")));
    assert_refused(&eval(client, &format!("redis.call('DEL', 'absent') {PUSH}")));
    assert_eq!(eval(client, TAKE), job(1));
    assert_eq!(show(&client.call(&["EVAL", FINISH, "0", &format!("{:0100}", 1)])), ":1");
    assert_eq!(client.line("EXISTS {b}active {a}done {a}events a"), ":2");
    assert_eq!(eval(client, "#!lua flags=allow-oom\nreturn redis.call('INCR', 'a')"), ":1");
    assert_eq!(client.line("EXPIRE a 1000"), ":1");

    // In a transaction, every request must be admissible.
    let pop: &[&str] = &["EVAL", POP, "0"];
    let replies = pipeline(client, &[&["MULTI"], pop, &["DEL", "a"], &["EXEC"]]);
    assert_eq!(replies[3], format!("*2 {} :1", job(2)));
    assert_refused(&pipeline(client, &[&["MULTI"], pop, &["INCR", "a"], &["EXEC"]])[3]);
    let moving: &[&str] = &["RPOPLPUSH", "{a}wait", "{b}active"];
    let replies = pipeline(client, &[&["MULTI"], moving, &["LPOP", "{b}active"], &["EXEC"]]);
    assert_eq!(replies[3], format!("*2 {} {}", job(3), job(3)));
    assert_eq!(client.line("BRPOPLPUSH {a}wait {b}active 0"), job(4));

    let (push, take): (&[&str], &[&str]) = (&["LPUSH", "{a}wait", "late"], &["RPOP", "{a}wait"]);
    let replies = pipeline(client, &[push, take, push, take, &["LLEN", "{a}wait"]]);
    assert_refused(&replies[0]);
    assert_refused(&replies[2]);
    assert_eq!([&replies[1], &replies[3]], [&job(5), &job(6)]);
    assert_eq!(replies[4], format!(":{}", JOBS - 7));

    // Client libraries load a script when they first use it.
    let loaded = show(&client.call(&["SCRIPT", "LOAD", POP]));
    assert_eq!(client.line(&format!("{} 0", loaded.replace("$40", "EVALSHA"))), job(7), "{loaded}");
    let library = format!("#!lua name=jobs\nredis.register_function('pop', function() {POP} end)");
    assert_eq!(show(&client.call(&["FUNCTION", "LOAD", &library])), "$4 jobs");
    assert_eq!(client.line("FCALL pop 0"), job(8));
}

fn producers_do_not_hold_up_workers(address: SocketAddr) {
    let work = || {
        let (client, mut taken) = (&mut Client::connect(address), Vec::new());
        for _ in 0..JOBS / 8 {
            let (push, pop): (&[&str], &[&str]) = (&["EVAL", PUSH, "0"], &["EVAL", POP, "0"]);
            let replies = pipeline(client, &[pop, push, pop]);
            assert_refused(&replies[1]);
            taken.extend([replies[0].clone(), replies[2].clone()]);
        }
        taken
    };
    let mut taken: Vec<_> = thread::scope(|scope| {
        let workers = [(); 4].map(|()| scope.spawn(work));
        workers.into_iter().flat_map(|it| it.join().unwrap()).collect()
    });
    taken.sort_unstable();
    assert!(taken.iter().cloned().eq((0..JOBS).map(job)), "{:?}", taken.last());
    assert_eq!(Client::connect(address).line("DBSIZE"), ":0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_is_admitted_if_its_first_write_removes_data() {
    for is_sharded in [false, true] {
        with_a_full_queue(is_sharded, the_first_write_decides).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_take_every_job_once_while_those_of_producers_are_refused() {
    with_a_full_queue(false, producers_do_not_hold_up_workers).await;
}
