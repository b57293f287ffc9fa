//! Regions that join while others work.

use std::time::Duration;

use tokio::time::sleep;

use crate::regions::{REMOTE, Region, all_see};

#[tokio::test]
async fn server_startup1() {
    testkit::clock::go_virtual();
    let old = Region::start("a", 1, &[]).await;
    old.client(0).put("k", "v").await.unwrap();
    let new = Region::start("b", 1, &[&old]).await;
    all_see(&new.clients(), "k", "v", REMOTE).await;
}

#[tokio::test]
async fn server_startup2() {
    testkit::clock::go_virtual();
    let mut regions: Vec<Region> = Vec::new();
    for (number, name) in ["a", "b", "c", "d"].into_iter().enumerate() {
        let region = Region::start(name, 4, &regions.iter().collect::<Vec<_>>()).await;
        region.client(number).put(format!("k{number}"), "v").await.unwrap();
        regions.push(region);
    }
    for number in 0..4 {
        for region in &regions {
            all_see(&region.clients(), &format!("k{number}"), "v", REMOTE).await;
        }
    }
}

#[tokio::test]
async fn server_startup3() {
    testkit::clock::go_virtual();
    let old = Region::start("a", 1, &[]).await;
    let client = old.client(0);
    for number in 0..5_000 {
        client.put(format!("old{number}"), "v").await.unwrap();
    }
    let new = Region::start("b", 1, &[&old]).await;
    new.client(0).put("k", "v").await.unwrap();
    all_see(&old.clients(), "k", "v", REMOTE).await;
    all_see(&new.clients(), "old4999", "v", REMOTE).await;
}

#[tokio::test]
async fn server_startup4() {
    testkit::clock::go_virtual();
    let old = Region::start("a", 2, &[]).await;
    old.client(0).put("k", "old").await.unwrap();
    sleep(Duration::from_millis(10)).await;
    let new = Region::start("b", 2, &[&old]).await;
    new.client(1).put("k", "new").await.unwrap();
    sleep(Duration::from_millis(10)).await;
    old.client(1).put("l", "1").await.unwrap();
    sleep(Duration::from_millis(10)).await;
    new.client(0).put("l", "2").await.unwrap();
    for region in [&old, &new] {
        all_see(&region.clients(), "k", "new", REMOTE).await;
        all_see(&region.clients(), "l", "2", REMOTE).await;
    }
}

#[tokio::test]
async fn server_startup5() {
    testkit::clock::go_virtual();
    let mut regions: Vec<Region> = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let region = Region::start(name, 1, &regions.iter().collect::<Vec<_>>()).await;
        regions.push(region);
        for (number, region) in regions.iter().enumerate() {
            region.client(0).put(format!("{name}{number}"), "v").await.unwrap();
        }
    }
    for (count, name) in (1..).zip(["a", "b", "c", "d"]) {
        for number in 0..count {
            for region in &regions {
                all_see(&region.clients(), &format!("{name}{number}"), "v", REMOTE).await;
            }
        }
    }
}
