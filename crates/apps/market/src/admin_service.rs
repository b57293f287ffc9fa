//! The admin gRPC service: ledger, audit, import and accounts, for the server's own system user.

use core::pin::Pin;
use std::collections::HashMap;
use std::os::unix::ffi::OsStringExt as _;
use std::sync::Arc;

use kv::accounts::PeopleError;

use market_core::edit::fields_of;
use market_core::goods::{Catalogue as Count, Goods, Shelf};
use market_core::import::{self, Column, Fault, Handle, NameOwner};
use market_core::journal::Entry;
use market_core::limits::{NAME_CHARS_MAX, NOTE_CHARS_MAX};
use market_core::listing::Listing;
use market_core::report::{Filter, HEADER};
use market_core::settings::Settings;
use market_core::{Entity as _, Party, Refusal, Transaction};
use market_proto::v1 as pb;
use pb::office_server::Office as Service;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

use crate::accounts::{ADMIN, SELLER, check_password, party_of};
use crate::admin_secret::{AdminSecret, check_host};
use crate::audit::audit;
use crate::pictures::convert::FILE_BYTES_MAX;
use crate::records::Records;
use crate::shop::Shop;
use crate::show::plain;
use crate::site::Site;

/// Capacity of a response stream's buffer.
const LINES_MAX: usize = 256;

/// Items that are read at a time.
const TOGETHER: usize = 1_000;

/// The header that names the invalid field of an item, if there is one.
pub const COLUMN: &str = "kontiki-column";

/// Converts a refused row to a status that names the column at fault.
fn refused(Fault { column, refusal }: Fault) -> Status {
    let mut status = match refusal {
        Refusal::Unavailable(_) | Refusal::Lost => Status::unavailable(refusal.to_string()),
        Refusal::Unknown(_) => Status::not_found(refusal.to_string()),
        Refusal::Forbidden(_) => Status::permission_denied(refusal.to_string()),
        refusal => Status::failed_precondition(refusal.to_string()),
    };
    let column = column.map(|column| column.to_string()).unwrap_or_default();
    let column = MetadataValue::try_from(column).expect("column names are ASCII");
    status.metadata_mut().insert(COLUMN, column);
    status
}

fn failed(error: PeopleError) -> Refusal {
    match error {
        PeopleError::Store(error) => Refusal::Unavailable(error.to_string().into()),
        error => Refusal::State(error.to_string().into()),
    }
}

/// What an import does if the seller has several items of the row's name, or one with another SKU.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Ambiguity {
    Refuse,
    UpdateNewest,
}

fn as_message(seller: &Party, goods: Goods, listing: &Listing, category: &str) -> pb::Goods {
    pb::Goods {
        seller: seller.name().to_owned(),
        name: goods.name,
        category: category.to_owned(),
        description: goods.description,
        quantity: goods.quantity,
        price: goods.price.decimal(),
        currency: goods.price.currency.into(),
        option: listing.option.to_string(),
        sku: listing.sku.to_string(),
        ..pb::Goods::default()
    }
}

fn as_entry(asked: pb::ImportRequest) -> import::Entry {
    import::Entry {
        name: asked.name,
        option: asked.option,
        sku: asked.sku,
        own_category: asked.category,
        category: None,
        description: asked.description,
        price: asked.price,
        currency: asked.currency,
        quantity: asked.quantity,
        default_quantity: asked.default_quantity,
    }
}

#[derive(Debug)]
pub(crate) struct AdminService {
    site: Arc<Site>,
    secret: AdminSecret,
}

impl AdminService {
    pub(crate) const fn new(site: Arc<Site>, secret: AdminSecret) -> Self {
        Self { site, secret }
    }

    /// Finds an account, and returns whether it has the seller role.
    async fn account(&self, name: &str) -> Result<(Party, bool), Refusal> {
        let person = self.site.visitors.people.find(name).await.map_err(failed)?;
        let unknown = || {
            Refusal::Unknown(
                format!("account {name:?} in the shop: the seller must sign up first").into(),
            )
        };
        let person = person.ok_or_else(unknown)?;
        Ok((party_of(&person), person.has_role(SELLER)))
    }

    /// Finds an account that may sell, and gives it the seller role unless this is a dry run.
    async fn seller(&self, name: &str, is_dry_run: bool) -> Result<Party, Refusal> {
        let (party, is_seller) = self.account(name).await?;
        self.site.shop.catalogue.settings().check_seller(&party)?;
        if !is_seller && !is_dry_run {
            self.site.visitors.make_seller(name).await.map_err(failed)?;
        }
        Ok(party)
    }

    /// Lists an item for a seller, or updates the seller's item of that name.
    async fn import_row(
        &self,
        asked: pb::ImportRequest,
        ambiguity: Ambiguity,
    ) -> Result<pb::ImportReply, Fault> {
        let (shop, is_dry_run) = (&self.site.shop, asked.dry_run);
        let seller = self.seller(&asked.seller, is_dry_run).await?;
        let creates_category = asked.create_category;
        let (handle, item) = (Handle(asked.handle.as_str().into()), asked.item_id);
        if handle.0.chars().count() > NOTE_CHARS_MAX {
            let why = format!("a handle has at most {NOTE_CHARS_MAX} characters");
            return Err(Fault::invalid(Column::Handle, why));
        }
        let mut entry = as_entry(asked);
        let mut named = shop.catalogue.named(&seller, &entry.stored_name()).await?;
        if let Some(product) =
            entry.product().and_then(|it| shop.catalogue.product_named(&seller, it))
        {
            entry.set_product(&product);
        }
        // Its handle identifies the item, so the row may change both its name and its SKU.
        let is_identified = item != 0 && (named.is_empty() || named.contains(&item));
        if is_identified {
            named = vec![item];
        }
        let has_sku = entry.sku.as_deref().is_some_and(|sku| !sku.is_empty());
        let has_variants = named.is_empty()
            && shop.catalogue.product_named(&seller, &entry.stored_name()).is_some();
        if has_variants && !has_sku {
            let why = format!("{} has variants: name one by its SKU or option", entry.name);
            return Err(Refusal::invalid(why).into());
        }
        if ambiguity == Ambiguity::UpdateNewest {
            named = Vec::from_iter(named.pop());
        }
        // A longer name is refused, and must not become a key first.
        let new_name = Some(entry.stored_name())
            .filter(|it| named.is_empty() && (1..=NAME_CHARS_MAX).contains(&it.chars().count()))
            .map(|it| (seller.clone(), it.into()));
        let target = import::Target {
            seller: seller.clone(),
            named,
            currency: shop.currency,
            creates_category,
            is_dry_run,
        };
        let rule = move |txn: &mut Transaction<'_>| {
            let mut target = target.clone();
            if let Some(name) = &new_name {
                target.named.extend(NameOwner::find(txn, name)?);
            }
            let outcome = match ambiguity == Ambiguity::Refuse && !is_identified {
                true => import::apply_checked(txn, &entry, &target, has_variants)?,
                false => import::apply(txn, &entry, &target)?,
            };
            if let Some(done) = outcome.as_ref().ok().filter(|_| !is_dry_run) {
                if !handle.0.is_empty() {
                    handle.clone().store(txn, done.id, done.is_new)?;
                }
                if let Some(name) = new_name.as_ref().filter(|_| target.named.is_empty()) {
                    txn.put(name, NameOwner(done.id));
                }
            }
            Ok(outcome)
        };
        let done = shop.counter.run(rule).await??;
        shop.tell(done.fan);
        Ok(pb::ImportReply {
            item_id: done.id,
            is_new: done.is_new,
            goods: Some(as_message(&seller, done.goods, &done.listing, &done.category)),
        })
    }

    async fn export_orders(&self, asked: &pb::OrdersRequest) -> Result<Vec<String>, Refusal> {
        let mut filter = Filter::parse(&asked.from, &asked.to, &asked.status, "")?;
        if !asked.seller.is_empty() {
            filter.seller = Some(self.account(&asked.seller).await?.0);
        }
        self.site.shop.records.export_orders(&filter).await
    }
}

/// Sends all items on sale, by id.
async fn items(
    shop: &Shop,
    sender: &mpsc::Sender<Result<pb::Goods, Status>>,
) -> Result<(), Refusal> {
    let records = &shop.records;
    let count = records.get::<Count>(&()).await?.unwrap_or_default();
    let settings = records.get::<Settings>(&()).await?.unwrap_or_default();
    let ids: Vec<u64> = (1..=count.items).collect();
    for ids in ids.chunks(TOGETHER) {
        let shelves = records.many::<Shelf>(ids.iter().map(Shelf::key).collect());
        let handles = records.many::<Handle>(ids.iter().map(Handle::key).collect());
        let (items, shelves, handles) =
            tokio::try_join!(shop.catalogue.load(ids), shelves, handles)?;
        let handles: HashMap<_, _> = handles.into_iter().collect();
        let shelves: HashMap<_, _> = shelves.into_iter().collect();
        for (item, listing) in items.into_iter().filter(|(item, _)| !item.gone) {
            let shelf = shelves.get(&Shelf::key(&item.id));
            let goods = fields_of(&item, shelf.map_or(0, |shelf| shelf.stock));
            let listing = listing.unwrap_or_default();
            let category = settings.categories.name(listing.category_of(&item));
            let handle = handles.get(&Handle::key(&item.id)).map(|it| it.0.to_string());
            let goods = pb::Goods {
                item_id: item.id,
                handle: handle.unwrap_or_default(),
                ..as_message(&item.seller, goods, &listing, category)
            };
            if sender.send(Ok(goods)).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

#[grpc_macros::service]
impl Service for AdminService {
    async fn locate_secret(
        &self,
        request: Request<pb::LocateSecretRequest>,
    ) -> Result<Response<pb::LocateSecretReply>, Status> {
        check_host(&request)?;
        let unwritable = |error| Status::unavailable(format!("cannot write the secret: {error}"));
        let file = self.secret.locate().map_err(unwritable)?.into_os_string().into_vec();
        Ok(Response::new(pb::LocateSecretReply { file }))
    }

    type LedgerStream = Pin<Box<dyn Stream<Item = Result<pb::LedgerLine, Status>> + Send>>;

    async fn ledger(
        &self,
        request: Request<pb::LedgerRequest>,
    ) -> Result<Response<Self::LedgerStream>, Status> {
        self.secret.admit(&request)?;
        let asked = request.into_inner();
        let (sender, receiver) = mpsc::channel(LINES_MAX);
        let records = self.site.shop.records.clone();
        tokio::spawn(async move {
            if let Err(refusal) = lines(&records, &asked, &sender).await {
                drop(sender.send(Err(Status::unavailable(refusal.to_string()))).await);
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutReply>, Status> {
        self.secret.admit(&request)?;
        let goods = request.into_inner().goods.unwrap_or_default();
        let asked = pb::ImportRequest {
            seller: goods.seller,
            name: goods.name,
            category: Some(goods.category),
            description: Some(goods.description),
            price: Some(goods.price),
            currency: Some(goods.currency).filter(|code| !code.is_empty()),
            quantity: Some(goods.quantity),
            option: Some(goods.option),
            sku: Some(goods.sku),
            ..pb::ImportRequest::default()
        };
        let done = self.import_row(asked, Ambiguity::UpdateNewest).await;
        let pb::ImportReply { item_id, is_new, .. } = done.map_err(refused)?;
        Ok(Response::new(pb::PutReply { item_id, is_new }))
    }

    async fn import(
        &self,
        request: Request<pb::ImportRequest>,
    ) -> Result<Response<pb::ImportReply>, Status> {
        self.secret.admit(&request)?;
        let done = self.import_row(request.into_inner(), Ambiguity::Refuse).await;
        done.map(Response::new).map_err(refused)
    }

    async fn add_picture(
        &self,
        request: Request<Streaming<pb::PicturePiece>>,
    ) -> Result<Response<pb::AddPictureReply>, Status> {
        self.secret.admit(&request)?;
        let mut pieces = request.into_inner();
        let mut whole = pieces.message().await?.unwrap_or_default();
        while let Some(piece) = pieces.message().await? {
            if whole.data.len() + piece.data.len() > FILE_BYTES_MAX {
                let why = format!("a file has at most {} MiB", FILE_BYTES_MAX >> 20);
                return Err(Status::failed_precondition(why));
            }
            whole.data.extend(piece.data);
        }
        let added = async {
            let (seller, _) = self.account(&whole.seller).await?;
            self.site.add_upload(&seller, whole.item_id, whole.data).await
        };
        added.await.map_err(|refusal| refused(refusal.into()))?;
        Ok(Response::new(pb::AddPictureReply {}))
    }

    type ItemsStream = Pin<Box<dyn Stream<Item = Result<pb::Goods, Status>> + Send>>;

    async fn items(
        &self,
        request: Request<pb::ItemsRequest>,
    ) -> Result<Response<Self::ItemsStream>, Status> {
        self.secret.admit(&request)?;
        let (sender, receiver) = mpsc::channel(LINES_MAX);
        let shop = Arc::clone(&self.site.shop);
        tokio::spawn(async move {
            if let Err(refusal) = items(&shop, &sender).await {
                let status = Status::unavailable(refusal.to_string());
                drop(sender.send(Err(status)).await);
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn categories(
        &self,
        request: Request<pb::CategoriesRequest>,
    ) -> Result<Response<pb::CategoriesReply>, Status> {
        self.secret.admit(&request)?;
        let settings = self.site.shop.records.get::<Settings>(&()).await;
        let settings = settings.map_err(|refusal| refused(refusal.into()))?;
        let categories = settings.unwrap_or_default().categories;
        let names = categories.iter().map(|(_, name)| name.to_owned()).collect();
        Ok(Response::new(pb::CategoriesReply { names }))
    }

    type OrdersStream = Pin<Box<dyn Stream<Item = Result<pb::OrdersChunk, Status>> + Send>>;

    async fn orders(
        &self,
        request: Request<pb::OrdersRequest>,
    ) -> Result<Response<Self::OrdersStream>, Status> {
        self.secret.admit(&request)?;
        let rows = self.export_orders(request.get_ref()).await;
        let rows = rows.map_err(|refusal| refused(refusal.into()))?;
        let chunks = [HEADER.to_owned()].into_iter().chain(rows);
        let chunks = chunks.map(|csv| pb::OrdersChunk { csv }).map(Ok);
        Ok(Response::new(Box::pin(tokio_stream::iter(chunks))))
    }

    async fn appoint(
        &self,
        request: Request<pb::AppointRequest>,
    ) -> Result<Response<pb::AppointReply>, Status> {
        self.secret.admit(&request)?;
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
        self.secret.admit(&request)?;
        let asked = request.into_inner();
        let refused = |why: &dyn core::fmt::Display| Status::failed_precondition(why.to_string());
        check_password(&asked.password).map_err(|refusal| refused(&refusal))?;
        let people = &self.site.visitors.people;
        let reset = people.reset_password(&asked.name, &asked.password).await;
        reset.map_err(|error| refused(&error))?;
        if let Some(person) = people.find(&asked.name).await.map_err(|it| refused(&it))? {
            let notified = self.site.password_changed(party_of(&person)).await;
            notified.map_err(|refusal| refused(&refusal))?;
        }
        Ok(Response::new(pb::SetPasswordReply {}))
    }

    type BackupStream = ReceiverStream<Result<pb::BackupPiece, Status>>;

    async fn backup(
        &self,
        request: Request<pb::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        self.secret.admit(&request)?;
        let pieces = crate::backup::begin(&self.site).await?;
        Ok(Response::new(ReceiverStream::new(pieces)))
    }

    async fn go_live(
        &self,
        request: Request<pb::GoLiveRequest>,
    ) -> Result<Response<pb::GoLiveReply>, Status> {
        self.secret.admit(&request)?;
        self.site.go_live().await.map_err(|refusal| refused(refusal.into()))?;
        Ok(Response::new(pb::GoLiveReply {}))
    }

    async fn audit(
        &self,
        request: Request<pb::AuditRequest>,
    ) -> Result<Response<pb::AuditReply>, Status> {
        self.secret.admit(&request)?;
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
