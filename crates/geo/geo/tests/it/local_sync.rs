//! A write reaches the region's other actors within half a second, in few and small messages.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::regions::{LOCAL, Region, all_see, eventually, everything};

async fn basic(actors: usize, keys: usize) {
    testkit::clock::go_virtual();
    let region = Region::start("a", actors, &[]).await;
    for key in 0..keys {
        let value = key.to_string();
        region.client(key % actors).put(format!("k{key}"), value.clone()).await.unwrap();
        all_see(&region.clients(), &format!("k{key}"), &value, LOCAL).await;
    }
}

#[tokio::test]
async fn local_sync_basic1() {
    basic(2, 1).await;
}

#[tokio::test]
async fn local_sync_basic2() {
    basic(2, 6).await;
}

#[tokio::test]
async fn local_sync_basic3() {
    basic(4, 1).await;
}

#[tokio::test]
async fn local_sync_basic4() {
    basic(4, 6).await;
}

/// Writes every 10 ms for 3 s, to one actor or to all in turn.
async fn frequency(actors: usize, writers: usize) {
    testkit::clock::go_virtual();
    let region = Region::start("a", actors, &[]).await;
    let start = Instant::now();
    let clients = region.clients();
    let mut number = 0;
    while start.elapsed() < Duration::from_secs(3) {
        clients[number % writers].put(format!("k{number}"), "v").await.unwrap();
        number += 1;
        sleep(Duration::from_millis(10)).await;
    }
    let rate = region.rate(start.elapsed());
    assert!(rate <= 10.0, "{rate} messages a second");
    assert!(rate > 1.0, "they did talk");
}

#[tokio::test]
async fn local_sync_frequency1() {
    frequency(2, 1).await;
}

#[tokio::test]
async fn local_sync_frequency2() {
    frequency(2, 2).await;
}

#[tokio::test]
async fn local_sync_frequency3() {
    frequency(4, 1).await;
}

#[tokio::test]
async fn local_sync_frequency4() {
    frequency(4, 4).await;
}

/// The same writes cost at most twice the bytes after a thousand other keys were added.
async fn size(actors: usize, writers: usize) {
    testkit::clock::go_virtual();
    let region = Region::start("a", actors, &[]).await;
    let clients = region.clients();
    let trace = async || {
        let before = region.server.told_bytes().await.0;
        for number in 0..50 {
            clients[number % writers].put(format!("k{number}"), "v").await.unwrap();
            sleep(Duration::from_millis(5)).await;
        }
        sleep(LOCAL).await;
        region.server.told_bytes().await.0 - before
    };
    let first = trace().await;
    for number in 0..1_000 {
        clients[0].put(format!("other{number}"), "v").await.unwrap();
    }
    sleep(LOCAL).await;
    let second = trace().await;
    assert!(first > 0, "they did talk");
    assert!(second <= first * 2, "{first} bytes, then {second}");
}

#[tokio::test]
async fn local_sync_size1() {
    size(2, 1).await;
}

#[tokio::test]
async fn local_sync_size2() {
    size(2, 2).await;
}

#[tokio::test]
async fn local_sync_size3() {
    size(4, 1).await;
}

#[tokio::test]
async fn local_sync_size4() {
    size(4, 4).await;
}

/// The last writer wins: `writes` are 10 ms apart, each at an actor.
async fn last_writer_wins(actors: usize, writes: &[(usize, &str)]) {
    testkit::clock::go_virtual();
    let region = Region::start("a", actors, &[]).await;
    for (actor, value) in writes {
        region.client(*actor).put("k", (*value).to_owned()).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    let last = writes.last().unwrap().1;
    all_see(&region.clients(), "k", last, LOCAL).await;
    sleep(LOCAL).await;
    all_see(&region.clients(), "k", last, LOCAL).await;
}

#[tokio::test]
async fn local_sync_lww1() {
    last_writer_wins(2, &[(0, "1"), (1, "2")]).await;
}

#[tokio::test]
async fn local_sync_lww2() {
    last_writer_wins(4, &[(0, "1"), (1, "2"), (3, "3"), (2, "4")]).await;
}

#[tokio::test]
async fn local_sync_lww3() {
    testkit::clock::go_virtual();
    // A write that causally follows a read, at the same actor and at a third one.
    let region = Region::start("a", 3, &[]).await;
    region.client(0).put("k", "1").await.unwrap();
    all_see(&region.clients(), "k", "1", LOCAL).await;
    region.client(1).put("k", "2").await.unwrap();
    all_see(&region.clients(), "k", "2", LOCAL).await;
    region.client(2).put("k", "3").await.unwrap();
    all_see(&region.clients(), "k", "3", LOCAL).await;
}

#[tokio::test]
async fn local_sync_lww4() {
    // Rewriting the same value is a new write.
    last_writer_wins(2, &[(0, "1"), (1, "2"), (0, "1")]).await;
}

/// Four clients at every actor, a hundred operations each; then all actors converge.
async fn stress(actors: usize) {
    testkit::clock::go_virtual();
    let region = Region::start("a", actors, &[]).await;
    let working = (0..actors * 4).map(|number| {
        let client = region.client(number % actors);
        tokio::spawn(async move {
            for step in 0..100 {
                let key = format!("k{}", step % 10);
                match step % 5 {
                    0 => drop(client.get(key).await.unwrap()),
                    1 => client.delete(key).await.unwrap(),
                    _ => client.put(key, format!("{number}/{step}")).await.unwrap(),
                }
            }
        })
    });
    for worked in working.collect::<Vec<_>>() {
        worked.await.unwrap();
    }
    let clients = region.clients();
    eventually(LOCAL, "all actors have the same", async || {
        let first = everything(&clients[0]).await;
        for client in &clients[1..] {
            if everything(client).await != first {
                return false;
            }
        }
        true
    })
    .await;
}

#[tokio::test]
async fn local_sync_stress1() {
    stress(2).await;
}

#[tokio::test]
async fn local_sync_stress2() {
    stress(4).await;
}
