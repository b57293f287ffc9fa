//! `/console/key?database=..&name=..&cursor=..`: a key's type and expiry, and a page of its value.
//!
//! A page is `text` for a string, and else `rows` under `columns`. It needs the permission for the
//! Redis command that reads it.

use accounts::commands::Access as KeyAccess;
use kv_core::collections::{Call, Op, Token, tokens};
use kv_core::database::qualify;
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::{Command, Kind, Reply};
use kv_node::api::Handle;
use monitor::{Refusal, Request};
use serde_json::{Value, json};

use super::keys::{number, read, selected_database, unexpected};
use super::text::{front, key_of, shown};
use crate::access::Access;

const PAGE_ELEMENTS: usize = 100;
const GROUPS_MAX: usize = 1_000;
const PAGE_BYTES: usize = 64 << 10;

/// A longer element of a collection is shown truncated.
const ELEMENT_BYTES_MAX: usize = 2 << 10;

/// How a type of collection is read.
struct Reader {
    length: &'static Op,
    page: &'static Op,
    paging: Paging,
    columns: &'static [&'static str],
}

#[derive(Clone, Copy)]
enum Paging {
    Scan,
    Index,
    Rank,
    Id,
}

/// A command's reply, with its leaves as text.
enum Tree {
    Leaf(String),
    Group(Vec<Self>),
}

pub(super) async fn show(
    handle: &Handle,
    access: &Access<'_>,
    request: &Request,
) -> Result<Value, Refusal> {
    let key = requested_key(request)?;
    let cursor = request.parameter("cursor");
    let allow = |command| access.check(|bounds| bounds.allow(command, &[&key], KeyAccess::READ));
    // Either one tells whether the key exists, and whether it is a string.
    allow("type").or_else(|_| allow("get"))?;
    let look = Command::Look { key: &key, with_value: true };
    let Reply::Seen(seen) = read(handle, &look).await? else {
        return Err(unexpected());
    };
    let Some((meta, value)) = &seen.record else {
        return Err(Refusal::not_found("the key no longer exists"));
    };
    let mut page = if let Some(reader) = Reader::of(meta.kind) {
        allow(reader.page.name)?;
        reader.read(handle, &key, &cursor).await?
    } else {
        allow("get")?;
        string_page(value, &cursor)?
    };
    let now_ms = handle.database().now_ms();
    page["type"] = json!(meta.kind.name());
    page["version"] = json!(meta.version);
    page["ttl_ms"] = json!((meta.expires_ms != 0).then(|| meta.expires_ms.saturating_sub(now_ms)));
    Ok(page)
}

/// `/console/consumer-groups`: a stream's groups, with the fields of `XINFO GROUPS`.
pub(super) async fn consumer_groups(
    handle: &Handle,
    access: &Access<'_>,
    request: &Request,
) -> Result<Value, Refusal> {
    let (key, op) = (requested_key(request)?, Op::named("xinfo|groups"));
    access.check(|bounds| bounds.allow(op.name, &[&key], KeyAccess::READ))?;
    let command = Command::Call(Call::new(op, vec![&b"groups"[..], &key[..]], 0));
    let Reply::Output(output) = read(handle, &command).await? else {
        return Err(unexpected());
    };
    let groups = Tree::parse(&mut tokens(&output))?.children();
    let count = groups.len();
    let groups = groups.into_iter().take(GROUPS_MAX).map(|group| {
        let fields = group.leaves();
        Value::from_iter(fields.as_chunks().0.iter().map(|[name, it]| (name.clone(), it.clone())))
    });
    Ok(json!({"count": count, "groups": Value::from_iter(groups)}))
}

fn requested_key(request: &Request) -> Result<Vec<u8>, Refusal> {
    let name = key_of(&request.parameter("name"))?;
    let key = qualify(selected_database(request)?, &name).into_vec();
    if key.len() > KEY_BYTES_MAX {
        return Err(Refusal::bad_request("the key is too long"));
    }
    Ok(key)
}

fn string_page(value: &[u8], cursor: &str) -> Result<Value, Refusal> {
    let start = usize::try_from(number(cursor)?).map_or(value.len(), |it| it.min(value.len()));
    let page = front(&value[start..], PAGE_BYTES);
    let end = start + page.len();
    let cursor = (end < value.len()).then(|| end.to_string());
    Ok(json!({"length": value.len(), "text": shown(page), "cursor": cursor}))
}

impl Reader {
    fn of(kind: Kind) -> Option<Self> {
        let (length, page, paging, columns): (_, _, _, &[_]) = match kind {
            Kind::Hash => ("hlen", "hscan", Paging::Scan, &["Field", "Value"]),
            Kind::Set => ("scard", "sscan", Paging::Scan, &["Member"]),
            Kind::List => ("llen", "lrange", Paging::Index, &["Index", "Element"]),
            Kind::SortedSet | Kind::LazySortedSet => {
                ("zcard", "zrange", Paging::Rank, &["Member", "Score"])
            }
            Kind::Stream => ("xlen", "xrange", Paging::Id, &["ID", "Fields"]),
            Kind::String | Kind::LargeString | Kind::Answer | Kind::Page => return None,
        };
        Some(Self { length: Op::named(length), page: Op::named(page), paging, columns })
    }

    async fn read(&self, handle: &Handle, key: &[u8], cursor: &str) -> Result<Value, Refusal> {
        let Reply::Integer(length) = call(handle, self.length, key, &[]).await? else {
            return Err(unexpected());
        };
        // A page of large elements may exceed the limit of a reply.
        let (rows, cursor) = match self.page(handle, key, cursor, PAGE_ELEMENTS).await {
            Ok(page) => page,
            Err(_) => self.page(handle, key, cursor, 1).await?,
        };
        Ok(json!({"length": length, "columns": self.columns, "rows": rows, "cursor": cursor}))
    }

    /// About `count` rows, and the cursor of the next page.
    async fn page(
        &self,
        handle: &Handle,
        key: &[u8],
        cursor: &str,
        count: usize,
    ) -> Result<(Vec<Vec<String>>, Option<String>), Refusal> {
        let start = match self.paging {
            Paging::Id => 0,
            _ => number(cursor)?,
        };
        // A range has one element more than the page, which starts the next one.
        let stop = start.saturating_add(count as u64);
        let texts = [start, stop, count as u64, count as u64 + 1].map(|it| it.to_string());
        let [start_text, stop_text, count_text, one_more] = texts.each_ref().map(String::as_str);
        let arguments = match self.paging {
            Paging::Scan => vec![start_text, "COUNT", count_text],
            Paging::Index => vec![start_text, stop_text],
            Paging::Rank => vec![start_text, stop_text, "WITHSCORES"],
            Paging::Id if cursor.is_empty() => vec!["-", "+", "COUNT", one_more],
            Paging::Id => vec![cursor, "+", "COUNT", one_more],
        };
        let Reply::Output(output) = call(handle, self.page, key, &arguments).await? else {
            return Err(unexpected());
        };
        let tree = Tree::parse(&mut tokens(&output))?;
        let chunks = |leaves: &[String]| -> Vec<Vec<String>> {
            let chunks = leaves.chunks(self.columns.len());
            chunks.map(<[String]>::to_vec).collect()
        };
        let mut rows = match self.paging {
            Paging::Scan => {
                let leaves = tree.leaves();
                let (next, leaves) = leaves.split_first().ok_or_else(unexpected)?;
                return Ok((chunks(leaves), (next != "0").then(|| next.clone())));
            }
            Paging::Rank => chunks(&tree.leaves()),
            Paging::Index => {
                let elements = tree.leaves().into_iter().zip(start..);
                (elements.map(|(element, at)| vec![at.to_string(), element])).collect()
            }
            Paging::Id => tree.children().into_iter().map(stream_entry).collect(),
        };
        let next = rows.get(count).map(|row| match self.paging {
            Paging::Id => row[0].clone(),
            _ => stop.to_string(),
        });
        rows.truncate(count);
        Ok((rows, next))
    }
}

/// An entry's ID, and its fields with one on each line.
fn stream_entry(entry: Tree) -> Vec<String> {
    let mut leaves = entry.leaves().into_iter();
    let id = leaves.next().unwrap_or_default();
    let fields = leaves.as_slice().chunks(2).map(|pair| pair.join(": "));
    vec![id, Vec::from_iter(fields).join("\n")]
}

async fn call(
    handle: &Handle,
    op: &'static Op,
    key: &[u8],
    arguments: &[&str],
) -> Result<Reply, Refusal> {
    let mut all = vec![key];
    all.extend(arguments.iter().map(|it| it.as_bytes()));
    let command = Command::Call(Call::new(op, all, 0));
    read(handle, &command).await
}

impl Tree {
    fn parse<'a>(tokens: &mut impl Iterator<Item = Token<'a>>) -> Result<Self, Refusal> {
        Ok(Self::Leaf(match tokens.next().ok_or_else(unexpected)? {
            Token::Group(_, count) => {
                let children: Result<_, _> = (0..count).map(|_| Self::parse(tokens)).collect();
                return children.map(Self::Group);
            }
            Token::Error(text) => return Err(Refusal::bad_request(text)),
            Token::Bulk(bytes) => {
                let front = front(bytes, ELEMENT_BYTES_MAX);
                match bytes.len() - front.len() {
                    0 => shown(bytes),
                    rest => format!("{}... ({rest} more bytes)", shown(front)),
                }
            }
            Token::Integer(number) => number.to_string(),
            Token::Double(number) => resp::format_f64(number),
            Token::Decimal(text) | Token::Simple(text) => text.to_owned(),
            Token::Nil | Token::NilArray => String::new(),
        }))
    }

    fn children(self) -> Vec<Self> {
        match self {
            Self::Leaf(_) => Vec::new(),
            Self::Group(children) => children,
        }
    }

    fn leaves(self) -> Vec<String> {
        match self {
            Self::Leaf(text) => vec![text],
            Self::Group(children) => children.into_iter().flat_map(Self::leaves).collect(),
        }
    }
}
