//! The admin gRPC service: ledger, audit, import and accounts, for clients on this host.

use core::pin::Pin;
use std::collections::HashMap;
use std::sync::Arc;

use kv::accounts::PeopleError;
use listen::grpc::Peer;
use market_core::edit::fields_of;
use market_core::goods::{self, Catalogue as Count, Category, Goods, Item, Shelf};
use market_core::import::{self, Column, Fault};
use market_core::journal::Entry;
use market_core::{Draft, Entity as _, Party, Refusal};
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

/// Converts a refused row to a status that names the column at fault.
fn refused(Fault { column, refusal }: Fault) -> Status {
    let mut status = match refusal {
        Refusal::Unavailable(_) | Refusal::Lost => Status::unavailable(refusal.to_string()),
        Refusal::Unknown(_) => Status::not_found(refusal.to_string()),
        refusal => Status::failed_precondition(refusal.to_string()),
    };
    let column = column.map(|column| column.to_string()).unwrap_or_default();
    let column = MetadataValue::try_from(column).expect("column names are ASCII");
    status.metadata_mut().insert(COLUMN, column);
    status
}

/// What an import does if the seller has several items of the row's name.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Ambiguity {
    Refuse,
    UpdateNewest,
}

fn as_message(seller: &Party, goods: Goods) -> pb::Goods {
    pb::Goods {
        seller: seller.name().to_owned(),
        name: goods.name,
        category: goods.category.name().to_owned(),
        description: goods.description,
        quantity: goods.quantity,
        price: goods.price.decimal(),
        currency: goods.price.currency.into(),
    }
}

fn as_entry(asked: pb::ImportRequest) -> Result<import::Entry, Fault> {
    let category = asked.category.map(|name| {
        Category::named(&name).ok_or_else(|| {
            let names = Category::ALL.map(Category::name).join(", ");
            Fault::invalid(Column::Category, format!("{name:?} is not one of {names}"))
        })
    });
    Ok(import::Entry {
        name: asked.name,
        category: category.transpose()?,
        description: asked.description,
        price: asked.price,
        currency: asked.currency,
        quantity: asked.quantity,
        default_quantity: asked.default_quantity,
    })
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
    let why = "the admin service accepts only clients on the market's own host";
    Err(Status::permission_denied(why))
}

impl Office {
    /// Finds an account, and gives it the seller role unless this is a dry run.
    async fn seller(&self, name: &str, is_dry_run: bool) -> Result<Party, Refusal> {
        let failed = |error: PeopleError| Refusal::State(error.to_string().into());
        let person = self.site.visitors.people.find(name).await.map_err(failed)?;
        let unknown =
            || Refusal::Unknown(format!("{name:?} in the shop: sellers join first").into());
        let person = person.ok_or_else(unknown)?;
        if !person.has_role(SELLER) && !is_dry_run {
            self.site.make_seller(name).await.map_err(failed)?;
        }
        Ok(party_of(&person))
    }

    /// Lists an item for a seller, or updates the seller's item of that name.
    async fn import_row(
        &self,
        asked: pb::ImportRequest,
        ambiguity: Ambiguity,
    ) -> Result<pb::ImportReply, Fault> {
        let (shop, is_dry_run) = (&self.site.shop, asked.dry_run);
        let seller = self.seller(&asked.seller, is_dry_run).await?;
        let entry = as_entry(asked)?;
        let ids = shop.catalogue.named(&seller, &entry.stored_name()).await?;
        if ids.len() > 1 && ambiguity == Ambiguity::Refuse {
            let why = format!("items {ids:?} all have this name: rename them first");
            return Err(Fault::invalid(Column::Name, why));
        }
        let mut existing = None;
        if let Some(&id) = ids.last() {
            let item = shop.catalogue.item(id).await?;
            let item = item.ok_or_else(|| Refusal::no_item(id))?;
            let shelf = shop.records.get::<Shelf>(&id).await?.unwrap_or_default();
            existing = Some(fields_of(&item, shelf.stock));
        }
        let (goods, change) = import::resolve(&entry, existing, shop.currency)?;
        let message = as_message(&seller, goods.clone());
        let item_id = match ids.last().copied() {
            id if is_dry_run => id.unwrap_or(0),
            None => {
                let rule = move |draft: &mut Draft<'_>| goods::announce(draft, &seller, &goods);
                shop.counter.run(rule).await?
            }
            Some(id) => {
                let rule = move |draft: &mut Draft<'_>| goods::update(draft, &seller, id, &change);
                shop.tell(shop.counter.run(rule).await?);
                id
            }
        };
        Ok(pb::ImportReply {
            item_id,
            is_new: ids.is_empty(),
            goods: Some(message),
        })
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
            let stock = shelf.map_or(0, |shelf| shelf.stock);
            let goods = as_message(&item.seller, fields_of(&item, stock));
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
        let asked = pb::ImportRequest {
            seller: goods.seller,
            name: goods.name,
            category: Some(goods.category),
            description: Some(goods.description),
            price: Some(goods.price),
            currency: Some(goods.currency).filter(|code| !code.is_empty()),
            quantity: Some(goods.quantity),
            default_quantity: 0,
            dry_run: false,
        };
        let done = self.import_row(asked, Ambiguity::UpdateNewest).await;
        let pb::ImportReply {
            item_id, is_new, ..
        } = done.map_err(refused)?;
        Ok(Response::new(pb::PutReply { item_id, is_new }))
    }

    async fn import(
        &self,
        request: Request<pb::ImportRequest>,
    ) -> Result<Response<pb::ImportReply>, Status> {
        is_from_here(&request)?;
        let done = self
            .import_row(request.into_inner(), Ambiguity::Refuse)
            .await;
        done.map(Response::new).map_err(refused)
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
        if let Some(person) = people.find(&asked.name).await.map_err(|it| refused(&it))? {
            let told = self.site.password_changed(party_of(&person)).await;
            told.map_err(|refusal| refused(&refusal))?;
        }
        Ok(Response::new(pb::SetPasswordReply {}))
    }

    type BackupStream = ReceiverStream<Result<pb::BackupPiece, Status>>;

    async fn backup(
        &self,
        request: Request<pb::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        is_from_here(&request)?;
        let pieces = crate::backup::begin(&self.site).await?;
        Ok(Response::new(ReceiverStream::new(pieces)))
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
