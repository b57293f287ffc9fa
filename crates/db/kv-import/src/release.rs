//! Gives the target's keys and fields their true deadlines.

use bytes::Bytes;

use crate::deadlines::{HOLD_KEY, Holds, released};
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::keys::{Keys, visit_each};
use crate::report::{Report, Stage};
use crate::request::{Request, items, page, string, unsigned};

const PAGE_FIELDS: usize = 256;

/// With an `owner`, it stops once the cluster no longer has that import's [`HOLD_KEY`]: another one has
/// flushed the keys, and holds deadlines of its own.
pub(crate) async fn release(
    target: &Endpoint,
    holds: Holds,
    owner: Option<&str>,
    report: &Report,
) -> Result {
    let first = Keys::open(target, 0);
    if !holds.has_keys && !holds.has_fields {
        return Ok(());
    }
    report.begin(Stage::Releasing);
    for database in target.selection.targets() {
        let keys = Keys::open(target, database);
        let visit = async |page: Vec<Bytes>| {
            if let Some(owner) = owner
                && string(&first.call(Request::of("GET").arg(HOLD_KEY)).await?) != owner
            {
                return Err(Error::new("another import has begun"));
            }
            release_page(&keys, &page, holds).await?;
            report.progress().done += page.len() as u64;
            Ok(())
        };
        keys.for_each_page(visit).await?;
    }
    Ok(())
}

/// Nothing else may write these keys meanwhile.
pub(crate) async fn release_page(keys: &Keys, page: &[Bytes], holds: Holds) -> Result {
    if holds.has_fields {
        let kinds = keys.call_on_each("TYPE", page).await?;
        let hashes = page.iter().zip(&kinds).filter(|it| string(it.1) == "hash");
        let hashes = hashes.map(|(key, _)| key.clone()).collect();
        visit_each(hashes, async |key| release_fields(keys, &key).await).await?;
    }
    let deadlines = keys.call_on_each("PEXPIRETIME", page).await?;
    let writes = page.iter().zip(&deadlines).filter_map(|(key, deadline)| {
        let date_ms = unsigned(deadline).and_then(released)?;
        Some(Request::of("PEXPIREAT").key(key).number(date_ms))
    });
    keys.call_all(writes.collect()).await.map(drop)
}

async fn release_fields(keys: &Keys, key: &Bytes) -> Result {
    let mut next = Some(Bytes::from("0"));
    while let Some(cursor) = next {
        let request = Request::of("HSCAN").key(key).arg(cursor).arg("NOVALUES");
        let fields;
        (next, fields) = page(&keys.call(request.arg("COUNT").number(PAGE_FIELDS)).await?);
        if fields.is_empty() {
            continue;
        }
        let deadlines = keys.call(Request::field_deadlines(key, &fields)).await?;
        let writes = (fields.into_iter().zip(items(&deadlines))).filter_map(|(field, deadline)| {
            let date_ms = unsigned(deadline).and_then(released)?;
            let request = Request::of("HPEXPIREAT").key(key).number(date_ms);
            Some(request.arg("FIELDS").number(1).arg(field))
        });
        keys.call_all(writes.collect()).await?;
    }
    Ok(())
}
