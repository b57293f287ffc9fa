//! The classic gRPC service (the original course project's API for sellers and buyers), implemented
//! on the market's rules.

use core::pin::Pin;
use std::sync::Arc;

use market_core::goods::{self, Category, Change, Goods};
use market_core::notice::Notice;
use market_core::order::{Method, Purchase, Wanted};
use market_core::seller::{self, Seller};
use market_core::{Currency, Money, Party, Refusal, Transaction, classic, wish};
use market_proto::classic::v1 as pb;
use pb::market_server::Market;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::catalogue::{Catalogue, Offer};
use crate::shop::Shop;
use crate::show::{category, plain};

/// Items in one reply, and the bytes of their texts: most clients take no message above 4 MiB.
const ITEMS_MAX: usize = 1_000;
const TEXTS_MAX: usize = 3 << 20;

/// The header with a purchase's idempotency key.
pub const REQUEST_KEY: &str = "idempotency-key";

/// Capacity of a notification stream's buffer.
const STREAM_MAX: usize = 64;

/// The service.
#[derive(Clone, Debug)]
pub(crate) struct Classic {
    pub(crate) shop: Arc<Shop>,
}

type Answer<T> = Result<Response<T>, Status>;

/// Converts an outcome to the original's status. `FAILED` means that nothing was done; if the
/// market cannot answer at all, the call itself fails and clients retry.
fn classic_status<T: Default>(outcome: Result<T, Refusal>) -> Result<(i32, String, T), Status> {
    match outcome {
        Ok(done) => Ok((pb::Status::Success.into(), String::new(), done)),
        Err(refusal @ (Refusal::Unavailable(_) | Refusal::Lost)) => {
            Err(Status::unavailable(refusal.to_string()))
        }
        Err(refusal) => Ok((pb::Status::Failed.into(), refusal.to_string(), T::default())),
    }
}

fn known_category(number: i32) -> Result<Option<Category>, Refusal> {
    match pb::Category::try_from(number) {
        Ok(pb::Category::Any) => Ok(None),
        Ok(pb::Category::Electronics) => Ok(Some(Category::Electronics)),
        Ok(pb::Category::Fashion) => Ok(Some(Category::Fashion)),
        Ok(pb::Category::Others) => Ok(Some(Category::Others)),
        Err(_) => Err(Refusal::invalid(format!("there is no category {number}"))),
    }
}

const fn category_number(category: Category) -> pb::Category {
    match category {
        Category::Electronics => pb::Category::Electronics,
        Category::Fashion => pb::Category::Fashion,
        Category::Others => pb::Category::Others,
    }
}

fn item(item: &goods::Item, left: i64, price: Money) -> pb::Item {
    pb::Item {
        item_id: item.id,
        product_name: item.name.to_string(),
        category: category_number(item.category).into(),
        description: item.description.to_string(),
        quantity: left.min(market_core::limits::QUANTITY_MAX),
        price_cents: price.standard().minor,
        seller_address: item.seller.name().to_owned(),
        rating: item.rating.average(),
        ratings: item.rating.count,
        currency: price.currency.into(),
    }
}

/// The item of a notice, as of that notice; `None` for events that the original lacks.
pub(crate) async fn as_item(
    catalogue: &Catalogue,
    notice: &Notice,
) -> Result<Option<pb::Item>, Refusal> {
    let Some((id, left, price)) = notice.news.item() else {
        return Ok(None);
    };
    let found = catalogue.item(id).await?;
    Ok(found.map(|found| item(&found, left, price)))
}

impl Classic {
    /// Truncates the results to fit a reply, with a message if any were left out.
    fn shown((offers, count): (Vec<Offer>, usize)) -> (Vec<pb::Item>, String) {
        let mut room = TEXTS_MAX;
        let fits = |offer: &&Offer| {
            let item = &offer.item;
            let left = room.checked_sub(item.name.len() + item.description.len());
            room = left.unwrap_or(0);
            left.is_some()
        };
        let show = |offer: &Offer| item(&offer.item, offer.left, offer.price);
        let items: Vec<pb::Item> = offers.iter().take_while(fits).map(show).collect();
        let mut reason = String::new();
        if items.len() < count {
            let shown = items.len();
            reason = format!("showing {shown} of {count} items: narrow the request");
        }
        (items, reason)
    }

    /// Whether a caller may receive the notices for an address: a seller must present its secret.
    async fn may_hear(&self, party: &Party, uuid: &str) -> Result<(), Refusal> {
        let found = self.shop.records.get::<Seller>(party).await?;
        match found {
            Some(seller) if !seller.is_proven_by(uuid) => {
                Err(Refusal::Forbidden(format!("that is not the uuid of {party}").into()))
            }
            _ => Ok(()),
        }
    }
}

#[grpc_macros::service]
impl Market for Classic {
    async fn register_seller(
        &self,
        request: Request<pb::RegisterSellerRequest>,
    ) -> Answer<pb::RegisterSellerReply> {
        let asked = request.into_inner();
        let (address, uuid) = (plain(&asked.seller_address), plain(&abridged(&asked.uuid)));
        let line = || format!("Seller join request from {address}, uuid = {uuid}");
        self.shop.console.say(line);
        let done = async {
            let party = Party::at(&asked.seller_address)?;
            let rule = move |txn: &mut Transaction<'_>| seller::register(txn, &party, &asked.uuid);
            self.shop.counter.run(rule).await
        };
        let (status, reason, ()) = classic_status(done.await)?;
        Ok(Response::new(pb::RegisterSellerReply { status, reason }))
    }

    async fn sell_item(&self, request: Request<pb::SellItemRequest>) -> Answer<pb::SellItemReply> {
        let asked = request.into_inner();
        let line = || format!("Sell Item request from {}", plain(&asked.seller_address));
        self.shop.console.say(line);
        let done = async {
            let party = Party::at(&asked.seller_address)?;
            let category = known_category(asked.category)?;
            let category = category.ok_or_else(|| {
                Refusal::invalid("an item is ELECTRONICS, FASHION or OTHERS, not ANY")
            })?;
            let goods = Goods {
                name: asked.product_name,
                category,
                description: asked.description,
                quantity: asked.quantity,
                price: Money::new(asked.price_cents, Currency::USD),
            };
            let rule = move |txn: &mut Transaction<'_>| {
                seller::prove(txn, &party, &asked.uuid)?;
                goods::sell(txn, &party, &goods)
            };
            self.shop.counter.run(rule).await
        };
        let (status, reason, item_id) = classic_status(done.await)?;
        Ok(Response::new(pb::SellItemReply { status, reason, item_id }))
    }

    async fn update_item(
        &self,
        request: Request<pb::UpdateItemRequest>,
    ) -> Answer<pb::UpdateItemReply> {
        let asked = request.into_inner();
        let (id, address) = (asked.item_id, plain(&asked.seller_address));
        self.shop.console.say(|| format!("Update Item {id} request from {address}"));
        let done = async {
            let party = Party::at(&asked.seller_address)?;
            let change = Change {
                price: Some(asked.price_cents),
                quantity: Some(asked.quantity),
                ..Change::default()
            };
            let rule = move |txn: &mut Transaction<'_>| {
                seller::prove(txn, &party, &asked.uuid)?;
                goods::update(txn, &party, id, &change)
            };
            let fan = self.shop.counter.run(rule).await?;
            self.shop.tell(fan);
            Ok::<_, Refusal>(())
        };
        let (status, reason, ()) = classic_status(done.await)?;
        Ok(Response::new(pb::UpdateItemReply { status, reason }))
    }

    async fn delete_item(
        &self,
        request: Request<pb::DeleteItemRequest>,
    ) -> Answer<pb::DeleteItemReply> {
        let asked = request.into_inner();
        let (id, address) = (asked.item_id, plain(&asked.seller_address));
        self.shop.console.say(|| format!("Delete Item {id} request from {address}"));
        let done = async {
            let party = Party::at(&asked.seller_address)?;
            let rule = move |txn: &mut Transaction<'_>| {
                seller::prove(txn, &party, &asked.uuid)?;
                goods::withdraw(txn, &party, id)
            };
            let fan = self.shop.counter.run(rule).await?;
            self.shop.tell(fan);
            Ok::<_, Refusal>(())
        };
        let (status, reason, ()) = classic_status(done.await)?;
        Ok(Response::new(pb::DeleteItemReply { status, reason }))
    }

    async fn display_seller_items(
        &self,
        request: Request<pb::DisplaySellerItemsRequest>,
    ) -> Answer<pb::DisplaySellerItemsReply> {
        let asked = request.into_inner();
        let line = || format!("Display Items request from {}", plain(&asked.seller_address));
        self.shop.console.say(line);
        let done = async {
            let party = Party::at(&asked.seller_address)?;
            let found = self.shop.records.get::<Seller>(&party).await?;
            let known = found
                .ok_or_else(|| Refusal::Forbidden(format!("{party} is not registered").into()))?;
            if !asked.uuid.is_empty() && !known.is_proven_by(&asked.uuid) {
                let why = format!("that is not the uuid of {party}");
                return Err(Refusal::Forbidden(why.into()));
            }
            let found = self.shop.catalogue.of_seller(&party, ITEMS_MAX).await?;
            Ok(Self::shown(found))
        };
        let (status, reason, (items, more)) = classic_status(done.await)?;
        Ok(Response::new(pb::DisplaySellerItemsReply { status, reason: reason + &more, items }))
    }

    async fn search_item(
        &self,
        request: Request<pb::SearchItemRequest>,
    ) -> Answer<pb::SearchItemReply> {
        let asked = request.into_inner();
        self.shop.console.say(|| {
            let name = match asked.item_name.trim() {
                "" => "<empty>".to_owned(),
                name => plain(name),
            };
            let category = category(asked.category).to_uppercase();
            format!("Search request for Item name: {name}, Category: {category}.")
        });
        let done = async {
            let category = known_category(asked.category)?;
            let found = self.shop.catalogue.find(&asked.item_name, category, ITEMS_MAX);
            Ok(Self::shown(found.await?))
        };
        let (status, reason, (items, more)) = classic_status(done.await)?;
        Ok(Response::new(pb::SearchItemReply { status, reason: reason + &more, items }))
    }

    async fn buy_item(&self, request: Request<pb::BuyItemRequest>) -> Answer<pb::BuyItemReply> {
        let key = request.metadata().get(REQUEST_KEY);
        let key = key.map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned());
        let asked = request.into_inner();
        let (id, quantity) = (asked.item_id, asked.quantity);
        let buyer = plain(&asked.buyer_address);
        self.shop.console.say(|| format!("Buy request {quantity} of item {id}, from {buyer}"));
        let done = async {
            let purchase = Purchase {
                buyer: Party::at(&asked.buyer_address)?,
                // The original has no request keys: each call without one is a purchase.
                request: key.unwrap_or_else(|| self.shop.new_key()),
                wanted: vec![Wanted { item: id, quantity, seen: None }],
                coupon: None,
                method: Method::Direct,
            };
            let rule = move |txn: &mut Transaction<'_>| classic::buy(txn, &purchase).map(drop);
            self.shop.counter.run(rule).await
        };
        let (status, reason, ()) = classic_status(done.await)?;
        Ok(Response::new(pb::BuyItemReply { status, reason }))
    }

    async fn add_to_wish_list(
        &self,
        request: Request<pb::AddToWishListRequest>,
    ) -> Answer<pb::AddToWishListReply> {
        let asked = request.into_inner();
        let (id, buyer) = (asked.item_id, plain(&asked.buyer_address));
        self.shop.console.say(|| format!("Wishlist request of item {id}, from {buyer}"));
        let done = async {
            let buyer = Party::at(&asked.buyer_address)?;
            let rule = move |txn: &mut Transaction<'_>| wish::wish(txn, &buyer, id);
            self.shop.counter.run(rule).await
        };
        let (status, reason, ()) = classic_status(done.await)?;
        Ok(Response::new(pb::AddToWishListReply { status, reason }))
    }

    async fn rate_item(&self, request: Request<pb::RateItemRequest>) -> Answer<pb::RateItemReply> {
        let asked = request.into_inner();
        let (id, stars) = (asked.item_id, asked.stars);
        let buyer = plain(&asked.buyer_address);
        let done = async {
            let buyer = Party::at(&asked.buyer_address)?;
            let rule = move |txn: &mut Transaction<'_>| classic::rate(txn, &buyer, id, stars);
            self.shop.counter.run(rule).await
        };
        let done = done.await;
        self.shop.console.say(|| match &done {
            Ok(()) => format!("{buyer} rated item {id} with {stars} stars."),
            Err(refusal) => {
                let reason = refusal.to_string();
                format!("Rating of item {id} from {buyer} failed: {}", plain(&reason))
            }
        });
        let (status, reason, ()) = classic_status(done)?;
        Ok(Response::new(pb::RateItemReply { status, reason }))
    }

    type NotificationsStream = Pin<Box<dyn Stream<Item = Result<pb::Notification, Status>> + Send>>;

    async fn notifications(
        &self,
        request: Request<pb::NotificationsRequest>,
    ) -> Answer<Self::NotificationsStream> {
        let asked = request.into_inner();
        let refused = |refusal: Refusal| match refusal {
            Refusal::Forbidden(_) => Status::permission_denied(refusal.to_string()),
            _ => Status::unavailable(refusal.to_string()),
        };
        let party = Party::at(&asked.address)
            .map_err(|refusal| Status::invalid_argument(refusal.to_string()))?;
        self.may_hear(&party, &asked.uuid).await.map_err(refused)?;
        let (sender, receiver) = mpsc::channel(STREAM_MAX);
        let shop = Arc::clone(&self.shop);
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = shop.closing() => {}
                ended = stream(&shop, &party, asked.after, &sender) => if let Err(refusal) = ended {
                    drop(sender.send(Err(Status::unavailable(refusal.to_string()))).await);
                },
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

/// Streams the notices after a sequence number, then new ones as they arrive.
async fn stream(
    shop: &Shop,
    party: &Party,
    mut after: u64,
    sender: &mpsc::Sender<Result<pb::Notification, Status>>,
) -> Result<(), Refusal> {
    shop.acknowledge(party, after).await?;
    let mut subscription = shop.notifier.subscribe(party);
    let mut notices = shop.records.notices(party, after).await?;
    loop {
        for notice in notices {
            after = notice.number;
            let Some(item) = as_item(&shop.catalogue, &notice).await? else {
                continue;
            };
            let (number, item) = (notice.number, Some(item));
            if sender.send(Ok(pb::Notification { number, item })).await.is_err() {
                return Ok(());
            }
        }
        notices = shop.news(party, after, &mut subscription).await?;
        if notices.is_empty() {
            let (number, item) = (after, None);
            if sender.send(Ok(pb::Notification { number, item })).await.is_err() {
                return Ok(());
            }
        }
    }
}

/// The start of a seller's credential, for the log: a quarter of it, and at most 8 characters.
fn abridged(uuid: &str) -> String {
    let shown = (uuid.chars().count() / 4).min(8);
    uuid.chars().take(shown).chain("...".chars()).collect()
}
