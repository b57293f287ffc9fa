//! An operator's confirmation of a clock step.

use std::sync::atomic::Ordering;

use geo::proto as pb;
use geo::proto::store_time_client::StoreTimeClient;

use crate::redis::{Redis, start};
use crate::regions::{REMOTE, eventually};

#[tokio::test]
async fn a_confirmed_step_expires_keys_in_every_region() {
    testkit::clock::go_virtual();
    let eu = start("eu", &[], None).await;
    let us = start("us", &[&eu], None).await;
    Redis::of(&eu).await.ask("SET short v EX 600; SET long v EX 7200").await;
    let mut at_us = Redis::of(&us).await;
    at_us.await_replies("MGET short long", "[v v]").await;
    eu.clock_ms.store(3_600_000, Ordering::Relaxed);
    eventually(5 * REMOTE, "the clock is confirmed", async || {
        let mut time = StoreTimeClient::new(eu.client(1).signed_channel().unwrap());
        let response = time.confirm_clock(pb::ConfirmClockRequest {}).await;
        response.is_ok_and(|it| it.get_ref().step_ms.abs_diff(3_600_000) < 1_000)
    })
    .await;
    at_us.await_replies("MGET short long", "[nil v]").await;
}
