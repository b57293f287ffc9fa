//! Many notification streams that watch one item.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use market::client::MarketClient;
use market_proto::classic::v1 as pb;
use tokio::task::JoinSet;
use tonic::Streaming;
use tonic::transport::Channel;

use super::goods::{Stall, item};
use super::pace::{Report, Times};
use crate::place::PlaceArgs;

/// Streams per connection; a server accepts 1,024 concurrent calls on each.
const TOGETHER: u64 = 500;

/// Adds an item to a wish list and opens a notification stream.
async fn listen(
    mut client: MarketClient<Channel>,
    item_id: u64,
    number: u64,
) -> Result<Streaming<pb::Notification>> {
    // Unreachable: this top-level domain has no hosts.
    let address = format!("listener-{number}.invalid:1");
    let wish = pb::AddToWishListRequest { item_id, buyer_address: address.clone() };
    let wished = client.add_to_wish_list(wish).await?.into_inner();
    ensure!(wished.reason.is_empty(), "cannot add to the wishlist: {}", wished.reason);
    let listen = pb::NotificationsRequest { address, ..pb::NotificationsRequest::default() };
    Ok(client.notifications(listen).await?.into_inner())
}

pub(super) async fn run(place: &PlaceArgs, count: u64) -> Result<Report> {
    let mut stall = Stall::open(place).await?;
    let item_id = stall.sell(item(0)).await?;
    let mut opening = JoinSet::new();
    let mut client = place.market()?;
    for number in 0..count {
        if number > 0 && number.is_multiple_of(TOGETHER) {
            client = place.market()?;
        }
        opening.spawn(listen(client.clone(), item_id, number));
    }
    let mut streams = Vec::new();
    while let Some(opened) = opening.join_next().await {
        streams.push(opened??);
    }
    let begin = Instant::now();
    let mut receivers = JoinSet::new();
    for mut stream in streams {
        receivers.spawn(async move {
            loop {
                let news = stream.message().await?.context("a stream has ended")?;
                // A message without an item means that there is no news.
                if news.item.is_some() {
                    return Ok::<_, anyhow::Error>(begin.elapsed());
                }
            }
        });
    }
    let update = pb::UpdateItemRequest {
        item_id,
        price_cents: 99,
        quantity: 5,
        seller_address: stall.address,
        uuid: stall.uuid,
    };
    let updated = stall.client.update_item(update).await?.into_inner();
    ensure!(updated.reason.is_empty(), "cannot update the item: {}", updated.reason);
    let mut times = Times::default();
    while let Some(received) = receivers.join_next().await {
        times.took.push(received??);
    }
    times.report(begin.elapsed())
}
