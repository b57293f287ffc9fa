//! The back office: the ledger and the auditor, for callers on this machine.

use core::pin::Pin;
use std::collections::HashMap;
use std::sync::Arc;

use kv::accounts::PeopleError;
use listen::grpc::Peer;
use market_core::goods::{self, Catalogue as Count, Category, Change, Goods, Item, Shelf};
use market_core::journal::Entry;
use market_core::{Draft, Entity as _, Money, Refusal};
use market_proto::v1 as pb;
use pb::office_server::Office as Service;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use crate::audit::audit;
use crate::records::Records;
use crate::show::plain;
use crate::web::{ADMIN, SELLER, Site, check_password, party_of};

/// Lines that wait for their reader.
const LINES_MAX: usize = 256;

/// Items that are read at a time.
const TOGETHER: usize = 1_000;

/// The header that names the field of goods that is wrong, where it is one.
pub const COLUMN: &str = "kontiki-column";

/// Why goods aren't taken, and which field is to blame; none if it isn't known.
struct Wrong(&'static str, Refusal);

impl From<Refusal> for Wrong {
    fn from(refusal: Refusal) -> Self {
        Self("", refusal)
    }
}

impl From<Wrong> for Status {
    fn from(Wrong(column, refusal): Wrong) -> Self {
        let mut status = match refusal {
            Refusal::Unavailable(_) | Refusal::Lost => Self::unavailable(refusal.to_string()),
            Refusal::Unknown(_) => Self::not_found(refusal.to_string()),
            refusal => Self::failed_precondition(refusal.to_string()),
        };
        let column = MetadataValue::from_static(column);
        status.metadata_mut().insert(COLUMN, column);
        status
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Office {
    pub(crate) site: Arc<Site>,
}

fn is_from_here<T>(request: &Request<T>) -> Result<(), Status> {
    let peer = request.extensions().get::<Peer>();
    let address = peer.and_then(|peer| peer.address);
    if address.is_some_and(|address| address.ip().to_canonical().is_loopback()) {
        return Ok(());
    }
    let why = "the back office answers callers on the market's own machine only";
    Err(Status::permission_denied(why))
}

impl Office {
    /// Puts goods on sale in a seller's name, or changes those that they have of this name.
    async fn put_goods(&self, asked: pb::Goods) -> Result<(u64, bool), Wrong> {
        let shop = &self.site.shop;
        let people = &self.site.visitors.people;
        let person = people.find(&asked.seller).await;
        let person = person.map_err(|error| Refusal::State(error.to_string().into()))?;
        let person = person.ok_or_else(|| {
            Refusal::Unknown(format!("{:?} in the shop: sellers join first", asked.seller).into())
        })?;
        if !person.has_role(SELLER) {
            let mut roles: Vec<&str> = person.roles.iter().map(String::as_str).collect();
            roles.push(SELLER);
            let done = people.set_roles(&person.name, &roles).await;
            done.map_err(|error| Refusal::State(error.to_string().into()))?;
        }
        let seller = party_of(&person);
        let category = Category::named(&asked.category).ok_or_else(|| {
            let kinds = Category::ALL.map(Category::name).join(", ");
            let why = format!("{:?} is no category: {kinds}", asked.category);
            Wrong("category", Refusal::invalid(why))
        })?;
        let price = Money::parse(&asked.price, shop.currency);
        let price = price.map_err(|refusal| Wrong("price", refusal))?;
        if price.minor < 1 {
            let why = format!("{:?} is no price: it is more than 0", asked.price);
            return Err(Wrong("price", Refusal::invalid(why)));
        }
        let mut goods = Goods {
            name: asked.name,
            category,
            description: asked.description,
            quantity: asked.quantity.max(1),
            price,
        }
        .checked()?;
        goods.quantity = asked.quantity;
        let Some(id) = shop.catalogue.named(&seller, &goods.name).await? else {
            let rule = move |draft: &mut Draft<'_>| goods::announce(draft, &seller, &goods);
            return Ok((shop.counter.run(rule).await?, true));
        };
        let change = Change {
            name: None,
            category: Some(goods.category),
            description: Some(goods.description),
            price: Some(goods.price.minor),
            quantity: Some(goods.quantity),
        };
        let rule = move |draft: &mut Draft<'_>| goods::update(draft, &seller, id, &change);
        shop.tell(shop.counter.run(rule).await?);
        Ok((id, false))
    }
}

/// Sends everything that is on sale, by its numbers.
async fn items(
    records: &Records,
    sender: &mpsc::Sender<Result<pb::Goods, Status>>,
) -> Result<(), Refusal> {
    let count = records.get::<Count>(&()).await?.unwrap_or_default();
    let ids: Vec<u64> = (1..=count.items).collect();
    for ids in ids.chunks(TOGETHER) {
        let items = records.many::<Item>(ids.iter().map(Item::key).collect());
        let shelves = records.many::<Shelf>(ids.iter().map(Shelf::key).collect());
        let (items, shelves) = tokio::try_join!(items, shelves)?;
        let shelves: HashMap<_, _> = shelves.into_iter().collect();
        for (_, item) in items.into_iter().filter(|(_, item)| !item.gone) {
            let shelf = shelves.get(&Shelf::key(&item.id));
            let goods = pb::Goods {
                seller: item.seller.name().to_owned(),
                name: item.name.into(),
                category: item.category.name().to_owned(),
                description: item.description.into(),
                quantity: shelf.map_or(0, |shelf| shelf.stock),
                price: item.price.decimal(),
            };
            if sender.send(Ok(goods)).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

#[tonic::async_trait]
impl Service for Office {
    type LedgerStream = Pin<Box<dyn Stream<Item = Result<pb::LedgerLine, Status>> + Send>>;

    async fn ledger(
        &self,
        request: Request<pb::LedgerRequest>,
    ) -> Result<Response<Self::LedgerStream>, Status> {
        is_from_here(&request)?;
        let asked = request.into_inner();
        let (sender, receiver) = mpsc::channel(LINES_MAX);
        let records = self.site.shop.records.clone();
        tokio::spawn(async move {
            if let Err(refusal) = lines(&records, &asked, &sender).await {
                drop(
                    sender
                        .send(Err(Status::unavailable(refusal.to_string())))
                        .await,
                );
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutReply>, Status> {
        is_from_here(&request)?;
        let goods = request.into_inner().goods.unwrap_or_default();
        let (item_id, is_new) = self.put_goods(goods).await?;
        Ok(Response::new(pb::PutReply { item_id, is_new }))
    }

    type ItemsStream = Pin<Box<dyn Stream<Item = Result<pb::Goods, Status>> + Send>>;

    async fn items(
        &self,
        request: Request<pb::ItemsRequest>,
    ) -> Result<Response<Self::ItemsStream>, Status> {
        is_from_here(&request)?;
        let (sender, receiver) = mpsc::channel(LINES_MAX);
        let records = self.site.shop.records.clone();
        tokio::spawn(async move {
            if let Err(refusal) = items(&records, &sender).await {
                let status = Status::unavailable(refusal.to_string());
                drop(sender.send(Err(status)).await);
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn appoint(
        &self,
        request: Request<pb::AppointRequest>,
    ) -> Result<Response<pb::AppointReply>, Status> {
        is_from_here(&request)?;
        let name = request.into_inner().name;
        let people = &self.site.visitors.people;
        let refused = |error: PeopleError| Status::failed_precondition(error.to_string());
        let person = people.find(&name).await.map_err(refused)?;
        let person = person.ok_or_else(|| refused(PeopleError::Unknown))?;
        let mut roles: Vec<&str> = person.roles.iter().map(String::as_str).collect();
        roles.push(ADMIN);
        people.set_roles(&name, &roles).await.map_err(refused)?;
        Ok(Response::new(pb::AppointReply {}))
    }

    async fn set_password(
        &self,
        request: Request<pb::SetPasswordRequest>,
    ) -> Result<Response<pb::SetPasswordReply>, Status> {
        is_from_here(&request)?;
        let asked = request.into_inner();
        let refused = |why: &dyn core::fmt::Display| Status::failed_precondition(why.to_string());
        check_password(&asked.password).map_err(|refusal| refused(&refusal))?;
        let people = &self.site.visitors.people;
        let reset = people.reset_password(&asked.name, &asked.password).await;
        reset.map_err(|error| refused(&error))?;
        Ok(Response::new(pb::SetPasswordReply {}))
    }

    async fn audit(
        &self,
        request: Request<pb::AuditRequest>,
    ) -> Result<Response<pb::AuditReply>, Status> {
        is_from_here(&request)?;
        let report = audit(&self.site.shop).await;
        let report = report.map_err(|refusal| Status::unavailable(refusal.to_string()))?;
        Ok(Response::new(pb::AuditReply {
            items: report.items,
            orders: report.orders,
            listed: report.listed,
            sold: report.sold,
            stock: report.stock,
            notices: report.notices,
            findings: report.findings,
        }))
    }
}

async fn lines(
    records: &Records,
    asked: &pb::LedgerRequest,
    sender: &mpsc::Sender<Result<pb::LedgerLine, Status>>,
) -> Result<(), Refusal> {
    let mut pages = records.ledger(&asked.date).await?;
    while let Some(page) = pages.next().await? {
        for (key, found) in page {
            let entries = Entry::read(&String::from_utf8_lossy(&key), &found.value)?;
            let is_asked = |entry: &Entry| asked.item_id == 0 || entry.item == asked.item_id;
            for entry in entries.into_iter().filter(is_asked) {
                let text = plain(&entry.to_string());
                if sender.send(Ok(pb::LedgerLine { text })).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}
