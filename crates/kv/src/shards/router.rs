//! Any commands, wherever their keys are.
//!
//! Neighbours of a batch that concern one group each run at the same time, in the order in which they stand. A group
//! that doesn't have a slot any more, or not yet, says so, and the command goes where the slot went: the client notices
//! nothing but a moment.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use engine::{EngineError, ReadView, slot_of_cursor};
use kv_core::{Batch, Command, ListPage, Reply, ReplyError, hash_slot};
use shard_core::{Configuration, Group, is_moving, run_across};
use stdx::GroupId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::parts::Across;
use super::{Known, RECORD};
use crate::node::handle::execute_error;
use crate::node::{ExecuteError, HOME_GROUP, Handle, ReadError};

/// The first pause before a command is tried again whose keys are on their way; it doubles.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(16);

/// What became of a batch.
type Outcome = Result<Vec<Reply>, ExecuteError>;

/// Where a command runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Place {
    One(GroupId),
    /// It has keys in several groups.
    Several,
    /// It looks at all keys.
    Everywhere,
}

fn place(command: &Command<'_>, configuration: &Configuration) -> Place {
    if is_about_all(command) {
        return Place::Everywhere;
    }
    if let Command::Scan { cursor, .. } = command {
        let slot = slot_of_cursor(*cursor).unwrap_or(0);
        return Place::One(configuration.holder(slot));
    }
    let mut found = None;
    command.for_each_key(&mut |key| {
        let group = configuration.holder(hash_slot(key));
        found = match found {
            None => Some(Place::One(group)),
            Some(Place::One(other)) if other == group => found,
            _ => Some(Place::Several),
        };
    });
    match found {
        // The home group knows who holds which lock, and has to be asked.
        Some(Place::One(group)) if is_fenced(command) && group != HOME_GROUP => Place::Several,
        // So it is with the system's records.
        found => found.unwrap_or(Place::One(HOME_GROUP)),
    }
}

fn is_about_all(command: &Command<'_>) -> bool {
    match command {
        Command::Once(once) => matches!(once.command, Command::Clear),
        _ => matches!(command, Command::List(_) | Command::Count | Command::Clear),
    }
}

fn is_fenced(command: &Command<'_>) -> bool {
    match command {
        Command::Fenced(_) => true,
        Command::Once(once) => matches!(once.command, Command::Fenced(_)),
        _ => false,
    }
}

/// A pause that grows, up to an end.
pub(super) struct Patience {
    pause: Duration,
    until: Instant,
}

impl Patience {
    pub(super) fn new(span: Duration) -> Self {
        Self {
            pause: PAUSE_MIN,
            until: Instant::now() + span,
        }
    }

    /// Waits a little; false if the time is over.
    pub(super) async fn wait(&mut self) -> bool {
        if Instant::now() >= self.until {
            return false;
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        true
    }
}

impl Handle {
    pub(super) fn known_shards(&self) -> Result<Arc<Known>, ExecuteError> {
        let no_leader = ExecuteError::NoLeader { leader: None };
        self.shared.shards.known().ok_or(no_leader)
    }

    /// Waits until this node knows any configuration: one that has just come may not.
    pub(super) async fn hear_of_shards(&self) -> Result<(), ExecuteError> {
        if !self.shared.shards.has_configuration() {
            Box::pin(self.certain_shards()).await?;
        }
        Ok(())
    }

    /// Whether the home group is all there is for these commands, which are about to go there from a node that may be behind.
    /// Where keys are in another group it says so by itself, but not when it is asked about all keys.
    pub(crate) async fn is_all_at_home(&self, batch: &Batch) -> Result<bool, ReadError> {
        if batch.each().any(|(command, _)| is_about_all(&command)) {
            self.read_barrier().await?;
        }
        Ok(!self.is_sharded())
    }

    /// Runs a batch in a cluster of several groups.
    pub(crate) async fn execute_anywhere(&self, batch: Batch) -> Outcome {
        self.hear_of_shards().await?;
        let commands: Vec<_> = batch.each().collect();
        let mut replies = Vec::with_capacity(commands.len());
        while replies.len() < commands.len() {
            let known = self.known_shards()?;
            let rest = &commands[replies.len()..];
            let is_one = |command| matches!(place(command, &known.configuration), Place::One(_));
            let together = rest.iter().take_while(|(command, _)| is_one(command));
            match together.count() {
                0 => {
                    self.shared.shards.requests.seen(&rest[0].0);
                    let reply = self.execute_widely(&rest[0].0).await;
                    replies.push(reply.or_else(|error| partly(replies.is_empty(), error))?);
                }
                count => {
                    let is_all = count == commands.len();
                    let ran = self.execute_together(&rest[..count], is_all).await?;
                    replies.extend(ran);
                }
            }
        }
        Ok(replies)
    }

    /// Runs the commands of a batch again whose keys are in other groups, of which this node had not heard.
    pub(crate) async fn execute_moved(&self, batch: &Batch, mut replies: Vec<Reply>) -> Outcome {
        let mut again = Batch::new();
        let mut places = Vec::new();
        for (nth, (_, encoded)) in batch.each().enumerate() {
            if replies.get(nth).is_some_and(is_moving) {
                again.push_encoded(encoded);
                places.push(nth);
            }
        }
        let is_alone = places.len() == replies.len();
        // Behind it, this node knows what the group knew that answered.
        let outcome = match self.certain_shards().await {
            Ok(_) => self.execute_anywhere(again).await,
            Err(error) => Err(error),
        };
        let answers = match outcome {
            Ok(answers) => answers,
            Err(error) => vec![partly(is_alone, error)?; places.len()],
        };
        for (nth, reply) in places.into_iter().zip(answers) {
            replies[nth] = reply;
        }
        Ok(replies)
    }

    /// Runs commands that are in one group each. If they are all there is, `is_all`, an error may stand for them.
    async fn execute_together(&self, commands: &[(Command<'_>, &[u8])], is_all: bool) -> Outcome {
        let mut replies = vec![Reply::Error(ReplyError::NotReached); commands.len()];
        let mut left: Vec<usize> = (0..commands.len()).collect();
        let mut patience = Patience::new(self.shared.config.leader_wait);
        let mut attempt = 0;
        while !left.is_empty() {
            let known = self.known_shards()?;
            let configuration = known.at(attempt);
            let mut batches: BTreeMap<GroupId, (Batch, Vec<usize>)> = BTreeMap::new();
            for nth in left.drain(..) {
                let (command, encoded) = &commands[nth];
                if attempt == 0 {
                    self.shared.shards.requests.seen(command);
                }
                if let Place::One(group) = place(command, configuration) {
                    let (batch, members) = batches.entry(group).or_default();
                    batch.push_encoded(encoded);
                    members.push(nth);
                } else {
                    let reply = self.execute_widely(command).await;
                    replies[nth] = reply.or_else(|error| partly(false, error))?;
                }
            }
            let may_fail = is_all && attempt == 0 && batches.len() == 1;
            for (members, outcome) in self.ask_all(batches).await {
                let answers = match outcome {
                    Ok(answers) => answers,
                    Err(error) if may_fail => return Err(error),
                    Err(error) => vec![partly(false, error)?; members.len()],
                };
                for (nth, reply) in members.into_iter().zip(answers) {
                    if is_moving(&reply) {
                        left.push(nth);
                    }
                    replies[nth] = reply;
                }
            }
            attempt += 1;
            left.sort_unstable();
            if !left.is_empty() && !patience.wait().await {
                break;
            }
        }
        Ok(replies)
    }

    /// Asks several groups at once.
    pub(super) async fn ask_all(
        &self,
        mut batches: BTreeMap<GroupId, (Batch, Vec<usize>)>,
    ) -> Vec<(Vec<usize>, Outcome)> {
        if batches.len() <= 1 {
            let Some((group, (batch, members))) = batches.pop_first() else {
                return Vec::new();
            };
            return vec![(members, self.ask(group, batch).await)];
        }
        let mut asked = JoinSet::new();
        for (group, (batch, members)) in batches {
            let handle = self.clone();
            asked.spawn(async move { (members, handle.ask(group, batch).await) });
        }
        asked.join_all().await
    }

    /// Has a group run commands whose keys it has, whoever leads it. They aren't looked at again.
    pub(crate) async fn ask(&self, group: GroupId, mut batch: Batch) -> Outcome {
        match self.ask_near(group, &mut batch).await {
            Some(outcome) => outcome,
            None => self.ask_members(group, batch).await,
        }
    }

    /// Asks the replica that is here. `None` if there is none, or if the group went elsewhere before it did anything.
    async fn ask_near(&self, group: GroupId, batch: &mut Batch) -> Option<Outcome> {
        let handle = self.near(group)?;
        let outcome = if batch.is_read() {
            handle.answer(batch).await
        } else {
            handle.execute_in_place(batch).await
        };
        let is_refused = matches!(
            outcome,
            Err(ExecuteError::NoLeader { .. } | ExecuteError::ShuttingDown)
        );
        let has_left = is_refused && handle.shared.is_retired() && !batch.is_empty();
        (!has_left).then_some(outcome)
    }

    /// The replica that is here, if it is worth asking. While the group's nodes change, it may be one that goes, and
    /// hears of no leader any more.
    fn near(&self, group: GroupId) -> Option<Self> {
        let handle = self.of_group(group)?;
        let known = self.shared.shards.known();
        let groups = known.as_ref().map(|it| &it.configuration.groups);
        let is_changing = groups
            .and_then(|groups| groups.get(&group))
            .is_some_and(|it| !it.before.is_empty());
        let hears = || handle.shared.published.leadership().leader.is_some();
        (!is_changing || hears()).then_some(handle)
    }

    /// Answers commands that only look from this group's replica.
    pub(crate) async fn answer(&self, batch: &Batch) -> Outcome {
        let failed = |error: EngineError| {
            tracing::error!("could not read: {error}");
            ExecuteError::NoLeader { leader: None }
        };
        if let Some(guard) = self.try_read() {
            let replies = answers(&guard.view(), batch).map_err(failed)?;
            if guard.confirm() {
                return Ok(replies);
            }
        }
        self.read_barrier().await.map_err(execute_error)?;
        answers(&self.view(), batch).map_err(failed)
    }

    /// Asks the members of a group that isn't here.
    async fn ask_members(&self, group: GroupId, mut batch: Batch) -> Outcome {
        let mut patience = Patience::new(self.shared.config.leader_wait);
        let (mut next, mut hint) = (0, self.leader_of(group));
        loop {
            // It may have just begun here.
            if let Some(outcome) = self.ask_near(group, &mut batch).await {
                return outcome;
            }
            let known = self.known_shards()?;
            let group_of = known.configuration.groups.get(&group);
            let own = self.shared.identity.node;
            let nodes = group_of.into_iter().flat_map(Group::hosts);
            let nodes: Vec<_> = nodes.filter(|node| *node != own).collect();
            let Some(node) = hint
                .take()
                .or_else(|| nodes.get(next % nodes.len().max(1)).copied())
            else {
                return Err(ExecuteError::NoLeader { leader: None });
            };
            next += 1;
            let given_up = sleep_until(Instant::now() + self.shared.config.execute_timeout);
            let asked = self.transport.forward(node, group, &batch, given_up);
            match asked.await {
                Err(ExecuteError::NoLeader { leader }) => hint = leader.filter(|it| *it != node),
                Err(ExecuteError::ShuttingDown) => {}
                // The connection broke. Nothing can have happened.
                Err(ExecuteError::Unknown) if batch.is_read() => {}
                outcome => return outcome,
            }
            if !patience.wait().await {
                return Err(ExecuteError::NoLeader { leader: None });
            }
        }
    }

    /// Runs a command that concerns several groups.
    pub(super) async fn execute_widely(
        &self,
        command: &Command<'_>,
    ) -> Result<Reply, ExecuteError> {
        let mut patience = Patience::new(self.shared.config.leader_wait);
        let mut attempt = 0;
        loop {
            let known = self.known_shards()?;
            let reply = match (place(command, known.at(attempt)), command) {
                (Place::Everywhere, Command::Once(once)) => {
                    self.execute_everywhere(&once.command).await?
                }
                (Place::Everywhere, _) => self.execute_everywhere(command).await?,
                (Place::Several, _) => run_across(&Across(self), command, attempt).await?,
                // What was in several groups has come together meanwhile.
                (Place::One(group), _) => {
                    let mut batch = Batch::new();
                    batch.push(command);
                    let mut replies = self.ask(group, batch).await?;
                    replies.pop().ok_or(ExecuteError::Unknown)?
                }
            };
            if !is_moving(&reply) || !patience.wait().await {
                return Ok(reply);
            }
            attempt += 1;
        }
    }

    /// Runs a command about all keys. One that looks counts only if no slot changed its group meanwhile.
    async fn execute_everywhere(&self, command: &Command<'_>) -> Result<Reply, ExecuteError> {
        let before = self.certain_shards().await?;
        let configuration = &before.configuration;
        let mut batches = BTreeMap::new();
        for group in configuration.held_by_each().into_keys() {
            let mut batch = Batch::new();
            batch.push(command);
            batches.insert(group, (batch, Vec::new()));
        }
        let mut replies = Vec::with_capacity(batches.len());
        for (_, outcome) in self.ask_all(batches).await {
            let reply = outcome?.pop().ok_or(ExecuteError::Unknown)?;
            if let Reply::Error(_) = reply {
                return Ok(reply);
            }
            replies.push(reply);
        }
        let after = self.certain_shards().await?;
        if command.is_read() && after.version != before.version {
            return Ok(Reply::Error(ReplyError::Elsewhere));
        }
        Ok(together(command, replies))
    }

    /// The configuration that counts now.
    pub(crate) async fn certain_shards(&self) -> Result<Arc<Known>, ExecuteError> {
        let no_leader = ExecuteError::NoLeader { leader: None };
        // On the heap: it may ask group 0 to do something, and whoever asks may come here.
        let system = Box::pin(self.certain_records()).await;
        let system = system.map_err(|_| no_leader)?;
        let version = system.get(RECORD).map(|record| record.version);
        let known = self.shared.shards.known();
        match known.filter(|known| Some(known.version) == version) {
            Some(known) => Ok(known),
            None => super::read(&system).map(Arc::new).ok_or(no_leader),
        }
    }
}

/// What stands for the reply of a command that failed beside others that may have run.
fn partly(is_alone: bool, error: ExecuteError) -> Result<Reply, ExecuteError> {
    match error {
        error if is_alone => Err(error),
        ExecuteError::Unknown => Ok(Reply::Error(ReplyError::Undecided)),
        _ => Ok(Reply::Error(ReplyError::NotReached)),
    }
}

fn answers(view: &ReadView<'_>, batch: &Batch) -> Result<Vec<Reply>, EngineError> {
    let mut replies = Vec::with_capacity(batch.len());
    for (command, _) in batch.each() {
        // `Tick` is the only one that has no answer in a view.
        replies.push(view.answer(&command)?.unwrap_or(Reply::Ok));
    }
    Ok(replies)
}

/// One reply from those of all groups.
fn together(command: &Command<'_>, replies: Vec<Reply>) -> Reply {
    let Command::List(query) = command else {
        let counts = replies.iter().filter_map(|reply| match reply {
            Reply::Integer(count) => Some(count),
            _ => None,
        });
        return match command {
            Command::Count => Reply::Integer(counts.sum()),
            _ => Reply::Ok,
        };
    };
    let mut page = ListPage::default();
    // Behind the last key of a group that has more, others may have some that it doesn't tell yet.
    let mut end = None;
    for reply in replies {
        let Reply::Listing(part) = reply else {
            continue;
        };
        if part.more {
            let last = part.items.last().map(|item| item.key.clone());
            end = end.into_iter().chain(last).min();
            page.more = true;
        }
        page.time = part.time;
        page.items.extend(part.items);
    }
    page.items.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    if let Some(end) = end {
        page.items.retain(|item| item.key <= end);
    }
    if page.items.len() > query.limit {
        page.items.truncate(query.limit);
        page.more = true;
    }
    Reply::Listing(Box::new(page))
}
