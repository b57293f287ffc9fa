//! The move of a service's state out of database 0.

use core::time::Duration;

use kv::client::Consistency;
use kv::store::{Location, Names, Service, Store, Txn};
use kv_node::api::Feature;
use tokio::task::JoinSet;

use crate::cluster::{TestCluster, n, within};
use crate::store::start_grpc;

const SERVICE: Service = Service { marker: "s/moved", patterns: &["s/count", "s/job/*"] };
const JOBS: usize = 2_000;

fn location(cluster: &TestCluster) -> Location {
    Location::Cluster(vec![cluster.address(n(1)).to_owned()])
}

async fn fill(plain: &Store) {
    let jobs =
        (0..JOBS).fold(Txn::new(), |txn, job| txn.put(format!("s/job/{job}").as_bytes(), b"x"));
    let jobs = jobs.put_for(b"s/job/0", b"x", Duration::from_hours(1));
    plain.transact(&jobs.put(b"s/jobs", b"mine").put(b"s/counter", b"mine")).await.unwrap();
}

async fn assert_moved(plain: &Store, service: &Store) {
    assert_eq!(service.names(), Names::Services);
    assert_eq!(service.list(b"s/job/").await.unwrap().len(), JOBS);
    let left = plain.list(b"").await.unwrap();
    assert_eq!(Vec::from_iter(left.into_iter().map(|it| it.0)), ["s/counter", "s/jobs"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_move_continues_and_keeps_deadlines() {
    let mut cluster = TestCluster::started(1).await;
    let _frontends = start_grpc(&mut cluster);
    let plain = Store::open(&location(&cluster)).await.unwrap();
    fill(&plain).await;
    let client =
        kv::client::Client::new(&kv::client::Options::new(&[cluster.address(n(1)).to_owned()]))
            .unwrap();
    let mut moved = client.watch(Names::Services.stored(b""), None);
    moved.next().await.unwrap();
    for _ in 0..3 {
        // Dropping the future stops the move between any two of its steps.
        tokio::select! {
            biased;
            () = async { while moved.next().await.unwrap().changes.is_empty() {} } => {}
            opened = plain.of_service(&SERVICE) => drop(opened.unwrap()),
        }
    }
    let service = within("the move", plain.of_service(&SERVICE)).await.unwrap();
    assert_moved(&plain, &service).await;
    let job = client.get(Names::Services.stored(b"s/job/0"), Consistency::Linearizable).await;
    assert_ne!(job.unwrap().unwrap().expires_at_ms, 0);

    plain.put(b"s/job/planted", b"x").await.unwrap();
    let service = plain.of_service(&SERVICE).await.unwrap();
    assert_eq!(service.get(b"s/job/planted").await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_busy_instances_lose_no_write_when_level_13_is_enabled() {
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| config.feature_level_max = Feature::LEVEL_MIN;
    cluster.start(n(1)).await;
    let frontends = start_grpc(&mut cluster);
    let plain = Store::open(&location(&cluster)).await.unwrap();
    fill(&plain).await;
    let mut instances = JoinSet::new();
    for instance in 0..2 {
        let service = Store::open_for(&SERVICE, &location(&cluster)).await.unwrap();
        assert_eq!(service.names(), Names::Plain);
        instances.spawn(async move {
            let (increment, mut count, mut since_move) =
                (Txn::new().increment(b"s/count", 1), 0, 0);
            while since_move < 20 && count < 1_000_000 {
                let name = format!("{instance}/{count}");
                count +=
                    u64::from(service.transact_once(name.as_bytes(), &increment).await.is_ok());
                since_move += u32::from(service.names() == Names::Services);
            }
            count
        });
    }
    within("a write", async { while plain.get(b"s/count").await.unwrap().is_none() {} }).await;
    drop(frontends);
    cluster.shut_down(n(1)).await;
    cluster.tune = |_| {};
    cluster.start(n(1)).await;
    let _frontends = start_grpc(&mut cluster);
    let count: u64 = within("the move", instances.join_all()).await.into_iter().sum();
    let service = plain.of_service(&SERVICE).await.unwrap();
    assert_moved(&plain, &service).await;
    assert_eq!(service.get(b"s/count").await.unwrap().unwrap().value, count.to_string());
}
