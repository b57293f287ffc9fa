//! Our server with our workers and clients.

use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::Bytes;
use kv::store::Store;
use miner::client::{AskError, Outcome, ask};
use miner::worker::{self, News, WorkerConfig, WorkerError};
use miner_core::{Message, Progress, RequestExtension, Takes};
use miner_kernels::Best;

use crate::world::{Running, check, expected, lsp_config};

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_done_whatever_its_size() {
    let server = Running::start(None).await;
    let _worker = server.worker();
    for upper in [0, 1, 2, 9_999, 10_000, 3_000_000] {
        check(&server.job("msg", upper)).await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_clients_and_workers() {
    let server = Running::start(None).await;
    let _workers = [server.worker(), server.worker(), server.worker()];
    let mut clients = tokio::task::JoinSet::new();
    for number in 0..20 {
        let job = server.job(&format!("client {number}"), 200_000 + number);
        clients.spawn(async move { check(&job).await });
    }
    while let Some(done) = clients.join_next().await {
        done.unwrap();
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_waits_for_a_worker_and_survives_its_loss() {
    let server = Running::start(None).await;
    let job = server.job("patient", 20_000_000);
    let client = tokio::spawn(async move { check(&job).await });
    let first = raw_worker(&server).await;
    // The first worker takes a range and goes silent.
    let (_, range) = next_range(&first).await;
    assert!(range.is_some());
    drop(first);
    let _second = server.worker();
    client.await.unwrap();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_client_s_work_stops() {
    let server = Running::start(None).await;
    let worker = raw_worker(&server).await;
    let job = server.job("given up", u64::MAX);
    let client = tokio::spawn(async move { ask(&job, |_| {}).await });
    let (_, first) = next_range(&worker).await;
    let (_, second) = next_range(&worker).await;
    client.abort();
    // Both of its ranges are cancelled, and it gets no other.
    let mut cancelled = Vec::new();
    while cancelled.len() < 2 {
        match read(&worker).await {
            Message::Cancel { range } => cancelled.push(Some(range)),
            other => panic!("{other:?}"),
        }
    }
    cancelled.sort_unstable();
    assert_eq!(cancelled, [first, second]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_lies_is_dropped() {
    let server = Running::start(None).await;
    let liar = raw_worker(&server).await;
    let job = server.job("truth", 1_000_000);
    let client = tokio::spawn(async move { check(&job).await });
    let (nonces, range) = next_range(&liar).await;
    let best = Best { hash: 1, nonce: nonces.0 };
    let lie = Message::Result { best, range: range.map(|range| (range, Vec::new())) };
    liar.write(Bytes::from(lie.encode())).await.unwrap();
    while liar.read().await.is_ok() {}
    let _honest = server.worker();
    client.await.unwrap();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_is_reported_to_who_wants_it() {
    let server = Running::start(None).await;
    let worker = raw_worker(&server).await;
    let mut job = server.job("progress", 5_000);
    job.progress = Progress::Wanted;
    let (sender, mut reports) = tokio::sync::mpsc::channel(100);
    let client = tokio::spawn(async move {
        let outcome = ask(&job, |done| sender.try_send(done).unwrap_or(())).await;
        assert_eq!(outcome.unwrap(), Outcome::Result(expected("progress", 5_000)));
    });
    let first = reports.recv().await.unwrap();
    assert_eq!((first.done, first.total), (0, 5_001));
    drop(worker);
    let _second = server.worker();
    client.await.unwrap();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_with_a_key_survives_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let location = kv::store::Location::Directory(dir.path().join("pool"));
    let server = Running::start(Some(Store::open(&location).await.unwrap())).await;
    let mut job = server.job("again", 3_000_000);
    job.key = Some("a key".to_owned());
    // One range is completed before the server restarts.
    let worker = raw_worker(&server).await;
    let asked = job.clone();
    let client = tokio::spawn(async move { ask(&asked, |_| {}).await });
    let ((first, last), range) = next_range(&worker).await;
    let kernel = miner_kernels::Kernel::PORTABLE;
    let message = miner_kernels::Message::new(b"again");
    let best = message.minimum(kernel, first..=last).unwrap();
    let result = Message::Result { best, range: range.map(|range| (range, Vec::new())) };
    worker.write(Bytes::from(result.encode())).await.unwrap();
    // A further range shows that the result was accepted; it is saved at shutdown.
    next_range(&worker).await;
    next_range(&worker).await;
    client.abort();
    server.stop().await;

    let server = Running::start(Some(Store::open(&location).await.unwrap())).await;
    let _worker = server.worker();
    job.server = server.address;
    check(&job).await;
    // The answer is kept for a client that did not get it.
    check(&job).await;
    // A different job with the same key is rejected immediately.
    job.upper += 1;
    let refused = ask(&job, |_| {}).await;
    assert!(
        matches!(&refused, Err(AskError::Refused(why)) if why.contains("the key belongs to")),
        "{refused:?}"
    );
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_asks_for_too_much_hears_why() {
    let server = Running::start(None).await;
    let fits = server.job(&"x".repeat(800), 2);
    let _worker = server.worker();
    check(&fits).await;
    for length in [950, 2_000, 100_000] {
        let refused = ask(&server.job(&"x".repeat(length), 2), |_| {}).await;
        assert!(matches!(refused, Err(AskError::TooLong(_))), "{refused:?}");
    }
    // A client that doesn't validate its request.
    let client = lsp::Client::connect(server.address, lsp_config());
    let client = client.await.unwrap();
    let request = Message::Request {
        data: "x".repeat(950),
        lower: 0,
        upper: 2,
        extension: RequestExtension::None,
    };
    client.write(Bytes::from(request.encode())).await.unwrap();
    assert!(matches!(read(&client).await, Message::Refused { .. }));
    server.stop().await;
}

/// Twice on the same port; the second server knows nothing of the first one's connections.
#[tokio::test(flavor = "multi_thread")]
async fn a_worker_comes_back_to_a_server_that_was_started_again() {
    let server = Running::start(None).await;
    let address = server.address;
    let config = WorkerConfig {
        server: address,
        lsp: lsp_config(),
        threads: NonZeroUsize::MIN,
        kernel: None,
    };
    let (sender, mut news) = tokio::sync::mpsc::channel(10);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let worker = tokio::spawn(async move {
        let on_news = |news| sender.try_send(news).unwrap();
        let stop = async { stopped.await.unwrap_or(()) };
        worker::stay_until(&config, Duration::from_secs(60), on_news, stop).await
    });
    check(&server.job("before", 1_000)).await;
    server.stop().await;
    assert!(matches!(news.recv().await, Some(News::Joined(_))));
    assert_eq!(news.recv().await, Some(News::Retrying));
    let server = Running::start_at(address, None).await;
    check(&server.job("after", 1_000)).await;
    assert!(matches!(news.recv().await, Some(News::Joined(_))));
    stop.send(()).unwrap();
    worker.await.unwrap().unwrap();
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_gives_up_a_server_that_does_not_come_back() {
    let server = Running::start(None).await;
    let config = WorkerConfig {
        server: server.address,
        lsp: lsp_config(),
        threads: NonZeroUsize::MIN,
        kernel: None,
    };
    let worker = tokio::spawn(async move {
        let timeout = Duration::from_millis(300);
        let never = std::future::pending();
        worker::stay_until(&config, timeout, |_| {}, never).await
    });
    check(&server.job("once", 1_000)).await;
    server.stop().await;
    assert!(matches!(worker.await.unwrap(), Err(WorkerError::Lost)));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_messages_are_refused_and_harm_no_other_peer() {
    let server = Running::start(None).await;
    for nonsense in [&b"hello"[..], b"{\"Type\":7}", b"{\"Type\":2}", b"\xff\xff"] {
        let invalid_peer = lsp::Client::connect(server.address, lsp_config()).await.unwrap();
        invalid_peer.write(Bytes::from_static(nonsense)).await.unwrap();
        while invalid_peer.read().await.is_ok() {}
    }
    let _worker = server.worker();
    check(&server.job("fine", 1_000)).await;
    server.stop().await;
}

/// A scripted worker that the server takes for one of ours.
async fn raw_worker(server: &Running) -> lsp::Client {
    let worker = lsp::Client::connect(server.address, lsp_config()).await.unwrap();
    let join = Message::Join { speed: Some(10_000.0), takes: Takes::Messages };
    let join = join.encode();
    worker.write(Bytes::from(join)).await.unwrap();
    worker
}

async fn read(client: &lsp::Client) -> Message {
    Message::decode(&client.read().await.unwrap()).unwrap()
}

async fn next_range(worker: &lsp::Client) -> ((u64, u64), Option<u64>) {
    match read(worker).await {
        Message::Request {
            lower,
            upper,
            extension: RequestExtension::Worker { range, .. },
            ..
        } => ((lower, upper), Some(range)),
        other => panic!("{other:?}"),
    }
}
