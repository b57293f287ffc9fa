//! `Kv.Watch`: an ordered stream of changes.

use bytes::Bytes;
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::{Change, Piece, Revision};
use kv_node::api::push::Awaited;
use kv_node::api::shards::{FollowError, Following, Places};
use kv_node::api::{HOME_GROUP, Handle, Scope, Watch, WatchError, is_watched};
use kv_proto::kv::v1 as pb;
use kv_proto::reason::failed;
use pb::change::Type;
use stdx::{GroupId, LogIndex};
use tokio::sync::{mpsc, watch};
use tonic::{Code, Status};

use super::kv_service::KvService;
use super::leaderless::until_leaderless;
use super::{guard, status};

/// The most responses queued for the client.
pub(super) const ANSWERS_MAX: usize = 4;

/// A response is full at this many changes or bytes.
const CHANGES_MAX: usize = 10_000;
const ANSWER_BYTES_AIM: usize = 1 << 20;

type Answers = mpsc::Sender<Result<pb::WatchResponse, Status>>;

/// A call of `Watch` that was accepted.
#[derive(Debug)]
pub(super) struct AcceptedWatch {
    changes: Changes,
    prefix: Bytes,
}

/// The source of the changes.
#[derive(Debug)]
enum Changes {
    /// The only group of an unsharded cluster.
    One {
        watch: Watch,
        /// Whether the client supports watches of several groups.
        several_groups: bool,
    },
    All(Box<Following>),
}

/// Validates a request and starts the watch. Writes acknowledged earlier count as history, not as
/// new changes.
pub(super) async fn begin(
    service: &KvService,
    request: pb::WatchRequest,
) -> Result<AcceptedWatch, Status> {
    let prefix = request.prefix.clone();
    if prefix.len() > KEY_BYTES_MAX {
        return Err(Status::invalid_argument(format!(
            "a prefix of {} bytes: keys have at most {KEY_BYTES_MAX}",
            prefix.len()
        )));
    }
    let handle = &service.handle;
    guard::allow_read(handle, Scope::Prefix(&prefix))?;
    // This node may not have learned yet that the cluster is sharded.
    handle.database().read_barrier().await.map_err(|error| status::of_read(error, handle))?;
    check_origin(&request.origin, handle)?;
    let several_groups = request.several_groups;
    let changes = if several_groups && handle.database().was_sharded() {
        let followed = handle.database().watch_all(prefix.clone(), places(&request)).await;
        followed.map(Box::new).map(Changes::All)
    } else {
        status::check_one_group(handle, "this watch")?;
        let from = Some(LogIndex::new(request.from_revision)).filter(|from| *from > LogIndex::ZERO);
        let watch = handle.database().watch(prefix.clone(), from).await;
        watch.map(|watch| Changes::One { watch, several_groups })
    };
    let changes = changes.map_err(|error| refused(&error, handle))?;
    Ok(AcceptedWatch { changes, prefix })
}

/// Identifies this cluster's history by the random ids of its members' data directories. The cluster
/// id would not do: it comes from a name, which a restored cluster often shares.
fn origin(handle: &Handle) -> Bytes {
    let stores = handle.monitor().data_directory_ids();
    stores.into_iter().flat_map(u64::to_le_bytes).collect()
}

/// One common directory is enough, because members join and leave.
fn check_origin(theirs: &[u8], handle: &Handle) -> Result<(), Status> {
    let own = handle.monitor().data_directory_ids();
    let (stores, _) = theirs.as_chunks();
    if theirs.is_empty() || stores.iter().any(|it| own.contains(&u64::from_le_bytes(*it))) {
        return Ok(());
    }
    let text = "the watch began in another cluster, which this one has replaced: list the keys, and \
                watch from there";
    Err(failed(Code::OutOfRange, text, "HISTORY_GONE"))
}

/// The positions from which the client resumes, if it gives any.
fn places(request: &pb::WatchRequest) -> Option<Places> {
    let others = request.places.iter().map(|it| (it.group, it.revision));
    let all = others.chain([(HOME_GROUP.get(), request.from_revision)]);
    let named = all.filter(|(_, revision)| *revision > 0);
    let named = named.map(|(group, revision)| (GroupId::new(group), LogIndex::new(revision)));
    let places: Places = named.collect();
    (!places.is_empty()).then_some(places)
}

fn refused(error: &FollowError, handle: &Handle) -> Status {
    let text = error.to_string();
    match error {
        FollowError::Watch(WatchError::Gone(_)) | FollowError::Ended(_) => {
            failed(Code::OutOfRange, text, "HISTORY_GONE")
        }
        FollowError::Watch(WatchError::TooMany) => {
            failed(Code::ResourceExhausted, text, "OVERLOADED")
        }
        FollowError::Future { .. } => Status::invalid_argument(text),
        FollowError::Read(error) => status::of_read(*error, handle),
        FollowError::Execute(error) => status::of_execute(*error, handle),
        FollowError::Away { .. } | FollowError::Watch(WatchError::Left) => {
            failed(Code::Unavailable, text, "GROUP_AWAY")
        }
    }
}

impl Changes {
    /// The next changes, and their group.
    async fn next(&mut self) -> Result<(u64, Piece), FollowError> {
        match self {
            Self::One { watch, .. } => Ok((0, watch.next().await?)),
            Self::All(following) => {
                let (group, piece) = following.next().await?;
                Ok((group.get(), piece))
            }
        }
    }

    /// The error that ends a single-group watch at a slot migration: another group has the later
    /// changes.
    fn end_at(&self, change: &Change<'_>) -> Option<Status> {
        match (self, change) {
            (Self::One { several_groups, .. }, Change::Left { .. } | Change::Came { .. }) => {
                Some(if *several_groups {
                    sharded()
                } else {
                    let text = "some of the keys were in other groups at that revision: list the \
                                keys, and watch from there";
                    failed(Code::OutOfRange, text, "HISTORY_GONE")
                })
            }
            _ => None,
        }
    }

    /// The first response, which reports the position at which the watch starts.
    fn begun(&self) -> pb::WatchResponse {
        let before = |place: LogIndex| place.get().saturating_sub(1);
        match self {
            Self::One { watch, .. } => pb::WatchResponse {
                revision: before(watch.place()),
                ..pb::WatchResponse::default()
            },
            Self::All(following) => {
                let places = following.places();
                let home = places.get(&HOME_GROUP).copied();
                let places = places
                    .iter()
                    .map(|(group, next)| pb::Place { group: group.get(), revision: next.get() });
                pb::WatchResponse {
                    revision: home.map_or(0, before),
                    group: HOME_GROUP.get(),
                    places: places.collect(),
                    ..pb::WatchResponse::default()
                }
            }
        }
    }
}

fn sharded() -> Status {
    let text = "the cluster is now sharded: restart the watch";
    failed(Code::Unavailable, text, "SHARDED")
}

impl AcceptedWatch {
    /// Runs until the client disconnects, the history is compacted, the node has no leader, or
    /// the frontend shuts down.
    pub(super) async fn serve(
        self,
        handle: Handle,
        mut closing: watch::Receiver<bool>,
        answers: Answers,
    ) {
        let prefix = self.prefix.clone();
        let is_one = matches!(self.changes, Changes::One { .. });
        let end = tokio::select! {
            forbidden = guard::until_forbidden(&handle, &prefix) => Some(forbidden),
            () = handle.database().until_sharded(), if is_one => Some(sharded()),
            status = until_leaderless(&handle, Awaited::Changes) => Some(status),
            end = self.tell(&handle, &answers) => end,
            _ = closing.wait_for(|closing| *closing) => Some(failed(
                Code::Unavailable,
                "the node is shutting down: resume on another node",
                "SHUTTING_DOWN",
            )),
            () = answers.closed() => None,
        };
        if let Some(status) = end {
            // The client may be gone, which is fine.
            drop(answers.send(Err(status)).await);
        }
    }

    /// Streams the changes. Returns `None` if the client has disconnected.
    async fn tell(mut self, handle: &Handle, answers: &Answers) -> Option<Status> {
        let mut sent = origin(handle);
        let begun = pb::WatchResponse { origin: sent.clone(), ..self.changes.begun() };
        answers.send(Ok(begun)).await.ok()?;
        loop {
            let (group, piece) = match self.changes.next().await {
                Ok(received) => received,
                Err(error) => return Some(refused(&error, handle)),
            };
            let shown = match guard::shown(handle, &self.prefix, false) {
                Ok(shown) => shown,
                Err(status) => return Some(status),
            };
            let mut answer = Answer::new(group);
            for revision in &piece.revisions {
                let before = revision.index.get().saturating_sub(1);
                for change in Change::all(&revision.changes) {
                    if !is_watched(&change, &self.prefix)
                        || change.key().is_some_and(|key| !shown.has(key))
                    {
                        continue;
                    }
                    if let Some(end) = self.changes.end_at(&change) {
                        return Some(end);
                    }
                    if answer.is_full() {
                        answers.send(Ok(answer.take(before))).await.ok()?;
                    }
                    answer.push(revision, &change);
                }
            }
            let (mut last, current) = (answer.take(piece.through.get()), origin(handle));
            if current != sent {
                sent = current;
                last.origin = sent.clone();
            }
            answers.send(Ok(last)).await.ok()?;
        }
    }
}

/// Changes for one message.
#[derive(Debug)]
struct Answer {
    group: u64,
    changes: Vec<pb::Change>,
    bytes: usize,
}

impl Answer {
    const fn new(group: u64) -> Self {
        Self { group, changes: Vec::new(), bytes: 0 }
    }

    fn is_full(&self) -> bool {
        self.changes.len() >= CHANGES_MAX || self.bytes >= ANSWER_BYTES_AIM
    }

    /// Adds a change, which shares its memory with the history.
    fn push(&mut self, revision: &Revision, change: &Change<'_>) {
        let shared = |part: &[u8]| revision.changes.slice_ref(part);
        let (kind, key, value, version) = match *change {
            Change::Put { key, value, version, .. } => {
                (Type::Put, shared(key), shared(value), version)
            }
            Change::Deleted { key, version } => (Type::Delete, shared(key), Bytes::new(), version),
            Change::Expired { key, version } => (Type::Expire, shared(key), Bytes::new(), version),
            Change::Cleared => (Type::Clear, Bytes::new(), Bytes::new(), 0),
            // A slot migration changes no key.
            Change::Left { .. } | Change::Came { .. } => return,
        };
        self.bytes += key.len() + value.len();
        self.changes.push(pb::Change {
            revision: revision.index.get(),
            r#type: kind.into(),
            key,
            value,
            version,
            value_type: match *change {
                Change::Put { kind, .. } => crate::operations::value_type(kind),
                _ => 0,
            },
        });
    }

    fn take(&mut self, revision: u64) -> pb::WatchResponse {
        let group = self.group;
        pb::WatchResponse {
            revision,
            changes: core::mem::replace(self, Self::new(group)).changes,
            group,
            ..pb::WatchResponse::default()
        }
    }
}
