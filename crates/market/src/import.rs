//! The client side of `market import` and `market export`; the rules are in
//! [`market_core::import`].

use market_core::import::export::Exported;
use market_core::import::{Entry, Plan, Row};
use market_proto::v1::{ImportReply, ImportRequest, ItemsRequest};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::client::{COLUMN, OfficeClient};

/// Rows in flight at the same time.
const IN_FLIGHT_MAX: usize = 256;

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
/// When no row can succeed: the seller has no account, or the market is unreachable or too old.
///
/// # Panics
///
/// When a request's task panics.
pub async fn run(
    office: &OfficeClient<Channel>,
    seller: &str,
    plan: Plan,
    is_dry_run: bool,
) -> Result<Report, Status> {
    let mut report = Report {
        imported: Vec::new(),
        refused: plan.refused,
    };
    let (mut entries, mut calls) = (plan.entries.into_iter(), JoinSet::new());
    loop {
        while calls.len() < IN_FLIGHT_MAX
            && let Some((row, entry)) = entries.next()
        {
            let (mut office, request) = (office.clone(), request(seller, entry, is_dry_run));
            calls.spawn(async move { (row, office.import(request).await) });
        }
        let Some(done) = calls.join_next().await else {
            break;
        };
        match done.expect("requests do not panic, and nothing aborts them") {
            (row, Ok(reply)) => report.imported.push((row, reply.into_inner())),
            (_, Err(status)) if is_fatal(&status) && report.imported.is_empty() => {
                return Err(status);
            }
            (row, Err(status)) => {
                let column = status.metadata().get(COLUMN);
                let column = column.and_then(|it| it.to_str().ok()?.parse().ok());
                report
                    .refused
                    .push((row.place(), row.error(column, status.message())));
            }
        }
    }
    report.imported.sort_unstable_by_key(|(row, _)| row.place());
    report.refused.sort_unstable();
    Ok(report)
}

fn is_fatal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::NotFound | Code::Unimplemented | Code::PermissionDenied
    )
}

fn request(seller: &str, entry: Entry, dry_run: bool) -> ImportRequest {
    ImportRequest {
        seller: seller.to_owned(),
        name: entry.name,
        category: entry.category.map(|it| it.name().to_owned()),
        description: entry.description,
        price: entry.price,
        currency: entry.currency,
        quantity: entry.quantity,
        default_quantity: entry.default_quantity,
        dry_run,
    }
}

/// Fetches every item that is on sale.
///
/// # Errors
///
/// When the market is unreachable or the stream breaks.
pub async fn export(office: &OfficeClient<Channel>) -> Result<Vec<Exported>, Status> {
    let mut stream = office.clone().items(ItemsRequest {}).await?.into_inner();
    let mut items = Vec::new();
    while let Some(goods) = stream.message().await? {
        items.push(Exported {
            name: goods.name,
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
