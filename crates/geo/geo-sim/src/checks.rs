//! The invariants that must hold after the faults have ended.

use geo::actors::{Answer, Operation, QueryMessage};
use geo_core::{Session, Space, Status, Table};
use sim::{Violation, World};

use crate::clients::{ACCOUNT, COUNTER, Clients, Sums, id_of};
use crate::node::{Node, contents, members};
use crate::run::Task;

/// The table of every actor, and the status of every region.
fn inspect(world: &mut World<Node, Task>) -> Result<(Vec<Table>, Vec<Status>), String> {
    let (mut tables, mut statuses) = (Vec::new(), Vec::new());
    for node in members(world) {
        let seen = world.act(node, |process, context| {
            (process.tables(context), process.health(context).status)
        });
        let (region, status) = seen.ok_or_else(|| format!("{node} doesn't run"))?;
        tables.extend(region);
        statuses.push(status);
    }
    Ok((tables, statuses))
}

/// The reason why the regions have not converged yet, if any.
pub(crate) fn disagreement(world: &mut World<Node, Task>) -> Option<String> {
    let (tables, statuses) = match inspect(world) {
        Ok(seen) => seen,
        Err(why) => return Some(why),
    };
    // Every region has a membership entry in the store.
    if let Some(at) = tables.iter().position(|it| it.live(Space::Region) == 0) {
        return Some(format!("actor {at} has yet to hear from its region"));
    }
    if let Some(status) = statuses.iter().find(|status| !status.is_confirmed) {
        return Some(format!("{} cannot spend: {status:?}", status.region));
    }
    let first = contents(&tables[0]);
    if let Some(at) = tables.iter().position(|table| contents(table) != first) {
        let other = contents(&tables[at]);
        let differs =
            first.iter().chain(&other).find(|item| !first.contains(item) || !other.contains(item));
        return Some(format!("actor {at} has something else than the first: {differs:?}"));
    }
    // The tombstone of a forgotten region is permanent.
    let regions = tables[0].range(Space::Region, b"", None);
    let forgotten = regions.filter(|(_, entry)| entry.value.is_none()).count() as u64;
    let waits = statuses.iter().find(|status| status.deleted > forgotten);
    if let Some(status) = waits {
        return Some(format!("{} still keeps {} deletions", status.region, status.deleted));
    }
    let lacks =
        |status: &&Status| status.peers.iter().any(|peer| !peer.is_heard || peer.lacks.0 > 0);
    let lacks = statuses.iter().find(lacks);
    lacks.map(|status| format!("{} has unacknowledged changes: {status:?}", status.region))
}

/// Checks the converged state against the guarantees given to clients.
pub(crate) fn judge(world: &mut World<Node, Task>, clients: &Clients) -> Result<(), Violation> {
    let wrong = |property, detail| Err(Violation::new(property, detail));
    let (tables, _) = match inspect(world) {
        Ok(seen) => seen,
        Err(why) => return wrong("regions go on", why),
    };
    for (&key, replaced) in &clients.replaced {
        if clients.is_unreliable(key) {
            continue;
        }
        let entry = tables[0].get(Space::Value, format!("k{key}").as_bytes());
        let value = entry.and_then(|entry| entry.value.as_deref());
        match value.map(id_of) {
            Some(id) if replaced.contains(&id) => {
                let detail = format!("{key} holds {id}, which a client had seen and replaced");
                return wrong("the last writer wins", detail);
            }
            None if !clients.may_be_empty(key) => {
                let detail = format!("{key} is empty, but its last write was not a deletion");
                return wrong("the last writer wins", detail);
            }
            _ => {}
        }
    }
    judge_sums(world, clients)
}

fn judge_sums(world: &mut World<Node, Task>, clients: &Clients) -> Result<(), Violation> {
    let wrong = |property, detail| Err(Violation::new(property, detail));
    let operations = vec![Operation::Count(COUNTER.into()), Operation::Balance(ACCOUNT.into())];
    let first = members(world)[0];
    let answer = world.act(first, |node, context| {
        node.ask(context, 0, Session::default(), operations, QueryMessage::Run)
    });
    let answers = answer.and_then(|mut answer| answer.try_recv().ok()).and_then(Result::ok);
    let Some((answers, _)) = answers else {
        return wrong("regions go on", "the first one doesn't answer".to_owned());
    };
    let [Answer::Number(count), Answer::Balance(balance)] = &answers[..] else {
        return wrong("regions go on", format!("the first one says {answers:?}"));
    };
    let Sums { added, maybe_added, deposited, maybe_deposited, spent, maybe_spent } = clients.sums;
    if !(added..=added + maybe_added).contains(count) {
        let detail = format!("{count}, not {added} with perhaps {maybe_added}");
        return wrong("counters add up", detail);
    }
    if spent > deposited + maybe_deposited {
        return wrong("no coin is spent twice", format!("{spent} of {deposited} are spent"));
    }
    let most = deposited + maybe_deposited - spent;
    let least = deposited.saturating_sub(spent + maybe_spent);
    if !(least..=most).contains(&balance.total) {
        let detail = format!("{} coins are left, not {least} to {most}", balance.total);
        return wrong("no coin is spent twice", detail);
    }
    Ok(())
}
