//! Users and functions in a sharded cluster, which group 0 has a copy of.

use std::sync::mpsc::sync_channel;
use std::time::Instant;

use kv_node::api::accounts::AGE_MAX;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::{Client, Site};
use crate::cluster::{TestCluster, n};
use crate::shards::{change, group};

async fn load(client: &mut Client, result: u64) {
    let library =
        format!("#!lua name=l\nredis.register_function('f', function() return {result} end)");
    client.send_words(&["FUNCTION", "LOAD", "REPLACE", &library]).await;
    assert_eq!(client.next().await, "l");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_group_1_applies_nothing_serves_other_keys_with_the_latest_users_and_code() {
    let site = Site::sharded().await;
    let [home, second, _] = site.key_per_group().await;
    let [leader, follower, _] = site.roles().await;
    let (mut admin, mut user) = (site.connect(leader).await, site.connect(follower).await);
    admin.write(&format!("SADD {home} a b")).await;
    assert_eq!(admin.retry("ACL SETUSER ann on >secret ~* +@all").await, "OK");
    assert_eq!(user.retry("AUTH ann secret").await, "OK");
    let handle = site.cluster.handle(follower);
    let is_declared = || handle.database().view().system().list(b"doors/resp/").count() == 3;
    site.cluster.until("the RESP addresses", |_| is_declared()).await;
    site.cluster.assert_applied().await;

    // The follower applies the next long command of group 1 for as long as this view exists.
    let ((held, is_held), (release, is_released)) = (oneshot::channel(), sync_channel(1));
    let view = spawn_blocking(move || {
        let _view = handle.database().view();
        held.send(()).unwrap();
        is_released.recv().unwrap();
    });
    is_held.await.unwrap();
    admin.write(&format!("SUNIONSTORE {{{home}}}copy {home}")).await;
    let (began, mut version) = (Instant::now(), 0);
    while began.elapsed() < 2 * AGE_MAX {
        version += 1;
        load(&mut admin, version).await;
        assert_eq!(user.retry(&format!("FCALL f 1 {second}")).await, version.to_string());
    }
    assert_eq!(admin.retry("ACL SETUSER ann -get").await, "OK");
    user.until(&format!("GET {second}"), "NOPERM").await;
    release.send(()).unwrap();
    view.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_and_code_are_copied_and_survive_a_copy_that_is_too_large() {
    let mut cluster = TestCluster::new(1);
    cluster.start(n(1)).await;
    change(&cluster.handle(cluster.leader().await), |it| it.join(group(2), vec![n(1)])).await;
    let mut site = Site::around(cluster);
    let mut client = site.connect(n(1)).await;
    assert_eq!(client.retry("ACL SETUSER ann on >secret ~* +@all").await, "OK");
    load(&mut client, 1).await;
    site.kill(n(1));
    site.cluster.start(n(1)).await;
    site.listen(n(1));

    // The copy has no records but users and code.
    let handle = site.cluster.handle(n(1));
    let metadata = || handle.database().reads(kv_node::api::Freshness::Any).metadata();
    let is_copied = || metadata().get(b"shards/controller").is_none() && metadata().revision() > 0;
    site.cluster.until("the copy", |_| is_copied()).await;
    let mut client = site.connect(n(1)).await;
    assert_eq!(client.retry("AUTH ann secret").await, "OK");
    assert_eq!(client.retry("FCALL f 0").await, "1");

    let padding = "x".repeat(250 << 10);
    for number in 0..11 {
        client.send_words(&["SCRIPT", "LOAD", &format!("return {number} --{padding}")]).await;
        assert_eq!(client.next().await.len(), 40);
    }
    for name in ["a", "b"] {
        let function = format!("redis.register_function('{name}', function() end) --{padding}");
        client.send_words(&["FUNCTION", "LOAD", &format!("#!lua name={name}\n{function}")]).await;
        assert_eq!(client.next().await, name);
    }
    assert!(!is_copied());
    load(&mut client, 2).await;
    assert_eq!(client.retry("FCALL f 0").await, "2");
    assert_eq!(client.retry("SCRIPT FLUSH").await, "OK");
    assert!(is_copied());
    assert_eq!(client.retry("FCALL f 0").await, "2");
}
