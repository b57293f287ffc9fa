//! Acknowledged writes survive a restart.

use std::path::Path;
use std::time::Duration;

use geo::{Options, Server, StartError};
use tokio::time::sleep;

use crate::regions::{REMOTE, Region, all_see, eventually, everything};

/// Restarts a region, waiting for its previous in-process instance to release the directory.
pub(crate) async fn reopen(name: &str, actors: usize, joins: &[&Region], dir: &Path) -> Region {
    let start = std::time::Instant::now();
    loop {
        let in_dir = |options: &mut Options| options.data_dir = Some(dir.to_owned());
        match Region::try_start_with(name, actors, joins, in_dir).await {
            Err(StartError::Journal(_)) if start.elapsed() < testkit::DEADLINE => {
                sleep(Duration::from_millis(10)).await;
            }
            started => return started.unwrap(),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_the_end_of_the_process() {
    let dir = tempfile::tempdir().unwrap();
    let region = Region::start_in("a", 3, &[], Some(dir.path())).await;
    let writing = (0..30).map(|number| {
        let client = region.client(number % 3);
        tokio::spawn(async move {
            for step in 0..20 {
                client.put(format!("k{number}/{step}"), "v").await.unwrap();
            }
            client.delete(format!("k{number}/0")).await.unwrap();
        })
    });
    for written in writing.collect::<Vec<_>>() {
        written.await.unwrap();
    }
    // An abrupt stop, with no graceful shutdown.
    drop(region);
    let region = reopen("a", 2, &[], dir.path()).await;
    for client in region.clients() {
        assert_eq!(everything(&client).await.len(), 30 * 19);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_short() {
    let dir = tempfile::tempdir().unwrap();
    let region = Region::start_in("a", 1, &[], Some(dir.path())).await;
    let client = region.client(0);
    let first = dir.path().join("log/segment-0000000000000001.wal");
    assert!(first.exists());
    // The bound is exactly three segments and two spares, so the identity file must not count.
    let size = || {
        let files = std::fs::read_dir(dir.path().join("log")).unwrap().map(Result::unwrap);
        let segments = files.filter(|file| file.path().extension() == Some("wal".as_ref()));
        segments.map(|file| file.metadata().unwrap().len()).sum::<u64>()
    };
    for round in 0..200 {
        client.put(format!("k{}", round % 4), vec![b'v'; 1 << 20]).await.unwrap();
    }
    eventually(Duration::from_secs(10), "the log is cut", async || {
        dir.path().join("state").exists() && !first.exists() && size() <= 320 << 20
    })
    .await;
    drop(region);
    let region = reopen("a", 1, &[], dir.path()).await;
    assert_eq!(everything(&region.client(0)).await.len(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_was_away_resyncs_in_both_directions() {
    let dir = tempfile::tempdir().unwrap();
    let stays = Region::start("a", 1, &[]).await;
    let goes = Region::start_in("b", 1, &[&stays], Some(dir.path())).await;
    stays.meet(1).await;
    stays.client(0).put("k", "1").await.unwrap();
    all_see(&goes.clients(), "k", "1", REMOTE).await;
    // The region stops before the write has replicated.
    goes.client(0).put("l", "last words").await.unwrap();
    drop(goes);
    stays.client(0).put("k", "2").await.unwrap();
    stays.client(0).delete("l").await.unwrap();
    let back = reopen("b", 2, &[&stays], dir.path()).await;
    all_see(&back.clients(), "k", "2", REMOTE).await;
    eventually(REMOTE, "both agree", async || {
        everything(&back.client(1)).await == everything(&stays.client(0)).await
    })
    .await;
}

#[tokio::test]
async fn a_directory_of_another_region_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let region = Region::start_in("a", 1, &[], Some(dir.path())).await;
    let mut options = Options::new("b", 0, 1);
    options.data_dir = Some(dir.path().to_owned());
    let error = Server::start(options).await.unwrap_err();
    assert!(error.to_string().contains("--region a"), "{error}");
    drop(region);
}
