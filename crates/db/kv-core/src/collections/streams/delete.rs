//! Deleting entries by id, with or without the references that consumer groups have to them.

use super::id::Id;
use super::stored::{ENTRIES, GROUPS, Group, Stream};
use crate::collections::arguments::at_least;
use crate::collections::budget::Budget;
use crate::collections::{Args, Direction, Done, Failure, Keyspace, Output, is};

/// The replies of `XDELEX` and `XACKDEL` for one id.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const REFERENCED: i64 = 2;

/// The treatment of an entry that a group has not acknowledged.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Policy {
    /// `KEEPREF`: it is deleted, and stays pending.
    KeepReferences,
    /// `DELREF`: it is deleted, and no longer pending in any group.
    DeleteReferences,
    /// `ACKED`: it is not deleted.
    OnlyAcknowledged,
}

const POLICIES: [(&str, Policy); 3] = [
    ("KEEPREF", Policy::KeepReferences),
    ("DELREF", Policy::DeleteReferences),
    ("ACKED", Policy::OnlyAcknowledged),
];

struct Deletion<'s, 'a> {
    policy: Policy,
    ids: &'s Args<'a>,
}

impl<'s, 'a> Deletion<'s, 'a> {
    fn parse(mut rest: &'s Args<'a>) -> Result<Self, Failure> {
        let (mut policy, mut ids) = (None, None);
        while let Some(word) = rest.split_off_first() {
            if is(word, "IDS") {
                let count = rest.split_off_first().ok_or(Failure::SYNTAX)?;
                let count = at_least(1, count, "ERR Number of IDs must be a positive integer")?;
                let found = rest.split_off(..usize::try_from(count).unwrap_or(usize::MAX));
                ids = Some(found.ok_or(Failure::fixed(
                    "ERR The `numids` parameter must match the number of arguments",
                ))?);
            } else {
                let found = POLICIES.iter().find(|it| is(word, it.0));
                policy = Some(found.filter(|_| policy.is_none()).ok_or(Failure::SYNTAX)?.1);
            }
        }
        Ok(Self {
            policy: policy.unwrap_or(Policy::KeepReferences),
            ids: ids.ok_or(Failure::SYNTAX)?,
        })
    }

    /// With `acknowledging`, only the pending entries of that group are found.
    fn run(
        &self,
        mut stream: Stream<'_, '_>,
        acknowledging: Option<Group>,
    ) -> Result<Vec<i64>, Failure> {
        let groups = self.groups(&mut stream)?;
        let (len, mut replies) = (stream.len(), Vec::new());
        for text in self.ids {
            let id = Id::parse(text)?;
            let reply = match acknowledging {
                None => self.delete(&mut stream, &groups, id)?,
                // The entry may have been deleted while it was pending.
                Some(group) if acknowledge(&mut stream, group, id)? => {
                    self.delete(&mut stream, &groups, id)?.max(DELETED)
                }
                Some(_) => NOT_FOUND,
            };
            replies.push(reply);
        }
        finish(&mut stream, len)?;
        Ok(replies)
    }

    /// The groups whose references matter.
    fn groups(&self, stream: &mut Stream<'_, '_>) -> Result<Vec<Group>, Failure> {
        let (mut groups, mut budget) = (Vec::new(), Budget::default());
        if self.policy != Policy::KeepReferences {
            stream.scan(GROUPS, 0..u64::MAX, Direction::Forward, |_, value| {
                groups.push(Group::decode(value)?);
                budget.spend(self.ids.len() as u64, 0).map(|()| true)
            })?;
        }
        Ok(groups)
    }

    fn delete(
        &self,
        stream: &mut Stream<'_, '_>,
        groups: &[Group],
        id: Id,
    ) -> Result<i64, Failure> {
        for &group in groups {
            if self.policy == Policy::DeleteReferences {
                acknowledge(stream, group, id)?;
            } else if group.delivered_id < id || stream.pending(group, id)?.is_some() {
                return Ok(REFERENCED);
            }
        }
        Ok(if remove(stream, id)? { DELETED } else { NOT_FOUND })
    }

    /// Writes the replies; `None` if the stream or the group is missing.
    fn reply(&self, replies: Option<Vec<i64>>, out: &mut Output) {
        out.array();
        for reply in replies.unwrap_or_else(|| vec![NOT_FOUND; self.ids.len()]) {
            out.integer(reply);
        }
        out.end();
    }
}

pub(super) fn xdel(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut removed = 0;
    if let Some(mut stream) = Stream::open(keyspace, args[1])? {
        let len = stream.len();
        for text in &args[2..] {
            removed += u64::from(remove(&mut stream, Id::parse(text)?)?);
        }
        finish(&mut stream, len)?;
    }
    out.count(removed);
    Ok(())
}

pub(super) fn xdelex(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let stream = Stream::open(keyspace, args[1])?;
    let deletion = Deletion::parse(&args[2..])?;
    let replies = stream.map(|stream| deletion.run(stream, None));
    deletion.reply(replies.transpose()?, out);
    Ok(())
}

pub(super) fn xackdel(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let found = Stream::with_group(keyspace, args[1], args[2])?;
    let deletion = Deletion::parse(&args[3..])?;
    let replies = found.map(|(stream, group)| deletion.run(stream, Some(group)));
    deletion.reply(replies.transpose()?, out);
    Ok(())
}

/// Returns true if the entry was pending.
pub(super) fn acknowledge(
    stream: &mut Stream<'_, '_>,
    group: Group,
    id: Id,
) -> Result<bool, Failure> {
    let old = stream.pending(group, id)?;
    if old.is_some() {
        stream.change_pending(group, id, old, None)?;
    }
    Ok(old.is_some())
}

/// Returns true if the entry existed. The command must end with [`finish`].
fn remove(stream: &mut Stream<'_, '_>, id: Id) -> Result<bool, Failure> {
    let existed = stream.keyspace.remove(stream.map(ENTRIES), &id.bytes())?;
    if existed {
        stream.header.deleted_id_max = stream.header.deleted_id_max.max(id);
    }
    Ok(existed)
}

/// Saves the header and emits the event, if entries were removed since the stream had `len`.
fn finish(stream: &mut Stream<'_, '_>, len: u64) -> Done {
    if stream.len() < len {
        stream.save_header()?;
        stream.notify("xdel");
    }
    Ok(())
}
