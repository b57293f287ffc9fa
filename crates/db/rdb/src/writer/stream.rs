//! Writes a stream. The module `stream` of the crate describes the layout.

use super::encoding::{Listpack, ListpackLayout, is_disputed, put_number, put_string};
use crate::codes::{REDIS_7_0, REDIS_7_2, REDIS_8_8, SAME_FIELDS, STREAM_2, STREAM_3};
use crate::event::{Element, Id, Pending, StreamState};

/// A node ends at this many entries or bytes, which are Redis's defaults.
const NODE_ENTRIES_MAX: usize = 100;
const NODE_BYTES_AIM: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct StreamWriter {
    layout: ListpackLayout,
    entries: Entries,
    /// `None` until all entries have been added.
    state: Option<StreamState>,
    groups: Vec<Group>,
}

#[derive(Debug, Default)]
struct Entries {
    /// The finished nodes, and their number.
    bytes: Vec<u8>,
    nodes: u64,
    open: Option<Node>,
    count: u64,
    first_id: Option<Id>,
    last_id: Id,
    /// The length of a name or value for which the layouts differ.
    disputed_length: Option<usize>,
}

#[derive(Debug)]
struct Node {
    base: Id,
    names: Vec<Vec<u8>>,
    entries: Listpack,
    count: usize,
}

#[derive(Debug)]
struct Group {
    name: Vec<u8>,
    delivered_id: Id,
    entries_read: Option<u64>,
    consumers: Vec<Consumer>,
}

#[derive(Debug)]
struct Consumer {
    name: Vec<u8>,
    seen_ms: u64,
    active_ms: Option<u64>,
    pending: Vec<Pending>,
}

impl StreamWriter {
    pub(super) fn new(layout: ListpackLayout) -> Self {
        Self { layout, ..Self::default() }
    }

    /// The length of a name or value that only servers with this writer's layout can read.
    pub(super) const fn disputed_length(&self) -> Option<usize> {
        self.entries.disputed_length
    }

    pub(super) fn push(&mut self, element: Element<'_>) {
        match (element, self.groups.last_mut()) {
            (Element::Entry(id, fields), _) => self.add_entry(id, fields),
            (Element::Stream(state), _) => self.state = Some(state),
            (Element::Group { name, delivered_id, entries_read }, _) => self.groups.push(Group {
                name: name.to_vec(),
                delivered_id,
                entries_read,
                consumers: Vec::new(),
            }),
            (Element::Consumer { name, seen_ms, active_ms }, Some(group)) => group
                .consumers
                .push(Consumer { name: name.to_vec(), seen_ms, active_ms, pending: Vec::new() }),
            (Element::Pending(pending), Some(group)) => {
                let consumer = group.consumers.last_mut();
                consumer.expect("a pending entry follows its consumer").pending.push(pending);
            }
            _ => unreachable!("a consumer follows its group"),
        }
    }

    fn add_entry(&mut self, id: Id, fields: &[&[u8]]) {
        let entries = &mut self.entries;
        entries.first_id.get_or_insert(id);
        (entries.count, entries.last_id) = (entries.count + 1, id);
        let disputed = fields.iter().map(|it| it.len()).find(|it| is_disputed(*it));
        entries.disputed_length = entries.disputed_length.or(disputed);
        let node = entries.open.get_or_insert_with(|| Node {
            base: id,
            names: fields.iter().step_by(2).map(|it| it.to_vec()).collect(),
            entries: Listpack::new(self.layout),
            count: 0,
        });
        node.add(id, fields);
        if node.count == NODE_ENTRIES_MAX || node.entries.items.len() >= NODE_BYTES_AIM {
            entries.close_node(self.layout);
        }
    }

    /// Writes what was added, and returns the version that it needs. Keeps the state, the last
    /// group and its last consumer, to which further elements belong.
    pub(super) fn take(&mut self, out: &mut Vec<u8>) -> u16 {
        let (code, nodes) = self.head();
        out.push(code);
        put_number(out, nodes);
        let version = match self.disputed_length() {
            // Servers with the old layout refuse this version, and so do not abort later.
            Some(_) => REDIS_8_8,
            None if code == STREAM_3 => REDIS_7_2,
            None => REDIS_7_0,
        };
        self.finish(out);
        version
    }

    /// The type and the number of nodes, which precede the nodes.
    pub(super) fn head(&self) -> (u8, u64) {
        let mut consumers = self.groups.iter().flat_map(|it| &it.consumers);
        let has_active_times = consumers.any(|it| it.active_ms != Some(it.seen_ms));
        let nodes = self.entries.nodes + u64::from(self.entries.open.is_some());
        (if has_active_times { STREAM_3 } else { STREAM_2 }, nodes)
    }

    /// The finished nodes. The caller may remove them.
    pub(super) const fn nodes(&mut self) -> &mut Vec<u8> {
        &mut self.entries.bytes
    }

    /// Writes the remaining nodes, and all that follows them.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        let has_active_times = self.head().0 == STREAM_3;
        let mut entries = core::mem::take(&mut self.entries);
        entries.close_node(self.layout);
        let state = self.state.unwrap_or_else(|| StreamState {
            last_id: entries.last_id,
            deleted_id_max: Id::default(),
            entries_added: entries.count,
        });
        out.extend_from_slice(&entries.bytes);
        put_number(out, entries.count);
        let first_id = entries.first_id.unwrap_or_default();
        for id in [state.last_id, first_id, state.deleted_id_max] {
            put_id(out, id);
        }
        put_number(out, state.entries_added);
        put_number(out, self.groups.len() as u64);
        for group in &self.groups {
            group.put(out, has_active_times);
        }
        self.groups.drain(..self.groups.len().saturating_sub(1));
        if let Some(Group { consumers, .. }) = self.groups.last_mut() {
            consumers.drain(..consumers.len().saturating_sub(1));
            consumers.iter_mut().for_each(|it| it.pending.clear());
        }
    }
}

impl Entries {
    fn close_node(&mut self, layout: ListpackLayout) {
        let Some(node) = self.open.take() else {
            return;
        };
        let mut head = Listpack::new(layout);
        for count in [node.count, 0, node.names.len()] {
            head.count(count);
        }
        node.names.iter().for_each(|name| head.string(name));
        head.integer(0);
        put_string(&mut self.bytes, &node.base.to_bytes());
        head.put_with(&node.entries, &mut self.bytes);
        self.nodes += 1;
    }
}

impl Node {
    fn add(&mut self, id: Id, fields: &[&[u8]]) {
        let names = fields.iter().step_by(2).copied();
        let has_same_names = names.eq(self.names.iter().map(Vec::as_slice));
        let out = &mut self.entries;
        out.integer(if has_same_names { SAME_FIELDS } else { 0 });
        out.integer(id.0.wrapping_sub(self.base.0).cast_signed());
        out.integer(id.1.wrapping_sub(self.base.1).cast_signed());
        if has_same_names {
            let values = fields.iter().skip(1).step_by(2);
            values.for_each(|it| out.string(it));
            out.count(3 + fields.len() / 2);
        } else {
            out.count(fields.len() / 2);
            fields.iter().for_each(|it| out.string(it));
            out.count(4 + fields.len());
        }
        self.count += 1;
    }
}

impl Group {
    fn put(&self, out: &mut Vec<u8>, has_active_times: bool) {
        put_string(out, &self.name);
        put_id(out, self.delivered_id);
        put_number(out, self.entries_read.unwrap_or(u64::MAX));
        let mut pending: Vec<_> = self.consumers.iter().flat_map(|it| &it.pending).collect();
        pending.sort_unstable_by_key(|it| it.id);
        put_number(out, pending.len() as u64);
        for pending in pending {
            out.extend(pending.id.to_bytes());
            out.extend(pending.delivered_ms.to_le_bytes());
            put_number(out, pending.deliveries);
        }
        put_number(out, self.consumers.len() as u64);
        for consumer in &self.consumers {
            put_string(out, &consumer.name);
            out.extend(consumer.seen_ms.to_le_bytes());
            if has_active_times {
                out.extend(consumer.active_ms.unwrap_or(u64::MAX).to_le_bytes());
            }
            put_number(out, consumer.pending.len() as u64);
            out.extend(consumer.pending.iter().flat_map(|it| it.id.to_bytes()));
        }
    }
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    put_number(out, id.0);
    put_number(out, id.1);
}
