//! Compares the values of one key.
//!
//! The source's replies must stay within [`BYTES_IN_FLIGHT_MAX`], but their size is unknown in
//! advance. So a page is read from the target first, and that size is reserved at the source.

use bytes::Bytes;
use resp::Value;
use tokio::sync::SemaphorePermit;

use crate::deadlines::{held, now_ms};
use crate::error::Error;
use crate::keys::{BYTES_IN_FLIGHT_MAX, Keys, bytes_of};
use crate::request::{Request, error_of, is_too_large, items, page, quoted, string, unsigned};

/// The target's deadlines move with corrections of its calendar.
const DEADLINE_TOLERANCE_MS: u64 = 5_000;

pub(super) enum Mismatch {
    Differs(String),
    /// A page exceeds the target's limit on replies, or the source's budget.
    TooLarge,
    Failed(Error),
}

type Checked<T = ()> = Result<T, Mismatch>;

/// A key on both sides.
pub(super) struct Pair<'a> {
    pub(super) source: &'a Keys,
    pub(super) target: &'a Keys,
    pub(super) key: &'a Bytes,
    /// The number of elements that are read at once.
    pub(super) page: usize,
    pub(super) has_field_deadlines: bool,
    /// A field that expires within this time may differ.
    pub(super) margin_ms: u64,
}

impl Pair<'_> {
    pub(super) async fn compare(&self) -> Checked {
        let (theirs, ours) = self.both(self.on_key("TYPE")).await?;
        match (&string(&theirs)[..], &string(&ours)[..]) {
            (b"none", b"none") => Ok(()),
            // Expired fields may be counted, and the last one takes the key with it.
            (b"hash" | b"none", b"hash" | b"none") if self.has_field_deadlines => {
                let _reserved = self.reserve_scan("HSCAN").await?;
                self.fields(self.source, self.target).await?;
                self.fields(self.target, self.source).await
            }
            (_, b"none") => require(false, "the target lacks it"),
            (b"none", _) => require(false, "the source lacks it"),
            (b"string", b"string") => self.strings().await,
            (b"list", b"list") => self.ranks(["LLEN", "LRANGE"], &[]).await,
            (b"zset", b"zset") => self.ranks(["ZCARD", "ZRANGE"], &["WITHSCORES".into()]).await,
            (b"set", b"set") => self.members().await,
            (b"hash", b"hash") => {
                self.same_size("HLEN").await?;
                let _reserved = self.reserve_scan("HSCAN").await?;
                self.fields(self.source, self.target).await
            }
            (b"stream", b"stream") => self.streams().await,
            _ => require(false, "its type differs"),
        }
    }

    async fn strings(&self) -> Checked {
        let length = unsigned(&call(self.source, self.on_key("STRLEN")).await?);
        let _reserved = self.source.reserve(length.unwrap_or(0)).await;
        let (theirs, ours) = self.both(self.on_key("GET")).await?;
        let is_sketch = |it: &Value| string(it).starts_with(b"HYLL");
        if theirs != ours && is_sketch(&theirs) && is_sketch(&ours) {
            // Equal HyperLogLogs can differ in their encoding and their cached count.
            return self.same_size("PFCOUNT").await;
        }
        require(theirs == ours, "its value differs")
    }

    async fn ranks(&self, [count, name]: [&'static str; 2], options: &[Bytes]) -> Checked {
        let (theirs, ours) = self.both(self.on_key(count)).await?;
        require(theirs == ours, "its elements differ")?;
        let score = |it: &Value| str::from_utf8(&string(it)).ok()?.parse::<f64>().ok();
        let width = 1 + options.len();
        let (mut start, mut length) = (0, self.page);
        loop {
            let request = self.on_key(name).number(start).number(start + length - 1);
            let (theirs, ours) = match self.both_pages(request.args(options)).await {
                Err(Mismatch::TooLarge) if length > 1 => {
                    length = length.div_ceil(16);
                    continue;
                }
                pages => pages?,
            };
            let (theirs, ours) = (items(&theirs), items(&ours));
            // Servers print the same score with different digits.
            let is_same = |(at, (a, b)): (usize, (&Value, &Value))| {
                a == b || (at % width == 1 && score(a) == score(b))
            };
            let are_same = theirs.iter().zip(ours).enumerate().all(is_same);
            require(are_same && theirs.len() == ours.len(), "its elements differ")?;
            if theirs.len() < width * length {
                return Ok(());
            }
            start += length;
            length = self.page.min(2 * length);
        }
    }

    async fn members(&self) -> Checked {
        self.same_size("SCARD").await?;
        let _reserved = self.reserve_scan("SSCAN").await?;
        let mut next = Some(Bytes::from("0"));
        while let Some(cursor) = next {
            let members;
            (next, members) = self.scan(self.source, "SSCAN", cursor).await?;
            if !members.is_empty() {
                let found = call(self.target, self.on_key("SMISMEMBER").args(&members)).await?;
                require(!items(&found).contains(&Value::Integer(0)), "its members differ")?;
            }
        }
        Ok(())
    }

    /// Checks that every field on one side is the same on the other.
    async fn fields(&self, one: &Keys, other: &Keys) -> Checked {
        let mut next = Some(Bytes::from("0"));
        while let Some(cursor) = next {
            let pairs;
            (next, pairs) = self.scan(one, "HSCAN", cursor).await?;
            let names: Vec<_> = pairs.iter().step_by(2).cloned().collect();
            if names.is_empty() {
                continue;
            }
            let values = call(other, self.on_key("HMGET").args(&names)).await?;
            let mut dates = [Value::Null, Value::Null];
            if self.has_field_deadlines {
                let request = Request::field_deadlines(self.key, &names);
                dates = [call(one, request.clone()).await?, call(other, request).await?];
            }
            for (at, [name, value]) in pairs.as_chunks::<2>().0.iter().enumerate() {
                let [own, others] = dates.each_ref().map(|it| items(it).get(at));
                let is_expiring = own == Some(&Value::Integer(-2))
                    || own.and_then(unsigned).is_some_and(|it| is_near(it, self.margin_ms));
                let dates = own.and_then(unsigned).zip(others.and_then(unsigned));
                let is_same = items(&values).get(at) == Some(&Value::Bulk(value.clone()))
                    && dates.map_or(own == others, |(a, b)| are_close(a, b));
                if !is_same && !is_expiring {
                    return require(false, &format!("its field {} differs", quoted(name)));
                }
            }
        }
        Ok(())
    }

    /// Times and delivery counts are left out: Redis does not replicate all changes to them.
    async fn streams(&self) -> Checked {
        let (theirs, ours) = self.both(self.on_key("XLEN")).await?;
        require(theirs == ours, "its entries differ")?;
        let entries = |start| self.on_key("XRANGE").arg(start).arg("+").arg("COUNT");
        self.ids(entries, "its entries differ").await?;
        let (theirs, ours) = self.both_pages(self.on_key("XINFO STREAM")).await?;
        let last_id = |it| property(it, "last-generated-id");
        require(last_id(&theirs) == last_id(&ours), "its last id differs")?;
        let (theirs, ours) = self.both(self.on_key("XINFO GROUPS")).await?;
        let groups = |reply: &Value| -> Vec<_> {
            let describe = |it| (property(it, "name"), property(it, "last-delivered-id"));
            items(reply).iter().map(describe).collect()
        };
        require(groups(&theirs) == groups(&ours), "its groups differ")?;
        for name in groups(&theirs).into_iter().filter_map(|it| it.0) {
            let pending = |start| self.on_key("XPENDING").key(&name).arg(start).arg("+");
            self.ids(pending, "its pending entries differ").await?;
        }
        Ok(())
    }

    /// Compares the first two parts of rows that begin with an id. `request` lacks only the count.
    async fn ids(&self, request: impl Fn(String) -> Request, reason: &str) -> Checked {
        let mut next = Some("-".to_owned());
        while let Some(start) = next {
            let (theirs, ours) = self.both_pages(request(start).number(self.page)).await?;
            let [theirs, ours] = [&theirs, &ours].map(|rows| {
                let rows = items(rows).iter().map(|row| items(row).first_chunk::<2>());
                rows.collect::<Vec<_>>()
            });
            require(theirs == ours, reason)?;
            let last = theirs.get(self.page - 1).copied().flatten();
            next = last.and_then(|[id, _]| id_after(&string(id)));
        }
        Ok(())
    }

    async fn same_size(&self, name: &'static str) -> Checked {
        let (theirs, ours) = self.both(self.on_key(name)).await?;
        require(theirs == ours, "its size differs")
    }

    async fn scan(
        &self,
        keys: &Keys,
        name: &'static str,
        cursor: Bytes,
    ) -> Checked<(Option<Bytes>, Vec<Bytes>)> {
        let request = self.on_key(name).arg(cursor).arg("COUNT").number(self.page);
        Ok(page(&call(keys, request).await?))
    }

    /// Reserves the size of the target's first page for a whole scan. The sides scan in different
    /// orders, so this is an estimate.
    async fn reserve_scan(&self, name: &'static str) -> Checked<Option<SemaphorePermit<'_>>> {
        let (_, elements) = self.scan(self.target, name, "0".into()).await?;
        let budget = u64::from(BYTES_IN_FLIGHT_MAX);
        let bytes = match elements.into_iter().map(|it| bytes_of(&Value::Bulk(it))).sum() {
            // The target lacks the key, so its size is unknown.
            0 => budget,
            // The target may have cut this page short, which the source would not do.
            bytes if bytes > budget && self.page > 1 => return Err(Mismatch::TooLarge),
            bytes => bytes,
        };
        Ok(self.source.reserve(bytes).await)
    }

    async fn both_pages(&self, request: Request) -> Checked<(Value, Value)> {
        let ours = call(self.target, request.clone()).await?;
        let _reserved = self.source.reserve(self.page_bytes(&ours)?).await;
        Ok((call(self.source, request).await?, ours))
    }

    /// Returns a page's size, or `TooLarge` if it exceeds the budget without its largest element.
    fn page_bytes(&self, page: &Value) -> Checked<u64> {
        let (bytes, largest) = (bytes_of(page), items(page).iter().map(bytes_of).max());
        let fits = bytes - largest.unwrap_or(0) <= u64::from(BYTES_IN_FLIGHT_MAX);
        (fits || self.page == 1).then_some(bytes).ok_or(Mismatch::TooLarge)
    }

    async fn both(&self, request: Request) -> Checked<(Value, Value)> {
        tokio::try_join!(call(self.source, request.clone()), call(self.target, request))
    }

    fn on_key(&self, name: &'static str) -> Request {
        Request::of(name).key(self.key)
    }
}

/// Returns true if a deadline has passed, or will soon.
pub(super) fn is_near(date_ms: u64, margin_ms: u64) -> bool {
    date_ms < now_ms() + margin_ms
}

/// Returns true if two deadlines are the same, as far as the import preserves them.
pub(super) fn are_close(first_ms: u64, second_ms: u64) -> bool {
    held(first_ms).abs_diff(held(second_ms)) <= DEADLINE_TOLERANCE_MS
}

async fn call(keys: &Keys, request: Request) -> Checked<Value> {
    let reply = keys.reply(request).await.map_err(Mismatch::Failed)?;
    match error_of(&reply) {
        Some(_) if is_too_large(&reply) => Err(Mismatch::TooLarge),
        Some(text) => Err(Mismatch::Differs(format!("it cannot be read: {text}"))),
        None => Ok(reply),
    }
}

fn require(holds: bool, reason: &str) -> Checked {
    holds.then_some(()).ok_or_else(|| Mismatch::Differs(reason.to_owned()))
}

/// A string in a reply that has names and values in turn.
pub(crate) fn property(reply: &Value, name: &str) -> Option<Bytes> {
    let mut pairs = items(reply).as_chunks::<2>().0.iter();
    pairs.find(|it| string(&it[0]) == name).map(|it| string(&it[1]))
}

/// Redis 5 has no exclusive ranges.
fn id_after(id: &[u8]) -> Option<String> {
    let (ms, sequence) = str::from_utf8(id).ok()?.split_once('-')?;
    Some(match sequence.parse::<u64>().ok()?.checked_add(1) {
        Some(sequence) => format!("{ms}-{sequence}"),
        None => format!("{}-0", ms.parse::<u64>().ok()?.checked_add(1)?),
    })
}
