//! The key browser: `/console/keys?prefix=..&after=..` and `/console/key?name=..`.
//!
//! Keys are bytes. They travel as `{text, id}`: the text is for display, and the id, in
//! hexadecimal, names the key in later requests.

use core::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use kv_core::collections::{Call, Op};
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::{Batch, Command, Kind, ListQuery, Reply};
use kv_node::accounts::Bounds;
use kv_node::node::HOME_GROUP;
use listen::is_here;
use serde_json::{Value, json};

use crate::page::{Page, Peer, host_of, sign_in_required};

const PAGE_KEYS: usize = 100;

/// A longer value is shown truncated.
const VALUE_BYTES_SHOWN: usize = 64 << 10;

pub(super) async fn list(
    State(page): State<Arc<Page>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, Response> {
    let prefix = parameter(query.as_deref(), "prefix");
    let after = key_of(&parameter(query.as_deref(), "after"))?;
    if prefix.len() > KEY_BYTES_MAX {
        return Err(bad_request("the prefix is longer than any key"));
    }
    let query = ListQuery {
        keys_only: true,
        ..ListQuery::new(prefix.as_bytes(), after.as_deref(), PAGE_KEYS)
    };
    let Reply::Listing(listing) = read(&page, &peer, &headers, &Command::List(query)).await? else {
        return Err(bad_request("the keys cannot be listed"));
    };
    let keys = listing.items.iter();
    let keys = keys.map(|item| json!({"text": shown(&item.key), "id": id_of(&item.key)}));
    Ok(super::json(
        &json!({"keys": Value::from_iter(keys), "more": listing.more}),
    ))
}

pub(super) async fn show(
    State(page): State<Arc<Page>>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, Response> {
    let key = key_of(&parameter(query.as_deref(), "name"))?.unwrap_or_default();
    let look = Command::Look {
        key: &key,
        with_value: true,
    };
    let Reply::Seen(seen) = read(&page, &peer, &headers, &look).await? else {
        return Err(bad_request("the key cannot be read"));
    };
    let Some((meta, value)) = &seen.record else {
        return Err((StatusCode::NOT_FOUND, "the key no longer exists\n").into_response());
    };
    let mut length = None;
    if let Some(op) = length_command(meta.kind) {
        let call = Command::Call(Call::new(op, [&key[..]], 0));
        if let Reply::Integer(count) = read(&page, &peer, &headers, &call).await? {
            length = Some(count);
        }
    }
    let now_ms = page.sources.handle.database().now_ms();
    Ok(super::json(&json!({
        "type": meta.kind.name(),
        "length": length,
        "version": meta.version,
        "ttl_ms": (meta.expires_ms != 0).then(|| meta.expires_ms.saturating_sub(now_ms)),
        "bytes": value.len(),
        "truncated": value.len() > VALUE_BYTES_SHOWN,
        "text": shown(&value[..value.len().min(VALUE_BYTES_SHOWN)]),
    })))
}

/// The command that counts the elements of a collection.
fn length_command(kind: Kind) -> Option<&'static Op> {
    let name = match kind {
        Kind::Hash => "hlen",
        Kind::List => "llen",
        Kind::Set => "scard",
        Kind::SortedSet => "zcard",
        Kind::Stream => "xlen",
        Kind::String | Kind::Answer | Kind::Page => return None,
    };
    Op::all().find(|op| op.name == name)
}

/// Runs one linearizable read with the client's permissions.
async fn read(
    page: &Page,
    peer: &Peer,
    headers: &HeaderMap,
    command: &Command<'_>,
) -> Result<Reply, Response> {
    let (admission, database) = (
        page.sources.handle.admission(),
        page.sources.handle.database(),
    );
    let known = page.authenticate(peer, headers).await?;
    let has_credentials = headers.contains_key(header::AUTHORIZATION) || peer.identity.is_some();
    let is_anonymous =
        !has_credentials || known.as_ref().is_none_or(|it| it.user.needs_no_password);
    if is_anonymous && !is_local(peer, headers) {
        if known.is_some() {
            return Err(sign_in_required());
        }
        let text = "without a password, keys can be browsed only from this machine, at localhost\n";
        return Err((StatusCode::FORBIDDEN, text).into_response());
    }
    let mut batch = Batch::new();
    batch.push(command);
    if let Some(known) = &known {
        let catalogue = &admission.permissions().catalogue;
        let allowed = Bounds { catalogue, known }.allow_batch(&batch);
        allowed.map_err(|error| (StatusCode::FORBIDDEN, format!("{error}\n")).into_response())?;
    }
    let replies = if database.is_sharded() {
        database.execute(batch).await
    } else {
        database.ask(HOME_GROUP, batch).await
    };
    let error = match replies.map(|mut replies| replies.pop()) {
        Ok(Some(Reply::Error(error))) => error.to_string(),
        Ok(reply) => return Ok(reply.unwrap_or(Reply::Nil)),
        Err(error) => error.to_string(),
    };
    Err((StatusCode::SERVICE_UNAVAILABLE, error + "\n").into_response())
}

/// Whether a request comes from this machine and names it by address or as `localhost`.
///
/// The HTTP port is often more exposed than the data ports, for metrics. The name matters because
/// any web site can point its own name at 127.0.0.1 (DNS rebinding).
fn is_local(peer: &Peer, headers: &HeaderMap) -> bool {
    let is_address = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    is_here(peer.address, peer.local)
        && host_of(headers).is_some_and(|host| host == "localhost" || is_address(host))
}

fn parameter(query: Option<&str>, name: &str) -> String {
    let mut pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    let found = pairs.find(|(key, _)| key == name);
    found
        .map(|(_, value)| value.into_owned())
        .unwrap_or_default()
}

fn bad_request(text: &str) -> Response {
    (StatusCode::BAD_REQUEST, format!("{text}\n")).into_response()
}

fn id_of(key: &[u8]) -> String {
    key.iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>()
        .concat()
}

#[expect(clippy::result_large_err, reason = "a handler's error is its response")]
fn key_of(id: &str) -> Result<Option<Vec<u8>>, Response> {
    let byte = |at| u8::from_str_radix(id.get(at..at + 2)?, 16).ok();
    let key: Option<Vec<_>> = (0..id.len()).step_by(2).map(byte).collect();
    let key = key.filter(|key| key.len() <= KEY_BYTES_MAX);
    let key = key.ok_or_else(|| bad_request("a key must be named in hexadecimal"))?;
    Ok((!key.is_empty()).then_some(key))
}

/// The bytes as text, with `\xNN` for those that are not printable UTF-8.
fn shown(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_ascii_control() && !"\n\t".contains(character) {
                escape(u32::from(character), &mut text);
            } else {
                text.push(character);
            }
        }
        for byte in chunk.invalid() {
            escape(u32::from(*byte), &mut text);
        }
    }
    text
}

fn escape(byte: u32, text: &mut String) {
    let written = write!(text, "\\x{byte:02x}");
    debug_assert!(written.is_ok(), "writing to a string cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_keys_are_shown_escaped_and_named_exactly() {
        let key = b"caf\xc3\xa9\0\xff";
        assert_eq!(shown(key), "caf\u{e9}\\x00\\xff");
        assert_eq!(key_of(&id_of(key)).unwrap().unwrap(), key);
        for id in ["f", "zz", "\u{e9}0"] {
            assert!(key_of(id).is_err(), "{id}");
        }
    }
}
