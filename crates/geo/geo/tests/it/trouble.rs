//! Wrong clocks, returning regions, old copies and malformed messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actors::remote::{Node, Wire};
use bytes::Bytes;
use geo::{Client, Router, proto as pb};
use tokio::time::sleep;

use crate::regions::{LATENCY, REMOTE, Region, all_see, eventually, everything, regions};

#[tokio::test]
async fn a_deleted_key_stays_deleted_when_a_region_returns_with_an_old_write() {
    testkit::clock::go_virtual();
    let regions = regions(3, 1).await;
    let clients: Vec<Client> = regions.iter().map(|region| region.client(0)).collect();
    clients[0].put("k", "old").await.unwrap();
    all_see(&clients, "k", "old", REMOTE).await;
    // The first region is partitioned with a write that only it has; the others delete the key.
    for region in &regions {
        region.relay.block(true);
    }
    clients[0].put("k", "older than the deletion").await.unwrap();
    sleep(Duration::from_millis(50)).await;
    clients[1].delete("k").await.unwrap();
    regions[1].relay.block(false);
    regions[2].relay.block(false);
    sleep(Duration::from_secs(3)).await;
    let deleted = regions[1].status().await.deleted;
    assert_eq!(deleted, 1, "the deletion is kept for the region that lacks it");
    regions[0].relay.block(false);
    eventually(REMOTE * 4, "the deletion is forgotten, and the key gone", async || {
        let mut gone = true;
        for region in &regions {
            gone &= region.status().await.deleted == 0;
            gone &= region.client(0).get("k").await.unwrap().is_none();
        }
        gone
    })
    .await;
}

#[tokio::test]
async fn a_region_behind_a_saturated_link_gets_writes_and_is_not_forgotten() {
    testkit::clock::go_virtual();
    let regions = regions(2, 1).await;
    regions[0].relay.throttle(25_000);
    regions[1].client(0).put("large", vec![b'v'; 1_000_000]).await.unwrap();
    for region in &regions {
        eventually(Duration::from_secs(25), "the lag is reported", async || {
            let warnings = region.status().await.warnings;
            assert!(
                warnings.iter().all(|it| it.contains("slower than the writes")),
                "{warnings:?}"
            );
            !warnings.is_empty()
        })
        .await;
    }
    let mut stub = regions[0].client(0).stub().unwrap();
    let refused = stub.forget(pb::ForgetRequest { region: "b".into() }).await.unwrap_err();
    assert!(refused.message().contains("is still running"), "{refused}");
    regions[0].client(0).put("small", "v").await.unwrap();
    all_see(&[regions[1].client(0)], "small", "v", REMOTE).await;
    assert_eq!(regions[0].client(0).get("large").await.unwrap(), None);
}

/// Routes a client from region to region.
struct Traveller(Vec<String>, std::sync::atomic::AtomicUsize);

impl Router for Traveller {
    fn next_address(&self) -> String {
        self.0[self.1.fetch_add(1, Ordering::Relaxed) % self.0.len()].clone()
    }
}

#[tokio::test]
async fn a_write_after_a_read_wins_though_the_clock_is_five_seconds_slow() {
    testkit::clock::go_virtual();
    let regions = regions(2, 1).await;
    regions[1].clock_ms.store(-5_000, Ordering::Relaxed);
    let addresses = regions.iter().map(|region| region.server.actors()[0].to_string()).collect();
    let client = Client::new(Traveller(addresses, 0.into())).with_session(Bytes::new());
    for round in 0..100 {
        client.put(format!("k{round}"), "1").await.unwrap();
        client.put(format!("k{round}"), "2").await.unwrap();
    }
    sleep(REMOTE).await;
    for region in &regions {
        let entries = everything(&region.client(0)).await;
        assert_eq!(entries.len(), 100);
        assert!(entries.iter().all(|(_, value)| value == "2"), "{entries:?}");
    }
    let ahead = regions[0].status().await.regions[0].clock_ahead_ms;
    assert!((-5_200..-4_800).contains(&ahead), "{ahead} ms");
}

#[tokio::test]
async fn a_stamp_from_the_future_poisons_nothing() {
    testkit::clock::go_virtual();
    let regions = regions(3, 1).await;
    let clients: Vec<Client> = regions.iter().map(|region| region.client(0)).collect();
    regions[2].clock_ms.store(3_600_000, Ordering::Relaxed);
    clients[2].put("k", "from the future").await.unwrap();
    clients[2].put("l", "from the future").await.unwrap();
    sleep(LATENCY).await;
    regions[2].clock_ms.store(0, Ordering::Relaxed);
    // A write that has seen the first value replaces it.
    all_see(&clients, "k", "from the future", REMOTE * 2).await;
    clients[0].put("k", "now").await.unwrap();
    sleep(REMOTE * 2).await;
    all_see(&clients, "k", "now", REMOTE).await;
    all_see(&clients, "l", "from the future", REMOTE * 4).await;
    clients[1].put("l", "and on").await.unwrap();
    clients[2].put("k", "and on").await.unwrap();
    all_see(&clients, "l", "and on", REMOTE * 2).await;
    all_see(&clients, "k", "and on", REMOTE * 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_is_corrected_while_a_key_is_written_continuously() {
    let regions = regions(2, 2).await;
    regions[1].clock_ms.store(3_600_000, Ordering::Relaxed);
    let written = Arc::new(AtomicU64::new(0));
    let (client, count) = (regions[1].client(1), Arc::clone(&written));
    let writes = tokio::spawn(async move {
        loop {
            let next = count.load(Ordering::Relaxed) + 1;
            client.put("busy", next.to_string()).await.unwrap();
            count.store(next, Ordering::Relaxed);
        }
    });
    sleep(Duration::from_secs(1)).await;
    regions[1].clock_ms.store(0, Ordering::Relaxed);
    // Twice, to show that it works not only right after the clock was set.
    for _ in 0..2 {
        sleep(Duration::from_secs(1)).await;
        let before = written.load(Ordering::Relaxed);
        eventually(REMOTE * 4, "the other region follows", async || {
            let value = regions[0].client(0).get("busy").await.unwrap();
            let value = value.and_then(|value| String::from_utf8(value.to_vec()).ok());
            value.is_some_and(|value| value.parse::<u64>().unwrap() >= before)
        })
        .await;
    }
    writes.abort();
    let last = written.load(Ordering::Relaxed);
    let read = regions[1].client(0).get("busy").await.unwrap().unwrap();
    let read: u64 = String::from_utf8(read.to_vec()).unwrap().parse().unwrap();
    assert!(read + 1_000 > last, "{read} of {last}: nothing went back");
}

#[tokio::test]
async fn a_deletion_and_an_edit_that_collide_are_listed_in_both_regions() {
    testkit::clock::go_virtual();
    let regions = regions(2, 1).await;
    let clients: Vec<Client> = regions.iter().map(|region| region.client(0)).collect();
    clients[0].put("k", "1").await.unwrap();
    all_see(&clients, "k", "1", REMOTE).await;
    for region in &regions {
        region.relay.block(true);
    }
    clients[0].delete("k").await.unwrap();
    sleep(Duration::from_millis(300)).await;
    clients[1].put("k", "edited").await.unwrap();
    for region in &regions {
        region.relay.block(false);
    }
    all_see(&clients, "k", "edited", REMOTE * 4).await;
    for client in &clients {
        eventually(REMOTE, "the conflict is listed", async || {
            let mut stub = client.stub().unwrap();
            let response = stub.conflicts(pb::ConflictsRequest {}).await.unwrap();
            let conflicts = response.into_inner().conflicts;
            conflicts.iter().any(|conflict| {
                let (winner, loser) = (conflict.winner.as_ref(), conflict.loser.as_ref());
                conflict.key == "k"
                    && winner.is_some_and(|side| side.value == "edited")
                    && loser.is_some_and(|side| side.deleted)
            })
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_restored_from_an_old_copy_is_a_new_incarnation() {
    let dirs = tempfile::tempdir().unwrap();
    let (dir, copy) = (dirs.path().join("dir"), dirs.path().join("copy"));
    let stays = Region::start("a", 1, &[]).await;
    let goes = Region::start_in("b", 1, &[&stays], Some(&dir)).await;
    stays.meet(1).await;
    let add = async |region: &Region| {
        let request = pb::AddRequest { counter: "c".into(), amount: 1 };
        region.client(0).stub().unwrap().add(request).await.unwrap().into_inner().total
    };
    let counts_two = async |region: &Region| {
        eventually(REMOTE * 2, "the counter is 2", async || {
            let request = pb::CountRequest { counter: "c".into() };
            let counted = region.client(0).stub().unwrap().count(request).await;
            counted.unwrap().into_inner().total == 2
        })
        .await;
    };
    goes.client(0).put("deleted later", "v").await.unwrap();
    goes.client(0).put("changed later", "1").await.unwrap();
    add(&goes).await;
    all_see(&stays.clients(), "changed later", "1", REMOTE).await;
    // Until then, files are still being created and deleted.
    eventually(REMOTE * 4, "the directory is proven", async || {
        let text = std::fs::read_to_string(dir.join("GEO")).unwrap();
        !text.contains("place none")
    })
    .await;
    copy_dir(&dir, &copy);
    goes.client(0).delete("deleted later").await.unwrap();
    goes.client(0).put("changed later", "2").await.unwrap();
    assert_eq!(add(&goes).await, 2);
    all_see(&stays.clients(), "changed later", "2", REMOTE).await;
    counts_two(&stays).await;
    eventually(REMOTE * 4, "the deletion is forgotten", async || stays.status().await.deleted == 0)
        .await;
    drop(goes);

    let back = Region::start_in("b", 1, &[&stays], Some(&copy)).await;
    all_see(&back.clients(), "changed later", "2", REMOTE * 2).await;
    eventually(REMOTE * 2, "both agree", async || {
        let (ours, theirs) =
            (everything(&back.client(0)).await, everything(&stays.client(0)).await);
        let expected = [("c".into(), "2".into()), ("changed later".into(), "2".into())];
        ours == theirs && ours == expected
    })
    .await;
    counts_two(&back).await;
    assert_eq!(add(&back).await, 3, "nothing counts twice, and nothing is lost");
}

fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else if !entry.file_name().as_encoded_bytes().starts_with(b"spare-") {
            // Spare files hold no data, and one may be in the middle of being created.
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

struct Raw(Bytes);

impl Wire for Raw {
    fn encode(&self) -> Bytes {
        self.0.clone()
    }

    fn decode(bytes: Bytes) -> Result<Self, String> {
        Ok(Self(bytes))
    }
}

#[tokio::test]
async fn a_malformed_packet_is_set_aside_and_stops_no_region() {
    let dir = tempfile::tempdir().unwrap();
    let one = Region::start_in("a", 1, &[], Some(dir.path())).await;
    let two = Region::start("b", 1, &[&one]).await;
    one.meet(1).await;
    let node = Node::new(7);
    let route = node.remote::<Raw>(&one.server.address().to_string(), "region").unwrap();
    for length in [0, 1, 5, 100, 10_000] {
        route.tell(&Raw(vec![1; length].into())).unwrap();
    }
    eventually(REMOTE, "five are set aside", async || one.status().await.set_aside == 5).await;
    two.client(0).put("k", "v").await.unwrap();
    all_see(&one.clients(), "k", "v", REMOTE).await;
    assert!(dir.path().join("aside/01.packet").exists());
}

#[tokio::test]
async fn a_session_reads_its_own_writes_at_every_actor_of_every_region() {
    testkit::clock::go_virtual();
    let regions = regions(2, 3).await;
    let actors = regions.iter().flat_map(|region| region.server.actors());
    let addresses: Vec<String> = actors.map(ToString::to_string).collect();
    let client = Client::new(Traveller(addresses, 0.into())).with_session(Bytes::new());
    for round in 0..5 {
        client.put("k", round.to_string()).await.unwrap();
        let value = client.get("k").await.unwrap().unwrap();
        assert_eq!(&value[..], round.to_string().as_bytes());
    }
}

#[tokio::test]
async fn a_partitioned_region_catches_up_by_itself() {
    testkit::clock::go_virtual();
    let regions = regions(3, 1).await;
    regions[2].relay.block(true);
    let clients = [regions[0].client(0), regions[1].client(0)];
    for number in 0..3_000 {
        let client = &clients[number % 2];
        client.put(format!("k{number}"), "v").await.unwrap();
    }
    regions[2].client(0).put("from afar", "v").await.unwrap();
    sleep(Duration::from_secs(4)).await;
    regions[2].relay.block(false);
    for region in &regions {
        eventually(REMOTE * 4, "all regions have all keys", async || {
            everything(&region.client(0)).await.len() == 3_001
        })
        .await;
    }
}
