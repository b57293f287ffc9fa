//! The client side of `market import` and `market export`; the rules are in
//! [`market_core::import`].

pub mod pictures;

use std::collections::{HashMap, HashSet};
use std::error::Error as _;

use market_core::import::export::Exported;
use market_core::import::{Entry, Known, Plan, Row, comparable, name_key};
use market_proto::v1::{Goods, ImportReply, ImportRequest, ItemsRequest};
use tokio::task::JoinSet;
use tonic::{Code, Response, Status};

use crate::client::{COLUMN, Office};

/// Products in flight at the same time.
const IN_FLIGHT_MAX: usize = 256;

const NO_PANIC: &str = "requests do not panic, and nothing aborts them";

/// The rows of one product, each with the server's reply.
type Replies = Vec<(Row, Result<ImportReply, Status>)>;

/// The result of an import. Both lists are in the order of the table.
#[derive(Debug, Default)]
pub struct Report {
    /// The rows that were imported, or that would be in a dry run.
    pub imported: Vec<(Row, ImportReply)>,
    /// The refused rows: their [`Row::place`] and the reason.
    pub refused: Vec<(usize, String)>,
}

/// Imports the entries of a plan for a seller. The report includes the rows that the plan refused.
///
/// # Errors
///
/// When no row can succeed: the seller has no account, or the market is too old. Also after an
/// outage (see [`is_outage`]); any of the rows may then have been imported.
///
/// # Panics
///
/// When a request's task panics.
pub async fn run(
    office: &Office,
    seller: &str,
    plan: Plan,
    is_dry_run: bool,
) -> Result<Report, Status> {
    let mut report = Report { imported: Vec::new(), refused: plan.refused };
    let template = ImportRequest {
        seller: seller.to_owned(),
        dry_run: is_dry_run,
        create_category: plan.creates_categories,
        ..ImportRequest::default()
    };
    let (mut calls, mut categories) = (JoinSet::new(), HashSet::new());
    let mut may_rename = false;
    for variants in products(plan.entries) {
        // A row with a SKU may rename an item, and a later row is matched by the new names.
        let has_sku = |(_, it): &(Row, Entry)| it.sku.as_deref().is_some_and(|sku| !sku.is_empty());
        if !variants.iter().all(has_sku) && core::mem::take(&mut may_rename) {
            while let Some(done) = calls.join_next().await {
                record(&mut report, done.expect(NO_PANIC))?;
            }
        }
        may_rename |= variants.iter().any(has_sku);
        let names: Vec<_> = variants.iter().map(|(_, it)| it.own_category.clone()).collect();
        let call = import_product(office.clone(), template.clone(), variants);
        // A product that may add a category is awaited, so that categories keep the table's order.
        if template.create_category && names.iter().flatten().any(|it| !categories.contains(it)) {
            let replies = call.await;
            let imported = names.into_iter().zip(&replies).filter(|(_, it)| it.1.is_ok());
            categories.extend(imported.filter_map(|(name, _)| name));
            record(&mut report, replies)?;
            continue;
        }
        if calls.len() == IN_FLIGHT_MAX
            && let Some(done) = calls.join_next().await
        {
            record(&mut report, done.expect(NO_PANIC))?;
        }
        calls.spawn(call);
    }
    while let Some(done) = calls.join_next().await {
        record(&mut report, done.expect(NO_PANIC))?;
    }
    report.imported.sort_unstable_by_key(|(row, _)| row.place());
    report.refused.sort_unstable();
    Ok(report)
}

/// Whether the connection, the server or its database failed, as opposed to a refusal of the row.
#[must_use]
pub fn is_outage(status: &Status) -> bool {
    // Only a transport error has a source.
    status.source().is_some()
        || matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled)
}

/// Groups the variants of each product. They are imported in turn, so that the shop shows them in
/// the table's order.
fn products(entries: Vec<(Row, Entry)>) -> Vec<Vec<(Row, Entry)>> {
    let (mut products, mut positions) = (Vec::new(), HashMap::new());
    for (row, entry) in entries {
        let product = entry.product();
        let next = products.len();
        let at = product.map_or(next, |it| *positions.entry(name_key(it)).or_insert(next));
        if at == next {
            products.push(Vec::new());
        }
        products[at].push((row, entry));
    }
    products
}

async fn import_product(
    mut office: Office,
    template: ImportRequest,
    variants: Vec<(Row, Entry)>,
) -> Replies {
    let mut replies = Replies::new();
    for (row, entry) in variants {
        let mut request = request(template.clone(), &row, entry);
        // A dry run has not listed the new variant from which the next one inherits.
        if let Some((_, Ok(ImportReply { is_new: true, goods: Some(first), .. }))) = replies.first()
            && template.dry_run
        {
            request.category.get_or_insert_with(|| first.category.clone());
        }
        let reply = office.import(request).await;
        replies.push((row, reply.map(Response::into_inner)));
    }
    replies
}

/// Adds replies to the report, or returns the error that ends the import.
fn record(report: &mut Report, replies: Replies) -> Result<(), Status> {
    for (row, reply) in replies {
        match reply {
            Ok(reply) => report.imported.push((row, reply)),
            Err(status) if is_outage(&status) => return Err(status),
            Err(status) if is_fatal(&status) && report.imported.is_empty() => return Err(status),
            Err(status) => {
                let column = status.metadata().get(COLUMN);
                let column = column.and_then(|it| it.to_str().ok()?.parse().ok());
                let reason = row.error(column, status.message());
                report.refused.push((row.place(), reason));
            }
        }
    }
    Ok(())
}

fn is_fatal(status: &Status) -> bool {
    matches!(status.code(), Code::NotFound | Code::Unimplemented | Code::PermissionDenied)
}

fn request(template: ImportRequest, row: &Row, entry: Entry) -> ImportRequest {
    let built_in = entry.category.map(|it| it.name().to_owned());
    ImportRequest {
        name: entry.name,
        option: entry.option,
        sku: entry.sku,
        category: entry.own_category.or(built_in),
        description: entry.description,
        price: entry.price,
        currency: entry.currency,
        quantity: entry.quantity,
        default_quantity: entry.default_quantity,
        handle: row.handle().unwrap_or_default().to_owned(),
        item_id: row.item().unwrap_or(0),
        ..template
    }
}

/// Fetches a seller's items, for [`market_core::import::plan_update`].
///
/// # Errors
///
/// As [`export`].
pub async fn known(office: &Office, seller: &str) -> Result<Vec<Known>, Status> {
    let mut stream = office.clone().items(ItemsRequest {}).await?.into_inner();
    let mut items = Vec::new();
    while let Some(goods) = stream.message().await? {
        let Goods { item_id: id, name, option, sku, handle, .. } = goods;
        if comparable(&goods.seller) == comparable(seller) {
            items.push(Known { id, name, option, sku, handle });
        }
    }
    Ok(items)
}

/// Fetches every item that is on sale.
///
/// # Errors
///
/// When the market is unreachable or the stream breaks.
pub async fn export(office: &Office) -> Result<Vec<Exported>, Status> {
    let mut stream = office.clone().items(ItemsRequest {}).await?.into_inner();
    let mut items = Vec::new();
    while let Some(goods) = stream.message().await? {
        items.push(Exported {
            name: goods.name,
            option: goods.option,
            sku: goods.sku,
            category: goods.category,
            price: goods.price,
            quantity: goods.quantity,
            description: goods.description,
            seller: goods.seller,
            // Earlier servers send none.
            currency: goods.currency.parse().ok(),
        });
    }
    Ok(items)
}
