//! The five encodings of a stream.
//!
//! Entries are in *nodes*. A node is a base id and a listpack with these items:
//!
//! ```text
//! entries, deleted entries, n, n field names, 0
//! flags, id - base (two items), n values,                  item count    with SAME_FIELDS
//! flags, id - base (two items), m, m field names and values, item count    otherwise
//! ```

use std::collections::BTreeMap;

use crate::codes::{DELETED, SAME_FIELDS, STREAM_2, STREAM_3, STREAM_4, STREAM_5};
use crate::error::{Error, Result, check};
use crate::event::{Element, Event, Id, Pending, StreamState, Unsupported};
use crate::packed::{Format, Packed};
use crate::parser::Parser;

/// The most fields of one entry. Each takes more memory here than in its listpack.
const FIELDS_MAX: u64 = 1 << 20;

/// The entries so far.
#[derive(Default)]
struct Tally {
    count: u64,
    last_id: Id,
}

impl Parser<'_> {
    pub(crate) fn stream(&mut self, code: u8) -> Result {
        let mut tally = Tally::default();
        self.repeat(|it| it.node(&mut tally))?;
        let mut state = StreamState {
            entries_added: self.input.number()?,
            last_id: self.id()?,
            deleted_id_max: Id::default(),
        };
        let agrees = state.entries_added == tally.count && state.last_id >= tally.last_id;
        check(agrees || self.lost.is_some(), "stream length or last id")?;
        if code >= STREAM_2 {
            // The first id.
            self.id()?;
            state.deleted_id_max = self.id()?;
            state.entries_added = self.input.number()?;
        }
        self.element(Element::Stream(state))?;
        self.repeat(|it| it.group(code))?;
        if code >= STREAM_4 {
            self.skip_producers()?;
        }
        Ok(())
    }

    fn id(&mut self) -> Result<Id> {
        Ok(Id(self.input.number()?, self.input.number()?))
    }

    fn node(&mut self, tally: &mut Tally) -> Result {
        let (base, bytes) = (self.string()?, self.string()?);
        if self.lost.is_some() {
            return Ok(());
        }
        let base = Id::from_bytes(base.try_into().map_err(|_| Error::Corrupt("stream node"))?);
        let packed = &mut Packed::new(Format::Listpack, &bytes)?;
        let count = packed.unsigned()?.saturating_add(packed.unsigned()?);
        let names = (0..field_count(packed)?).map(|_| packed.text());
        let names = names.collect::<Result<Vec<_>>>()?;
        check(packed.integer()? == 0, "stream node")?;
        for _ in 0..count {
            let flags = packed.integer()?;
            let ms = base.0.wrapping_add_signed(packed.integer()?);
            let id = Id(ms, base.1.wrapping_add_signed(packed.integer()?));
            let has_names = flags & SAME_FIELDS == 0;
            let items = match has_names {
                true => 2 * field_count(packed)?,
                false => names.len() as u64,
            };
            let items = (0..items).map(|_| packed.text());
            let items = items.collect::<Result<Vec<_>>>()?;
            packed.integer()?;
            if flags & DELETED != 0 {
                continue;
            }
            check(id > tally.last_id && !items.is_empty(), "stream entry")?;
            (tally.count, tally.last_id) = (tally.count + 1, id);
            let fields: Vec<&[u8]> = if has_names {
                items.iter().map(|it| &it[..]).collect()
            } else {
                let pairs = names.iter().zip(&items);
                pairs.flat_map(|it| [&it.0[..], &it.1[..]]).collect()
            };
            self.element(Element::Entry(id, &fields))?;
        }
        check(!packed.has_more()?, "stream node")
    }

    fn group(&mut self, code: u8) -> Result {
        let (name, delivered_id) = (self.string()?, self.id()?);
        let entries_read = (code >= STREAM_2).then(|| self.input.number());
        self.element(Element::Group {
            name: &name,
            delivered_id,
            entries_read: entries_read.transpose()?.filter(|it| *it != u64::MAX),
        })?;
        let mut unowned = BTreeMap::new();
        self.repeat(|it| {
            let pending = Pending {
                id: Id::from_bytes(it.input.array()?),
                delivered_ms: it.input.date()?.unwrap_or(0),
                deliveries: it.input.number()?,
            };
            let is_new = unowned.insert(pending.id, pending).is_none();
            check(is_new, "pending entry")
        })?;
        self.repeat(|it| {
            let (name, seen_ms) = (it.string()?, it.input.date()?.unwrap_or(0));
            let active_ms = match code {
                STREAM_3.. => it.input.date()?,
                _ => Some(seen_ms),
            };
            it.element(Element::Consumer { name: &name, seen_ms, active_ms })?;
            it.claim(&mut unowned)
        })?;
        if code >= STREAM_5 {
            if !unowned.is_empty() {
                self.element(Element::Consumer { name: b"", seen_ms: 0, active_ms: None })?;
            }
            self.claim(&mut unowned)?;
        }
        check(unowned.is_empty(), "pending entry")
    }

    /// Reads the ids of a consumer's pending entries.
    fn claim(&mut self, unowned: &mut BTreeMap<Id, Pending>) -> Result {
        self.repeat(|it| {
            let pending = unowned.remove(&Id::from_bytes(it.input.array()?));
            let pending = pending.ok_or(Error::Corrupt("pending entry"))?;
            it.element(Element::Pending(pending))
        })
    }

    /// Skips the state of `XADD IDMP`: two settings, the ids of each producer, and two counters.
    fn skip_producers(&mut self) -> Result {
        self.input.skip_numbers(2)?;
        let mut has_ids = false;
        self.repeat(|it| {
            it.string()?;
            it.repeat(|it| {
                has_ids = true;
                it.string().and_then(|_| it.id()).map(drop)
            })
        })?;
        self.input.skip_numbers(2)?;
        if has_ids {
            let reason = Unsupported::Feature("the deduplication state of XADD IDMP");
            self.emit(Event::Skipped(reason))?;
        }
        Ok(())
    }
}

fn field_count(packed: &mut Packed<'_>) -> Result<u64> {
    let count = packed.unsigned()?;
    check(count <= FIELDS_MAX, "number of fields").map(|()| count)
}
