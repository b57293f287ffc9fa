//! A wrong clock hides keys only in its own region, and destroys none.

use core::time::Duration;
use std::sync::atomic::Ordering;

use geo::proto as pb;
use geo::proto::store_time_client::StoreTimeClient;

use crate::redis::{Redis, start};

#[tokio::test]
async fn a_fast_clock_hides_keys_until_it_is_corrected() {
    testkit::clock::go_virtual();
    let eu = start("eu", &[], None).await;
    let us = start("us", &[&eu], None).await;
    let (mut at_eu, mut at_us) = (Redis::of(&eu).await, Redis::of(&us).await);
    at_eu.ask("SET short v EX 600; SET long v EX 7200; HSET cart a 1; EXPIRE cart 600").await;
    at_us.await_replies("MGET short long; HKEYS cart", "[v v]; [a]").await;
    eu.clock_ms.store(3_600_000, Ordering::Relaxed);
    assert_eq!(at_eu.ask("MGET short long; HSET cart b 2; HKEYS cart").await, "[nil v]; 1; [b]");
    // Long enough for the reclaimer to act.
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert_eq!(at_us.ask("MGET short long; HKEYS cart").await, "[v v]; [a b]");
    eu.clock_ms.store(0, Ordering::Relaxed);
    assert_eq!(at_eu.ask("MGET short long; HKEYS cart").await, "[v v]; [a b]");

    let mut time = StoreTimeClient::new(eu.client(1).signed_channel().unwrap());
    time.confirm_clock(pb::ConfirmClockRequest {}).await.unwrap();
    at_eu.await_replies("SET new v EX 600; TTL new", "OK; 600").await;
}
