//! Copies a collection a few pages at a time, for a caller that fetches and stores the records.

use bytes::Bytes;

use super::head::Head;
use super::long;
use super::node::NodeRef;
use super::pages::{Id, alarm_key, hidden, id_of, page_key};
use crate::reply::{Reply, ReplyError, Seen};
use crate::time::ClusterTime;
use crate::value::{Kind, Meta};

/// A depth-first walk over the pages of a collection.
#[derive(Debug)]
pub struct PageCopy {
    head: Head,
    meta: Meta,
    /// The time of the source's group.
    time: ClusterTime,
    source: Id,
    target: Id,
    /// The number and level of the pages that are known but not copied. The last ones are next.
    left: Vec<(u64, u8)>,
}

/// A record of the copy.
#[derive(Debug)]
pub struct CopiedRecord {
    /// The key of a hidden record; empty for the head.
    pub page: Vec<u8>,
    /// Its type and deadline.
    pub meta: Meta,
    /// Its value.
    pub value: Bytes,
}

impl PageCopy {
    /// Begins at a key's stored record; `None` if it has no pages. `unique` must be random.
    #[must_use]
    pub fn new(source: &Seen, target: &[u8], unique: [u8; 16]) -> Option<Self> {
        let (meta, value) = source.record.as_ref().filter(|it| it.0.kind.is_collection())?;
        let mut head = Head::decode(meta.kind, value)?;
        let (time, target) = (source.time, id_of(target, u128::from_le_bytes(unique)));
        let source = head.id.replace(target)?;
        let left = head.maps.iter().flat_map(|(_, root)| below(root.view())).collect();
        Some(Self { head, meta: *meta, time, source, target, left })
    }

    /// The keys of the next pages of the source; none at the end.
    #[must_use]
    pub fn wanted(&self, count_max: usize) -> Vec<Vec<u8>> {
        let next = self.left.iter().rev().take(count_max);
        next.map(|(page, _)| page_key(&self.source, *page).to_vec()).collect()
    }

    /// Takes the replies to the fetches of [`Self::wanted`], and returns the pages of the copy.
    /// `None` if one is missing, because the source has changed or is damaged.
    pub fn take(&mut self, replies: Vec<Reply>) -> Option<Vec<CopiedRecord>> {
        let asked = self.left.split_off(self.left.len().checked_sub(replies.len())?);
        let mut copied = Vec::new();
        for ((page, level), reply) in asked.into_iter().rev().zip(replies) {
            match reply {
                Reply::Error(ReplyError::AnswerTooLarge) => self.left.push((page, level)),
                Reply::Seen(seen) => {
                    let (meta, value) = seen.record?;
                    if meta.kind != Kind::Page || NodeRef(&value).level() != level {
                        return None;
                    }
                    self.left.extend(below(NodeRef(&value)));
                    let page = page_key(&self.target, page).to_vec();
                    copied.push(CopiedRecord { page, meta: hidden(0), value });
                }
                _ => return None,
            }
        }
        Some(copied).filter(|it| !it.is_empty())
    }

    /// The head of the copy and any alarm, with deadlines by the time of the target's group.
    #[must_use]
    pub fn finish(&self, target: &[u8], time: ClusterTime) -> Vec<CopiedRecord> {
        let deadline = |date_ms: u64| {
            let at_ms = time.count_at(i64::try_from(date_ms).unwrap_or(i64::MAX));
            if date_ms == 0 { 0 } else { at_ms.max(1).unsigned_abs() }
        };
        let meta = Meta { expires_ms: deadline(self.time.expiry_date_ms(self.meta)), ..self.meta };
        let head = CopiedRecord { page: Vec::new(), meta, value: self.head.encode().into() };
        let alarm = (self.head.alarm_ms != 0).then(|| CopiedRecord {
            page: alarm_key(target).to_vec(),
            meta: hidden(deadline(self.head.alarm_ms)),
            value: Bytes::copy_from_slice(target),
        });
        [head].into_iter().chain(alarm).collect()
    }
}

fn below(node: NodeRef<'_>) -> impl Iterator<Item = (u64, u8)> {
    let records = node.children().flat_map(|(_, child)| long::records_of(child.page));
    records.map(move |page| (page, node.level() - 1))
}
