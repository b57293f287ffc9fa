//! Purchases of few items by many buyers.

use std::sync::Arc;

use anyhow::Result;
use market::client::MarketClient;
use market_proto::classic::v1 as pb;
use tonic::transport::Channel;

use super::goods::{Stall, item};
use super::pace::{self, Pace, Report, Worker};
use crate::place::PlaceArgs;

/// Purchases in flight: in the closed-loop run, and at a fixed rate.
const CLOSED: usize = 512;
const OPEN: usize = 4_000;
/// Connections to the market.
const CONNECTIONS: usize = 4;

struct Buyer {
    client: MarketClient<Channel>,
    items: Arc<[u64]>,
}

impl Worker for Buyer {
    async fn act(&mut self, number: u64) -> bool {
        // Consecutive requests buy different items.
        let at = number.wrapping_mul(7) % self.items.len() as u64;
        let at = usize::try_from(at).expect("it is below a length");
        let asked = pb::BuyItemRequest {
            item_id: self.items[at],
            quantity: 1,
            buyer_address: format!("127.0.0.1:{}", 10_000 + number % 10_000),
        };
        let reply = self.client.buy_item(asked).await;
        let success = i32::from(pb::Status::Success);
        reply.is_ok_and(|reply| reply.into_inner().status == success)
    }
}

pub(super) async fn run(place: &PlaceArgs, items: u64, pace: &Pace) -> Result<Report> {
    let mut stall = Stall::open(place).await?;
    let mut ids = Vec::new();
    for number in 0..items.max(1) {
        ids.push(stall.sell(item(number)).await?);
    }
    let items: Arc<[u64]> = ids.into();
    let clients = (0..CONNECTIONS).map(|_| place.market());
    let clients = clients.collect::<Result<Vec<_>>>()?;
    let buyers = clients
        .iter()
        .cycle()
        .map(|client| Buyer { client: client.clone(), items: Arc::clone(&items) });
    let together = if pace.rate.is_some() { OPEN } else { CLOSED };
    pace::run(buyers.take(together).collect(), pace).await
}
