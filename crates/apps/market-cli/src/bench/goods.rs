//! Generated items, with realistic names and a skewed word distribution.

use std::time::Instant;

use anyhow::{Result, ensure};
use market::client::MarketClient;
use market_proto::classic::v1 as pb;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::pace::{Prng, Report, Times};
use crate::place::PlaceArgs;

const LOOKS: &[&str] = &[
    "small", "large", "folding", "warm", "light", "heavy", "quiet", "round", "flat", "deep", "red",
    "blue", "green", "black", "white", "grey", "striped", "plain", "vintage", "modern",
];
const STUFFS: &[&str] = &[
    "oak", "beech", "steel", "brass", "copper", "linen", "cotton", "wool", "leather", "glass",
    "paper", "stone", "clay", "bamboo", "rubber", "felt",
];
pub(super) const THINGS: &[&str] = &[
    "lamp",
    "desk",
    "chair",
    "table",
    "shelf",
    "pan",
    "knife",
    "cup",
    "kettle",
    "radio",
    "clock",
    "charger",
    "keyboard",
    "headphones",
    "jumper",
    "shirt",
    "jacket",
    "scarf",
    "belt",
    "boots",
    "notebook",
    "pen",
    "puzzle",
    "atlas",
    "calendar",
    "basket",
    "blanket",
    "mirror",
    "bicycle",
    "tent",
    "rucksack",
    "torch",
    "drill",
    "saw",
    "hammer",
    "bowl",
    "plate",
    "bottle",
    "candle",
    "vase",
];
const SYLLABLES: &[&str] = &[
    "va", "lo", "ri", "ne", "ka", "mo", "ti", "sel", "dor", "an", "bel", "gri", "fen", "wes",
    "tur", "pol", "ma", "zi",
];

/// Made-up names of makers, and made-up words in descriptions.
pub(super) const MAKERS: u64 = 2_000;
const WORDS: u64 = 20_000;

/// More stock than any run buys.
const ENOUGH: i64 = 1_000_000_000;

/// A made-up word, determined by `number`.
pub(super) fn word(number: u64) -> String {
    let count = SYLLABLES.len() as u64;
    let mut word = String::new();
    // Every word has at least two syllables.
    let mut left = number + count;
    while left > 0 {
        let at = usize::try_from(left % count).expect("it is below a length");
        word.push_str(SYLLABLES[at]);
        left /= count;
    }
    word
}

/// An item determined by `number`, without its seller.
pub(super) fn item(number: u64) -> pb::SellItemRequest {
    let mut prng = Prng(number);
    let (look, stuff, thing) = (prng.pick(LOOKS), prng.pick(STUFFS), prng.pick(THINGS));
    let maker = word(prng.below(MAKERS));
    let mut text = Vec::new();
    for _ in 0..8 {
        // A skewed distribution: the first words occur in far more texts than the last.
        let rare = (prng.below(WORDS) + 1) * (prng.below(WORDS) + 1) / WORDS;
        text.push(format!("{} {} {}", prng.pick(LOOKS), prng.pick(STUFFS), word(rare)));
    }
    let categories = [pb::Category::Electronics, pb::Category::Fashion, pb::Category::Others];
    pb::SellItemRequest {
        product_name: format!("{look} {stuff} {thing} {maker} K{number}"),
        category: prng.pick(&categories).into(),
        quantity: ENOUGH,
        description: text.join(" "),
        price_cents: prng.below(50_000).cast_signed() + 100,
        ..pb::SellItemRequest::default()
    }
}

/// A seller.
#[derive(Clone, Debug)]
pub(super) struct Stall {
    pub(super) client: MarketClient<Channel>,
    pub(super) address: String,
    pub(super) uuid: String,
}

impl Stall {
    pub(super) async fn open(place: &PlaceArgs) -> Result<Self> {
        let mut stall = Self {
            client: place.market()?,
            // Nothing listens there, which the market must also tolerate.
            address: "127.0.0.1:9".to_owned(),
            uuid: "kontiki-market-bench".to_owned(),
        };
        let register = pb::RegisterSellerRequest {
            seller_address: stall.address.clone(),
            uuid: stall.uuid.clone(),
        };
        // It may be registered from another run.
        place.reached(stall.client.register_seller(register).await)?;
        Ok(stall)
    }

    /// Lists an item and returns its id.
    pub(super) async fn sell(&mut self, mut goods: pb::SellItemRequest) -> Result<u64> {
        goods.seller_address.clone_from(&self.address);
        goods.uuid.clone_from(&self.uuid);
        let reply = self.client.sell_item(goods).await?.into_inner();
        ensure!(reply.item_id > 0, "cannot list an item: {}", reply.reason);
        Ok(reply.item_id)
    }
}

/// Concurrent listing requests.
const TOGETHER: u64 = 500;

pub(super) async fn fill(place: &PlaceArgs, count: u64) -> Result<Report> {
    let stall = Stall::open(place).await?;
    let begin = Instant::now();
    let mut all = JoinSet::new();
    for worker in 0..TOGETHER {
        let mut stall = stall.clone();
        all.spawn(async move {
            let mut times = Times::default();
            let mut number = worker;
            while number < count {
                let begin = Instant::now();
                stall.sell(item(number)).await?;
                times.took.push(begin.elapsed());
                number += TOGETHER;
            }
            Ok::<_, anyhow::Error>(times)
        });
    }
    let mut times = Times::default();
    while let Some(done) = all.join_next().await {
        times.add(done??);
    }
    times.report(begin.elapsed())
}
