//! A write reaches other regions, 200 ms away, within two seconds.

use std::time::Duration;

use geo::Client;
use tokio::time::{Instant, sleep};

use crate::regions::{REMOTE, Region, all_see, eventually, everything, regions};

fn clients(regions: &[Region]) -> Vec<Client> {
    regions.iter().flat_map(Region::clients).collect()
}

async fn basic(count: usize, actors: usize, keys: usize) {
    testkit::clock::go_virtual();
    let regions = regions(count, actors).await;
    let clients = clients(&regions);
    for key in 0..keys {
        let name = format!("k{key}");
        clients[key * actors % clients.len()].put(name.clone(), "v").await.unwrap();
        all_see(&clients, &name, "v", REMOTE).await;
    }
}

#[tokio::test]
async fn remote_sync_basic1() {
    basic(2, 1, 1).await;
}

#[tokio::test]
async fn remote_sync_basic2() {
    basic(2, 1, 4).await;
}

#[tokio::test]
async fn remote_sync_basic3() {
    basic(4, 1, 1).await;
}

#[tokio::test]
async fn remote_sync_basic4() {
    basic(4, 1, 4).await;
}

#[tokio::test]
async fn remote_sync_local1() {
    basic(2, 4, 1).await;
}

#[tokio::test]
async fn remote_sync_local2() {
    basic(2, 4, 4).await;
}

#[tokio::test]
async fn remote_sync_local3() {
    basic(4, 4, 1).await;
}

#[tokio::test]
async fn remote_sync_local4() {
    basic(4, 4, 4).await;
}

/// Writes every 10 ms for 3 s, to one region or to all in turn.
async fn frequency(count: usize, actors: usize, writers: usize) {
    testkit::clock::go_virtual();
    let regions = regions(count, actors).await;
    let before: Vec<u64> = packets(&regions).await;
    let clients = clients(&regions);
    let start = Instant::now();
    let mut number = 0;
    while start.elapsed() < Duration::from_secs(3) {
        clients[number % writers * actors].put(format!("k{number}"), "v").await.unwrap();
        number += 1;
        sleep(Duration::from_millis(10)).await;
    }
    let seconds = (start.elapsed().as_secs_f64() + 1.1).floor();
    for (before, after) in before.into_iter().zip(packets(&regions).await) {
        // The counter covers all other regions together.
        let rate = (after - before) as f64 / seconds / (count - 1) as f64;
        assert!(rate <= 10.0, "{rate} messages a second from region to region");
    }
    for region in &regions {
        let rate = region.rate(start.elapsed());
        assert!(rate <= 10.0, "{rate} messages a second between actors");
    }
}

async fn packets(regions: &[Region]) -> Vec<u64> {
    let mut all = Vec::new();
    for region in regions {
        all.push(region.server.packets().await);
    }
    all
}

#[tokio::test]
async fn remote_sync_frequency1() {
    frequency(2, 1, 1).await;
}

#[tokio::test]
async fn remote_sync_frequency2() {
    frequency(2, 1, 2).await;
}

#[tokio::test]
async fn remote_sync_frequency3() {
    frequency(4, 1, 4).await;
}

#[tokio::test]
async fn remote_sync_frequency4() {
    frequency(2, 4, 2).await;
}

/// The bytes that the network carries for some writes.
async fn trace(regions: &[Region], clients: &[Client], mark: &str) -> u64 {
    let carried = || regions.iter().map(|region| region.relay.carried()).sum::<u64>();
    let before = carried();
    for number in 0..100 {
        clients[number % clients.len()].put(format!("k{number}"), mark.to_owned()).await.unwrap();
        sleep(Duration::from_millis(5)).await;
    }
    all_see(clients, "k99", mark, REMOTE).await;
    sleep(Duration::from_millis(500)).await;
    carried() - before
}

async fn size(count: usize, actors: usize) {
    testkit::clock::go_virtual();
    let regions = regions(count, actors).await;
    let clients = clients(&regions);
    let first = trace(&regions, &clients, "1").await;
    for number in 0..1_000 {
        clients[0].put(format!("other{number}"), "v").await.unwrap();
    }
    all_see(&clients, "other999", "v", REMOTE).await;
    sleep(Duration::from_secs(1)).await;
    let second = trace(&regions, &clients, "2").await;
    assert!(second <= first * 2, "{first} bytes, then {second}");
}

#[tokio::test]
async fn remote_sync_size1() {
    size(2, 1).await;
}

#[tokio::test]
async fn remote_sync_size2() {
    size(4, 1).await;
}

#[tokio::test]
async fn remote_sync_size3() {
    size(2, 4).await;
}

#[tokio::test]
async fn remote_sync_size4() {
    size(3, 2).await;
}

/// A region with four actors receives no more than twice the bytes of one with a single actor.
async fn no_broadcast(writers: usize) {
    testkit::clock::go_virtual();
    let writer = Region::start("a", writers, &[]).await;
    let small = Region::start("b", 1, &[&writer]).await;
    let large = Region::start("c", 4, &[&writer, &small]).await;
    for region in [&writer, &small, &large] {
        region.meet(2).await;
    }
    let before = (small.relay.carried(), large.relay.carried());
    let clients = writer.clients();
    for number in 0..200 {
        let value = "v".repeat(100);
        clients[number % writers].put(format!("k{number}"), value).await.unwrap();
        sleep(Duration::from_millis(5)).await;
    }
    all_see(&large.clients(), "k199", &"v".repeat(100), REMOTE).await;
    sleep(Duration::from_millis(500)).await;
    let (small, large) = (small.relay.carried() - before.0, large.relay.carried() - before.1);
    assert!(large <= small * 2, "{large} bytes instead of {small}");
}

#[tokio::test]
async fn remote_sync_no_bcast1() {
    no_broadcast(1).await;
}

#[tokio::test]
async fn remote_sync_no_bcast2() {
    no_broadcast(4).await;
}

/// The last writer wins, whichever region it writes in: `writes` are 10 ms apart.
async fn last_writer_wins(count: usize, writes: &[(usize, &str)]) {
    testkit::clock::go_virtual();
    let regions = regions(count, 1).await;
    let clients = clients(&regions);
    for (region, value) in writes {
        clients[*region].put("k", (*value).to_owned()).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    let last = writes.last().unwrap().1;
    all_see(&clients, "k", last, REMOTE).await;
    sleep(Duration::from_secs(1)).await;
    all_see(&clients, "k", last, REMOTE).await;
}

#[tokio::test]
async fn remote_sync_lww1() {
    last_writer_wins(2, &[(0, "1"), (1, "2")]).await;
}

#[tokio::test]
async fn remote_sync_lww2() {
    last_writer_wins(4, &[(3, "1"), (0, "2"), (2, "3"), (1, "4")]).await;
}

#[tokio::test]
async fn remote_sync_lww3() {
    testkit::clock::go_virtual();
    let regions = regions(3, 1).await;
    let clients = clients(&regions);
    for (region, value) in [(0, "1"), (1, "2"), (2, "3")] {
        clients[region].put("k", value).await.unwrap();
        all_see(&clients, "k", value, REMOTE).await;
    }
}

#[tokio::test]
async fn remote_sync_lww4() {
    last_writer_wins(2, &[(0, "1"), (1, "2"), (0, "1")]).await;
}

/// Four clients at every actor of every region, a hundred operations each.
async fn stress(count: usize, actors: usize) {
    testkit::clock::go_virtual();
    let regions = regions(count, actors).await;
    let clients = clients(&regions);
    let working = (0..clients.len() * 4).map(|number| {
        let client = clients[number % clients.len()].clone();
        tokio::spawn(async move {
            for step in 0..100 {
                let key = format!("k{}", step % 20);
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
    eventually(REMOTE, "all actors have the same", async || {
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
async fn remote_sync_stress1() {
    stress(2, 2).await;
}

#[tokio::test]
async fn remote_sync_stress2() {
    stress(4, 4).await;
}
