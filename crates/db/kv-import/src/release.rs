//! Gives the target's keys and fields their true deadlines at the cut-over.

use bytes::Bytes;
use futures_util::future::try_join_all;
use kv_core::database::DATABASES;

use crate::deadlines::{Holds, released};
use crate::endpoint::Endpoint;
use crate::error::Result;
use crate::keys::Keys;
use crate::report::{Report, Stage};
use crate::request::{Request, items, page, string, unsigned};

const PAGE_FIELDS: usize = 256;

pub(crate) async fn release(target: &Endpoint, holds: Holds, report: &Report) -> Result {
    if !holds.has_keys && !holds.has_fields {
        return Ok(());
    }
    report.begin(Stage::Releasing);
    for database in 0..DATABASES {
        let keys = Keys::open(target, database);
        let visit = async |key: Bytes| {
            report.progress().done += 1;
            let on_key = |name| Request::of(name).key(&key);
            if holds.has_fields && string(&keys.call(on_key("TYPE")).await?) == "hash" {
                release_fields(&keys, &key).await?;
            }
            let deadline = keys.call(on_key("PEXPIRETIME")).await?;
            if let Some(date_ms) = unsigned(&deadline).and_then(released) {
                keys.call(on_key("PEXPIREAT").number(date_ms)).await?;
            }
            Ok(())
        };
        keys.for_each(visit).await?;
    }
    Ok(())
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
            Some(keys.call(request.arg("FIELDS").number(1).arg(field)))
        });
        try_join_all(writes).await?;
    }
    Ok(())
}
