//! Pipelines behind a write whose outcome is unknown.

use std::time::Duration;

use super::Site;
use crate::cluster::TestCluster;
use crate::switch::Switch;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_of_a_pipeline_runs_behind_an_unknown_outcome() {
    for first in ["SET value 1", "EVAL return(redis.call('set','value',1)) 0"] {
        let mut cluster = TestCluster::new(3);
        cluster.tune = |config| {
            // The leader outlasts the write.
            config.execute_timeout = Duration::from_secs(1);
            config.raft.election_timeout_min = Duration::from_secs(3);
            config.raft.election_timeout_max = Duration::from_secs(4);
            config.raft.lease.as_mut().unwrap().duration = Duration::from_millis(2_500);
        };
        let switch = Switch::start(&mut cluster).await;
        let site = Site::around(cluster);
        let [leader, other, last] = site.roles().await;
        let mut client = site.connect(leader).await;
        client.write("SET lock held").await;
        assert_eq!(client.retry("EVAL return(1) 0").await, "1");
        switch.break_links(&[[other, leader], [last, leader]]);
        let unlock = "EVAL return(redis.call('del','lock')) 0";
        let rest = format!("PING\n{unlock}\nMULTI\nDEL lock\nEXEC\nGET lock\nPUBLISH done 1");
        client.send(&format!("{first}\n{rest}\nBLPOP q 0\nSET later 1")).await;
        // The writes before `BLPOP` are one window, so they take effect together or not at all.
        let window = ["-UNKNOWN", "PONG", "-UNKNOWN", "OK", "QUEUED", "-UNKNOWN"];
        for start in window.into_iter().chain(["-TRYAGAIN"; 4]) {
            let reply = client.next().await;
            assert!(reply.starts_with(start), "{first}: {reply} instead of {start}");
        }
        switch.break_links(&[]);
        let is_unlocked = client.retry("EXISTS lock").await == "0";
        assert!(!is_unlocked || client.retry("GET value").await == "1");
        assert_eq!(client.retry("EXISTS later").await, "0");
    }
}
