//! The audit while buyers order.

use market_proto::classic::v1 as pb;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::world::{OK, Running, seller_with_item};

/// Bounds each buyer's loop; the audits end long before.
const PURCHASES_MAX: i64 = 100_000;

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_audits_find_nothing_while_buyers_order() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let item_id = seller_with_item(&mut market.client(), "127.0.0.1:1", 4 * PURCHASES_MAX).await;
    let (bought, mut count) = watch::channel(0_u64);
    let mut buyers = JoinSet::new();
    for port in 2..6 {
        let (mut client, bought) = (market.client(), bought.clone());
        let request =
            pb::BuyItemRequest { item_id, quantity: 1, buyer_address: format!("127.0.0.1:{port}") };
        buyers.spawn(async move {
            for _ in 0..PURCHASES_MAX {
                let reply = client.buy_item(request.clone()).await.unwrap();
                assert_eq!(reply.into_inner().status, OK);
                if bought.is_closed() {
                    return;
                }
                bought.send_modify(|count| *count += 1);
            }
        });
    }
    drop(bought);
    // Until enough purchases have overlapped with audits.
    count.changed().await.unwrap();
    let mut overlapped = 0;
    while overlapped < 20 {
        let before = *count.borrow();
        tokio::join!(market.assert_sound(), market.assert_sound());
        overlapped += *count.borrow() - before;
        count.changed().await.unwrap();
    }
    drop(count);
    buyers.join_all().await;
    market.assert_sound().await;
    market.stop().await;
}
