//! A stream as the elements of a `DUMP` payload.

use rdb::{Element, StreamState};

use super::id::Id;
use super::stored::{CONSUMERS, Consumer, ENTRIES, GROUPS, Group, Pending, Stream};
use crate::collections::{Direction, Done, Failure, Keyspace};
use crate::wire::take_string;

type Push<'p> = &'p mut dyn FnMut(Element<'_>) -> Done;

/// The group and the number of the consumer that the next elements belong to.
#[derive(Default)]
pub(in crate::collections) struct Owner {
    group: Option<Group>,
    consumer: u64,
}

/// Passes all elements of an existing stream to `push`.
pub(in crate::collections) fn save(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    push: Push<'_>,
) -> Done {
    let mut stream = Stream::open(keyspace, key)?.ok_or(Failure::NO_SUCH_KEY)?;
    stream.scan(ENTRIES, 0..u64::MAX, Direction::Forward, |key, mut rest| {
        let mut fields = Vec::new();
        while !rest.is_empty() {
            let field = take_string(&mut rest, "a field", usize::MAX);
            fields.push(field.map_err(|_| Failure::CORRUPT)?);
        }
        push(Element::Entry(exported(Id::ending(key)?), &fields)).map(|()| true)
    })?;
    push(Element::Stream(StreamState {
        last_id: exported(stream.header.last_id),
        deleted_id_max: exported(stream.header.deleted_id_max),
        entries_added: stream.header.entries_added,
    }))?;
    let groups = stream.map(GROUPS);
    for rank in 0..stream.keyspace.len(groups) {
        let (name, value) = stream.keyspace.nth(groups, rank)?.ok_or(Failure::CORRUPT)?;
        let group = Group::decode(&value)?;
        push(Element::Group {
            name: &name,
            delivered_id: exported(group.delivered_id),
            entries_read: group.entries_read,
        })?;
        save_consumers(&mut stream, group, push)?;
    }
    Ok(())
}

fn save_consumers(stream: &mut Stream<'_, '_>, group: Group, push: Push<'_>) -> Done {
    for rank in stream.group_ranks(CONSUMERS, group)? {
        let (name, consumer) = stream.consumer_at(rank)?;
        push(Element::Consumer {
            name: &name,
            seen_ms: consumer.seen_ms,
            active_ms: consumer.active_ms,
        })?;
        for rank in stream.pending_ranks(group, Some(consumer), &(Id::MIN..=Id::MAX))? {
            let (id, pending) = stream.pending_at(group, Some(consumer), rank)?;
            push(Element::Pending(rdb::Pending {
                id: exported(id),
                delivered_ms: pending.delivered_ms,
                deliveries: pending.deliveries,
            }))?;
        }
    }
    Ok(())
}

/// Adds an element to a stream. A group, consumer or pending entry that exists is updated.
pub(in crate::collections) fn add(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    element: Element<'_>,
    owner: &mut Owner,
) -> Done {
    let stream = &mut Stream::open_or_create(keyspace, key)?;
    let last_id = exported(stream.header.last_id);
    match (element, owner.group) {
        (Element::Entry(id, fields), _) if id > last_id => stream.append(imported(id), fields),
        (Element::Stream(state), _) if state.last_id >= last_id => {
            stream.header.last_id = imported(state.last_id);
            stream.header.deleted_id_max = imported(state.deleted_id_max);
            stream.header.entries_added = state.entries_added.max(stream.len());
            stream.save_header()
        }
        (Element::Group { name, delivered_id, entries_read }, _) => {
            let delivered_id = imported(delivered_id);
            if stream.group(name)?.is_none() {
                stream.create_group(name, delivered_id, entries_read)?;
            }
            let mut group = stream.group(name)?.ok_or(Failure::CORRUPT)?;
            (group.delivered_id, group.entries_read) = (delivered_id, entries_read);
            owner.group = Some(group);
            stream.save_group(name, group)
        }
        (Element::Consumer { name, seen_ms, active_ms }, Some(group)) => {
            let number = match stream.consumer(group, name)? {
                Some(consumer) => consumer.number,
                None => stream.number_consumer(group, name)?,
            };
            owner.consumer = number;
            stream.save_consumer(group, name, Consumer { number, seen_ms, active_ms })
        }
        (Element::Pending(pending), Some(group)) => {
            let new = Pending {
                consumer: owner.consumer,
                delivered_ms: pending.delivered_ms,
                deliveries: pending.deliveries,
            };
            let id = imported(pending.id);
            let old = stream.pending(group, id)?;
            stream.change_pending(group, id, old, Some(new))
        }
        _ => {
            Err(Failure::fixed("ERR the payload's IDs are smaller than the target stream top item"))
        }
    }
}

const fn exported(id: Id) -> rdb::Id {
    rdb::Id(id.ms, id.sequence)
}

const fn imported(id: rdb::Id) -> Id {
    Id::new(id.0, id.1)
}
