//! Watches across groups. Each group's changes arrive in log order, and each key's in the order in
//! which they happened.
//!
//! Every group is watched separately: locally if this node has a replica, otherwise at a peer. When
//! slots migrate to a group, its later changes are held back until the source group's changes up to
//! the migration are delivered. Both logs mark that position.

pub(crate) mod remote;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kv_core::{Change, Piece, Revision};
use listen::Boxed;
use shard_core::Configuration;
use stdx::{GroupId, LogIndex};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::error::{ExecuteError, ReadError};
use crate::ids::HOME_GROUP;
use crate::replica::handle::ReplicaHandle;
use crate::replica::watches::{Subject, Watch, WatchError};
use crate::shards::backoff::Backoff;
use crate::shards::client::GroupClient;
use crate::shards::controller::Controller;
use crate::shards::handle::NodeHandle;
use remote::Question;

/// Bytes that are read from a history at once.
const BATCH_BYTES: usize = 1 << 20;

/// The maximum number of migrations that are remembered.
const LEFT_MAX: usize = 1_000;

/// The most gaps that are skipped in a row.
const GAPS_MAX: usize = 16;

/// Why a stream of changes could not start or has ended.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FollowError {
    /// One group's watch failed.
    #[error(transparent)]
    Watch(#[from] WatchError),
    /// The requested revision does not exist yet.
    #[error("revision {} is in the future: the latest is {}", from.get(), latest.get())]
    Future {
        /// The requested revision.
        from: LogIndex,
        /// The latest one.
        latest: LogIndex,
    },
    /// The read barrier failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The shard configuration could not be read.
    #[error(transparent)]
    Execute(#[from] ExecuteError),
    /// A group whose changes are still needed no longer exists.
    #[error("there is no group {} any more: list the keys, and watch from there", .0.get())]
    Ended(GroupId),
    /// A group is unreachable.
    #[error("group {} can't be watched: {reason}", group.get())]
    Away {
        /// The group.
        group: GroupId,
        /// The last failure.
        reason: Box<str>,
    },
}

impl FollowError {
    /// Whether [`Following::next`] may be called again, and then resumes without a gap.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Execute(_) | Self::Away { .. })
    }
}

/// The start revision of each group.
pub type Places = BTreeMap<GroupId, LogIndex>;

/// A batch of one group's changes, or the error that ended its stream.
pub(crate) type Delivery = (GroupId, Result<Piece, FollowError>);

/// A stream of the changes of all groups.
#[derive(Debug)]
pub struct Following {
    node: NodeHandle,
    subject: Subject,
    groups: BTreeMap<GroupId, Followed>,
    deliveries: mpsc::Receiver<Delivery>,
    sender: mpsc::Sender<Delivery>,
    forwarders: JoinSet<()>,
    news: watch::Receiver<()>,
    /// Migrations whose departure from the source was delivered, or precedes the watch.
    left: BTreeSet<u64>,
    /// The groups that had ended before the watch's start. Any other may have ended with
    /// undelivered changes.
    past: BTreeSet<GroupId>,
    /// A group whose stream has ended at a gap in its history, and the revision after that gap.
    gap: Option<(GroupId, LogIndex)>,
    /// A group whose stream has ended, and must be resumed at another replica.
    interrupted: Option<GroupId>,
}

/// The state of one watched group.
#[derive(Debug)]
struct Followed {
    /// Requests the next batch.
    go_on: mpsc::Sender<()>,
    /// The first revision that has not been delivered.
    next: LogIndex,
    /// Revisions that were received but not yet delivered, and the revision through which they
    /// reach.
    held: VecDeque<Revision>,
    held_through: Option<LogIndex>,
    /// The migration that it waits for.
    waits_for: Option<u64>,
    /// A migration that another group is certain to report.
    is_to_come: Option<u64>,
}

impl Followed {
    /// The deliverable revisions: all before the arrival of slots whose departure is not yet
    /// delivered.
    fn pass_on(&mut self, left: &mut BTreeSet<u64>) -> Option<Piece> {
        let through = self.held_through?;
        self.waits_for = None;
        let mut revisions = Vec::new();
        while let Some(revision) = self.held.front() {
            self.waits_for = Change::all(&revision.changes).find_map(|change| match change {
                Change::Came { shift } if !left.contains(&shift) => Some(shift),
                _ => None,
            });
            if self.waits_for.is_some() {
                break;
            }
            for change in Change::all(&revision.changes) {
                match change {
                    Change::Left { shift } => {
                        left.insert(shift);
                    }
                    Change::Came { shift } => {
                        left.remove(&shift);
                    }
                    _ => {}
                }
            }
            // Slots of aborted migrations never arrive. An evicted id is looked up if it is needed
            // after all.
            while left.len() > LEFT_MAX {
                left.pop_first();
            }
            revisions.extend(self.held.pop_front());
        }
        let through = match (revisions.last(), self.waits_for) {
            (Some(last), Some(_)) => last.index,
            (None, Some(_)) => return None,
            (_, None) => {
                self.held_through = None;
                // If the task has ended, its next message reports that.
                let _is_asked = self.go_on.try_send(());
                through
            }
        };
        self.next = self.next.max(through.next());
        Some(Piece { revisions, through })
    }
}

impl Following {
    /// Watches all groups from these revisions (from its start for a group without one), or from
    /// now.
    pub(crate) async fn begin(
        node: NodeHandle,
        subject: Subject,
        places: Option<Places>,
    ) -> Result<Self, FollowError> {
        let news = node.shards.watch();
        let (sender, deliveries) = mpsc::channel(1);
        let mut following = Self {
            subject,
            groups: BTreeMap::new(),
            deliveries,
            sender,
            forwarders: JoinSet::new(),
            news,
            left: BTreeSet::new(),
            past: BTreeSet::new(),
            gap: None,
            interrupted: None,
            node,
        };
        if !following.node.was_sharded() {
            following.node.home.read_barrier().await?;
        }
        if !following.node.was_sharded() && places.is_none() {
            // There is no configuration yet. Groups created later are added when they appear.
            following.add(HOME_GROUP, None).await?;
            return Ok(following);
        }
        let known = Controller::new(&following.node).certain_shards().await?;
        let groups = alive(&known.configuration);
        if let Some(places) = &places {
            let all = &known.configuration.groups;
            if let Some(group) = places.keys().find(|group| !all.contains_key(group)) {
                return Err(FollowError::Ended(*group));
            }
        } else {
            following.past = ended(&known.configuration).collect();
        }
        for group in groups {
            let from = places.as_ref().map(|places| {
                let place = places.get(&group).copied();
                place.unwrap_or(LogIndex::new(1))
            });
            following.add(group, from).await?;
        }
        Ok(following)
    }

    /// The next revision of each group.
    pub fn places(&self) -> Places {
        let groups = self.groups.iter();
        groups.map(|(id, group)| (*id, group.next)).collect()
    }

    fn add(
        &mut self,
        group: GroupId,
        from: Option<LogIndex>,
    ) -> Boxed<'_, Result<(), FollowError>> {
        Box::pin(async move {
            let (go_on, asked) = mpsc::channel(1);
            let sender = self.sender.clone();
            let mut backoff = Backoff::new(self.node.config().leader_wait);
            let next = loop {
                if let Some(here) = self.node.of_group(group) {
                    let watch = begin_here(here, self.subject.clone(), from).await?;
                    let next = watch.place();
                    self.forwarders.spawn(forward(group, watch, sender, asked));
                    break next;
                }
                let question = Question::Follow { from, subject: self.subject.clone() };
                match remote::ask(&self.node, group, &question).await {
                    Ok((next, answers)) => {
                        self.forwarders.spawn(answers.forward(sender, asked));
                        break next;
                    }
                    // A new group may not have started yet, on this node or the remote one.
                    Err(FollowError::Away { .. }) if backoff.wait().await => {}
                    Err(error) => return Err(error),
                }
            };
            let followed = Followed {
                go_on,
                next,
                held: VecDeque::new(),
                held_through: None,
                waits_for: None,
                is_to_come: None,
            };
            self.groups.insert(group, followed);
            Ok(())
        })
    }

    /// The next changes of one group. An empty batch reports progress up to its revision.
    ///
    /// # Errors
    ///
    /// See [`FollowError`].
    pub async fn next(&mut self) -> Result<(GroupId, Piece), FollowError> {
        loop {
            if let Some(group) = self.interrupted {
                self.follow_elsewhere(group).await?;
                self.interrupted = None;
            }
            for (id, group) in &mut self.groups {
                if let Some(batch) = group.pass_on(&mut self.left) {
                    return Ok((*id, batch));
                }
            }
            if self.look_back().await? {
                continue;
            }
            tokio::select! {
                delivery = self.deliveries.recv() => {
                    let Some((id, batch)) = delivery else {
                        return Err(ReadError::ShuttingDown.into());
                    };
                    let batch = match batch {
                        // The group has moved to other nodes, or the remote node has changed.
                        Err(FollowError::Watch(WatchError::Left) | FollowError::Away { .. }) => {
                            self.interrupted = Some(id);
                            continue;
                        }
                        Err(FollowError::Watch(WatchError::Gone(gone))) => {
                            self.gap = Some((id, gone.first));
                            return Err(WatchError::Gone(gone).into());
                        }
                        batch => batch?,
                    };
                    if let Some(group) = self.groups.get_mut(&id) {
                        group.held = batch.revisions.into();
                        group.held_through = Some(batch.through);
                    }
                }
                changed = self.news.changed() => {
                    changed.map_err(|_| ReadError::ShuttingDown)?;
                    let added = self.add_new().await;
                    added.inspect_err(|_| self.news.mark_changed())?;
                }
            }
        }
    }

    /// Resumes after the gap in a group's history that [`Self::next`] reported. The other groups
    /// lose nothing. Returns false after any other error.
    pub(crate) async fn skip_gap(&mut self) -> bool {
        let Some((group, mut first)) = self.gap.take() else {
            return false;
        };
        // The gap may have taken a departure of slots that another group waits for.
        self.groups.values_mut().for_each(|followed| followed.is_to_come = None);
        // Each further flush moves the gap.
        for _ in 0..GAPS_MAX {
            match self.add(group, Some(first)).await {
                Err(FollowError::Watch(WatchError::Gone(gone))) => first = gone.first,
                added => return added.is_ok(),
            }
        }
        false
    }

    /// Resumes a group's stream where it ended.
    async fn follow_elsewhere(&mut self, group: GroupId) -> Result<(), FollowError> {
        let known = GroupClient::new(&self.node).known_shards()?;
        if !alive(&known.configuration).contains(&group) {
            return Err(FollowError::Ended(group));
        }
        let from = self.groups.get(&group).map(|followed| followed.next);
        self.add(group, from).await
    }

    /// Watches new groups from their start.
    async fn add_new(&mut self) -> Result<(), FollowError> {
        let Some(known) = self.node.shards.known() else {
            return Ok(());
        };
        self.add_missing(&known.configuration).await.map(drop)
    }

    /// Returns true if any group was not watched yet.
    async fn add_missing(&mut self, configuration: &Configuration) -> Result<bool, FollowError> {
        let before = self.groups.len();
        for group in alive(configuration) {
            if !self.groups.contains_key(&group) {
                self.add(group, Some(LogIndex::new(1))).await?;
            }
        }
        Ok(self.groups.len() > before)
    }

    /// Checks whether a migration that a group waits for left its source before the revision from
    /// which that source is watched. Returns true if the waits must be checked again.
    async fn look_back(&mut self) -> Result<bool, FollowError> {
        let waiting = self.groups.iter().filter_map(|(id, group)| {
            let shift = group.waits_for?;
            (group.is_to_come != Some(shift)).then_some((*id, shift))
        });
        let waiting: Vec<_> = waiting.collect();
        for (id, shift) in waiting {
            let mut is_to_come = false;
            for (other, group) in self.groups.iter().filter(|(other, _)| **other != id) {
                let from = group.next;
                is_to_come |= if let Some(here) = self.node.of_group(*other) {
                    leaves_here(&here, from, shift).await?
                } else {
                    let question = Question::Leaves { from, shift };
                    let (found, _) = remote::ask(&self.node, *other, &question).await?;
                    found > LogIndex::ZERO
                };
            }
            if !is_to_come {
                // While the consumer was slow, the source may have joined, and even ended.
                let known = Controller::new(&self.node).certain_shards().await?;
                if self.add_missing(&known.configuration).await? {
                    return Ok(true);
                }
                let ended = ended(&known.configuration).find(|it| !self.past.contains(it));
                if let Some(ended) = ended {
                    return Err(FollowError::Ended(ended));
                }
                self.left.insert(shift);
                return Ok(true);
            }
            if let Some(group) = self.groups.get_mut(&id) {
                group.is_to_come = Some(shift);
            }
        }
        Ok(false)
    }
}

/// The groups that have a log.
fn alive(configuration: &Configuration) -> BTreeSet<GroupId> {
    let groups = configuration.groups.iter();
    let alive = groups.filter(|(id, group)| **id == HOME_GROUP || !group.nodes.is_empty());
    alive.map(|(id, _)| *id).collect()
}

/// The groups that have none any more.
fn ended(configuration: &Configuration) -> impl Iterator<Item = GroupId> {
    let (alive, all) = (alive(configuration), configuration.groups.keys());
    all.copied().filter(move |group| !alive.contains(group))
}

/// Starts watching a local replica, from a revision or from now.
pub(crate) async fn begin_here(
    handle: ReplicaHandle,
    subject: Subject,
    from: Option<LogIndex>,
) -> Result<Watch, FollowError> {
    handle.read_barrier().await?;
    let next = handle.replica.engine.applied().next();
    let from = from.unwrap_or(next);
    if from > next {
        return Err(FollowError::Future { from, latest: LogIndex::new(next.get() - 1) });
    }
    let kept = handle.replica.engine.history().since(from, 0);
    kept.map_err(WatchError::from)?;
    Ok(Watch::new(handle, subject, from)?)
}

/// Forwards a watch's changes, one batch per request.
async fn forward(
    group: GroupId,
    mut watch: Watch,
    sender: mpsc::Sender<Delivery>,
    mut asked: mpsc::Receiver<()>,
) {
    loop {
        let batch = watch.next().await.map_err(FollowError::from);
        let is_over = batch.is_err();
        if sender.send((group, batch)).await.is_err() || is_over || asked.recv().await.is_none() {
            return;
        }
    }
}

/// Whether slots left this group in a migration, at or after a revision.
pub(crate) async fn leaves_here(
    handle: &ReplicaHandle,
    mut from: LogIndex,
    shift: u64,
) -> Result<bool, FollowError> {
    handle.read_barrier().await?;
    let left = Change::Left { shift };
    loop {
        let batch = handle.read_history(from, BATCH_BYTES, Subject::Keys).await;
        let batch = batch.map_err(WatchError::from)?;
        let mut revisions = batch.revisions.iter();
        if revisions.any(|revision| Change::all(&revision.changes).any(|change| change == left)) {
            return Ok(true);
        }
        if batch.revisions.is_empty() {
            return Ok(false);
        }
        from = batch.through.next();
    }
}
