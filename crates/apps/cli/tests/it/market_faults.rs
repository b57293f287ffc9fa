//! Many buyers compete for the same goods, at two market servers on three nodes, while nodes and
//! servers are killed. Every unit must be sold exactly once: buyers retry unanswered requests with
//! the same idempotency key.
//!
//! Environment: `KONTIKI_DEMO_SECONDS` (of faults; default 8), `KONTIKI_DEMO_SEED` (of the schedule; default 7).

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use market::client::{MarketClient, REQUEST_KEY, market};
use market_proto::classic::v1 as pb;
use market_proto::v1::AuditRequest;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::cluster::Cluster;
use crate::faults::{self, Fault};
use crate::market::{Lines, Process, free_address, kontiki};
use crate::real_input::setting;

const BUYERS: usize = 20;
const ITEMS: usize = 8;
const UNITS: i64 = 750;

fn serve(dir: &Path, address: &str, store: &str) -> Process {
    let words = ["serve", "--listen", address, "--store", store, "--web=off"];
    let mut server = Process(kontiki(dir, &words).spawn().unwrap());
    let mut lines = Lines::of(&mut server);
    lines.until("ready");
    // Drain its output, so that it does not block on the pipe.
    std::thread::spawn(move || lines.drain());
    server
}

/// Kills and restarts the servers in turn, until told to stop.
async fn kill_markets(
    mut markets: Vec<Process>,
    dir: &Path,
    addresses: &[String],
    store: &str,
    is_over: &AtomicBool,
) -> (Vec<Process>, u32) {
    let mut kills = 0;
    while !is_over.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(1_500)).await;
        let at = kills as usize % markets.len();
        markets[at].0.kill().unwrap();
        markets[at].0.wait().unwrap();
        markets[at] = block_in_place(|| serve(dir, &addresses[at], store));
        kills += 1;
    }
    (markets, kills)
}

async fn sell(client: &mut MarketClient<Channel>) -> Vec<u64> {
    let seller_address = "127.0.0.1:9".to_owned();
    let uuid = "u".to_owned();
    let register =
        pb::RegisterSellerRequest { seller_address: seller_address.clone(), uuid: uuid.clone() };
    client.register_seller(register).await.unwrap();
    let mut ids = Vec::new();
    for item in 0..ITEMS {
        let goods = pb::SellItemRequest {
            product_name: format!("item {item}"),
            category: pb::Category::Others.into(),
            quantity: UNITS,
            description: String::new(),
            seller_address: seller_address.clone(),
            price_cents: 100,
            uuid: uuid.clone(),
        };
        let reply = client.sell_item(goods).await.unwrap().into_inner();
        assert!(reply.item_id > 0, "{}", reply.reason);
        ids.push(reply.item_id);
    }
    ids
}

/// Buys one unit after the other until nothing is left; returns how many it got.
async fn buy_all(mut clients: Vec<MarketClient<Channel>>, ids: Vec<u64>, buyer: usize) -> i64 {
    let mut got = 0;
    let (mut left, mut number) = (ids, 0);
    while !left.is_empty() {
        number += 1;
        let at = (buyer + number) % left.len();
        let asked = pb::BuyItemRequest {
            item_id: left[at],
            quantity: 1,
            buyer_address: format!("127.0.0.1:{}", 20_000 + buyer),
        };
        let mut attempt = buyer;
        let reply = loop {
            let mut request = tonic::Request::new(asked.clone());
            request.set_timeout(Duration::from_secs(5));
            let key = format!("{number}").parse().unwrap();
            request.metadata_mut().insert(REQUEST_KEY, key);
            let server = attempt % clients.len();
            match clients[server].buy_item(request).await {
                Ok(reply) => break reply.into_inner(),
                // The outcome is unknown: retry the same request at another server.
                Err(_) => attempt += 1,
            }
            sleep(Duration::from_millis(20)).await;
        };
        if reply.status == i32::from(pb::Status::Success) {
            got += 1;
        } else {
            assert!(reply.reason.contains("only 0"), "{}", reply.reason);
            left.remove(at);
        }
    }
    got
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_unit_is_sold_once_while_leaders_and_markets_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let mut cluster = Cluster::start(dir, 3);
    let store = cluster.endpoints();
    let addresses = [free_address(), free_address()];
    let markets = addresses.iter().map(|it| serve(dir, it, &store)).collect();
    let clients: Vec<_> = addresses.iter().map(|it| market(it).unwrap()).collect();
    let ids = sell(&mut clients[0].clone()).await;

    let mut buyers = JoinSet::new();
    for buyer in 0..BUYERS {
        buyers.spawn(buy_all(clients.clone(), ids.clone(), buyer));
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let faults = async {
        let duration = Duration::from_secs(setting("KONTIKI_DEMO_SECONDS", 8));
        let done = faults::run(&mut cluster, setting("KONTIKI_DEMO_SEED", 7), duration).await;
        is_over.store(true, Ordering::Relaxed);
        done
    };
    let kills = kill_markets(markets, dir, &addresses, &store, &is_over);
    let (done, (markets, kills)) = tokio::join!(faults, kills);
    assert!(done.contains_key(&Fault::KillLeader) && kills > 1);
    let got: i64 = buyers.join_all().await.into_iter().sum();
    println!("{got} units bought; nodes: {done:?}, markets killed: {kills}");

    let units = UNITS * i64::try_from(ITEMS).unwrap();
    assert_eq!(got, units, "every unit has one buyer");
    let channel = market::client::channel(&addresses[0], None).unwrap();
    let mut office = market::client::office(channel, &addresses[0]).await.unwrap();
    let report = office.audit(AuditRequest {}).await.unwrap().into_inner();
    assert_eq!(report.findings, [""; 0]);
    assert_eq!((report.sold, report.stock), (units, 0));
    assert_eq!(report.orders, got.unsigned_abs());
    drop(markets);
    cluster.stop();
}
