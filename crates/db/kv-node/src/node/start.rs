//! Starting a node: directory, identity, port, recovery, threads.

use core::time::Duration;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};

use listen::{Boxed, Listener};
use parking_lot::Mutex;
use stdx::{LogIndex, NodeId};
use tokio::runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;

use crate::api::Handle;
use crate::api::grpc_queue::GRPC_BACKLOG;
use crate::bootstrap::cluster_id::ClusterId;
use crate::clock;
use crate::config::{Cluster, Config, Valid};
use crate::disk::{self, DataDir, origin};
use crate::error::{StartError, describe};
use crate::features::Features;
use crate::ids::HOME_GROUP;
use crate::levels::negotiation::Levels;
use crate::levels::{FULL_STOP, Feature};
use crate::membership::join::{JOIN_PAUSE, ask_in_turn};
use crate::node::enrol::FOUNDING_DELAY;
use crate::node::peer_endpoint::PeerEndpoint;
use crate::node::repair::{self, identity_of};
use crate::node::runner::{Queues, Runner, Running};
use crate::node::states::States;
use crate::node::tasks::spawn_tasks;
use crate::node::{Node, abandon, links_thread};
use crate::replica::checkpointer::{CheckpointThread, Checkpointer};
use crate::replica::failure::spawn;
use crate::replica::fetcher;
use crate::replica::group::Group;
use crate::replica::handle::ReplicaHandle;
use crate::replica::hosting::assemble;
use crate::replica::log_writer::{LogQueue, LogWriter, Room};
use crate::replica::recovery::{Recovery, recover};
use crate::replica::retired;
use crate::replica::shared::Shared;
use crate::replica::snapshot::{self, SnapshotThread};
use crate::replica::worker::{self, Worker};
use crate::trace::Trace;
use crate::transport::enrolment::Enrolment;
use crate::transport::{self, Book, Identity, Inbound, Stores, Transport, Welcome};

/// Rounds over all given members before joining is given up.
const JOIN_ROUNDS: usize = 20;

pub(crate) fn start(config: Valid<Config>) -> Boxed<'static, Result<Node, StartError>> {
    Box::pin(async move {
        let data = DataDir::open(&config.data_dir)?;
        abandon::finish(&data)?;
        retired::check(data.path())?;
        let known = check_identity(&config, &data)?;
        let founds_alone = known.is_none() && matches!(config.cluster, Cluster::Single);
        let listener = open_listener(&config)?;
        let listen_address = listener.as_ref().map(Listener::local_addr);
        let own_address = listen_address.map(|bound| config.advertised(bound));
        let mut book = Book::load(&data.join("PEERS"))?;
        if let Cluster::Static { peers, .. } = &config.cluster {
            for (peer, address) in peers {
                book.suggest(*peer, address);
            }
            // The address book may hold other addresses for them, such as IPs that no certificate
            // names.
            if let Some(tls) = &config.tls {
                tls.authorize_members(peers.values());
            }
        }
        let stores = Stores::load(&data.join("STORES"))?;
        let found = match known {
            Some(identity) => keep_promises(&config, &data, identity).await?,
            None => new_identity(&config, &data, own_address.as_deref(), &mut book).await?,
        };
        remember_listed_address(&config, &data)?;
        if let Some(address) = &own_address {
            book.set(config.node_id, address, clock::wall_ms());
        }
        let features = Features::load(&config, data.identity_file().clone(), &found)?;
        let data = Arc::new(data);
        let mut found = found;
        let own = own_address.as_deref();
        let recovery = recover_or_repair(&config, &data, &mut found, own, &book).await?;
        if matches!(config.cluster, Cluster::Embedded) {
            check_alone(&config, &recovery)?;
        }
        let data_dir = config.data_dir.clone();
        let assembly = Assembly {
            config,
            identity: identity_of(&found),
            data: Arc::into_inner(data).expect("the blocking task has ended"),
            book,
            stores,
            features,
            recovery,
            listener,
        };
        let is_reachable = listen_address.is_some_and(|it| !it.ip().is_loopback());
        let delay = if is_reachable { FOUNDING_DELAY } else { Duration::ZERO };
        let (handle, runner, grpc) = assembly.run(found, founds_alone, delay)?;
        let node = Node { handle, listen_address, grpc: Some(grpc), runner };
        if founds_alone && is_reachable {
            // No frontend serves before this returns.
            sleep(delay).await;
            retired::check(&data_dir)?;
        }
        Ok(node)
    })
}

/// Opens the log and the engines. If they are damaged, the node gets a new identity and resyncs.
async fn recover_or_repair(
    config: &Valid<Config>,
    data: &Arc<DataDir>,
    found: &mut disk::Identity,
    own_address: Option<&str>,
    book: &Book,
) -> Result<Recovery, StartError> {
    let has_peers = !book.addresses_without(config.node_id).is_empty();
    let damage = match repair::has_diverged(data.path(), has_peers)? {
        true => StartError::Diverged,
        false => match recover_here(config, data, found).await {
            Err(damage) if repair::is_damage(&damage) => damage,
            recovered => return recovered,
        },
    };
    let is_readable = matches!(damage, StartError::Diverged);
    match repair::ask_others(config, data, found, own_address, book, damage).await {
        Ok(identity) => *found = identity,
        // Its peers may need its vote first. It serves all slots but those that differ.
        Err(error) if is_readable => {
            tracing::warn!("{}", describe(&error));
            return recover_here(config, data, found).await;
        }
        Err(error) => return Err(error),
    }
    let (task_config, task_data, identity) = (config.clone(), Arc::clone(data), identity_of(found));
    blocking(move || repair::put_aside(&task_config, &task_data, identity, HOME_GROUP)).await?;
    recover_here(config, data, found).await
}

/// Whether the directory is a copy. An original gets a new proof of that.
fn check_origin(data: &DataDir) -> Result<bool, StartError> {
    let path = data.join(origin::FILE);
    let failed = |source| StartError::Io { action: "read", path: path.clone(), source };
    let is_copy = origin::is_copy(data.path()).map_err(failed)?;
    // A node must start on a full disk too.
    if !is_copy && let Err(error) = origin::renew(data.path()) {
        tracing::warn!("could not write {}: {error}", path.display());
    }
    Ok(is_copy)
}

/// Stores this node's first entry in `peers`, so that a later start notices an edit and announces
/// it. The first one is not announced: the peers may list another route to this node.
fn remember_listed_address(config: &Config, data: &DataDir) -> Result<(), StartError> {
    let (own, file) = (config.node_id, data.join("PEERS"));
    let mut stored = Book::load(&file)?;
    if let (Some(listed), None) = (config.cluster.peers().get(&own), stored.address(own)) {
        stored.suggest(own, listed);
        // A node must start on a full disk too.
        if let Err(error) = stored.save(&file) {
            tracing::warn!("could not write {}: {error}", file.display());
        }
    }
    Ok(())
}

/// Opens the log and the engine on a blocking thread.
async fn recover_here(
    config: &Valid<Config>,
    data: &Arc<DataDir>,
    found: &disk::Identity,
) -> Result<Recovery, StartError> {
    let (config, data, found) = (config.clone(), Arc::clone(data), found.clone());
    blocking(move || {
        let identity = identity_of(&found);
        recover(&config, &data, identity, &found.voters)
    })
    .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    let done = spawn_blocking(work).await;
    done.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(error) => Err(StartError::Join { reason: error.to_string().into() }),
    })
}

/// The port for gRPC clients and other nodes; an embedded node has none.
fn open_listener(config: &Config) -> Result<Option<Listener>, StartError> {
    if matches!(config.cluster, Cluster::Embedded) {
        return Ok(None);
    }
    listen::bind(&config.listen, config.reach)
        .and_then(listen::Socket::listener)
        .map(|it| Some(it.for_peers()))
        .map_err(StartError::Listen)
}

/// The directory's identity, or an error if it belongs to another node.
fn check_identity(config: &Config, data: &DataDir) -> Result<Option<disk::Identity>, StartError> {
    let Some(found) = data.identity()? else {
        return Ok(None);
    };
    let cluster = match &config.cluster {
        Cluster::Static { name, .. } => cluster_of(name),
        Cluster::Single | Cluster::Embedded | Cluster::Join { .. } => found.cluster,
    };
    if found.cluster == cluster && found.node == config.node_id {
        return Ok(Some(found));
    }
    let owner = |node: NodeId, cluster: u64| {
        format!("node {} of cluster {cluster:016x}", node.get()).into_boxed_str()
    };
    Err(StartError::OtherIdentity {
        dir: data.path().to_path_buf(),
        found: owner(found.node, found.cluster),
        expected: owner(config.node_id, cluster),
    })
}

/// Waits until any lease promise made before the restart has expired.
///
/// After a restart the core withholds its vote for the current promise duration. If that was longer
/// before, an old leader may still serve reads, so the node first waits out the old duration.
async fn keep_promises(
    config: &Config,
    data: &DataDir,
    found: disk::Identity,
) -> Result<disk::Identity, StartError> {
    let promise = config.raft.election_timeout_min;
    if found.promise > promise {
        tracing::info!(
            "the election timeout was longer before: waiting {:?} until an old leader's lease is over",
            found.promise
        );
        // A clock may be a little fast.
        sleep(found.promise + found.promise / 100).await;
    }
    let identity = disk::Identity {
        // Zero if an earlier version created the directory.
        store: if found.store == 0 { stdx::random_id() } else { found.store },
        promise,
        ..found.clone()
    };
    if identity != found {
        data.set_identity(&identity)?;
    }
    Ok(identity)
}

/// Checks that an embedded node, which cannot reach peers, has none.
fn check_alone(config: &Config, recovery: &Recovery) -> Result<(), StartError> {
    let restored = &recovery.home.restored;
    let last = restored.memberships.last();
    let membership = last.map_or(&restored.base.membership, |(_, membership)| membership);
    if membership.members().into_iter().eq([config.node_id]) {
        return Ok(());
    }
    Err(StartError::NotAlone { dir: config.data_dir.clone() })
}

/// The cluster number of a name: FNV-1a, which will never change.
fn cluster_of(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The identity of a node that starts for the first time.
async fn new_identity(
    config: &Config,
    data: &DataDir,
    own_address: Option<&str>,
    book: &mut Book,
) -> Result<disk::Identity, StartError> {
    let newest = config.feature_level_max;
    let mut id = None;
    let (cluster, voters, levels) = match &config.cluster {
        Cluster::Single | Cluster::Embedded => {
            (stdx::random_id(), vec![config.node_id], Levels::at(newest))
        }
        Cluster::Static { peers, .. } if peers.len() > raft::limits::MEMBERS_MAX => {
            let reason = "the list of peers is too long: list three or five nodes, and start the \
                          others with --join";
            return Err(StartError::Join { reason: reason.into() });
        }
        Cluster::Static { name, peers } => {
            let voters = peers.keys().copied().collect();
            (cluster_of(name), voters, Levels::founding(newest))
        }
        Cluster::Join { members } => {
            let own_address = own_address.expect("a joining node has a listener");
            let welcome = join(config, members, own_address).await?;
            if welcome.level < Feature::LEVEL_MIN {
                let reason = format!(
                    "the cluster is at feature level {}, which is too old for this release: \
                     {FULL_STOP}",
                    welcome.level
                );
                return Err(StartError::Join { reason: reason.into() });
            }
            id = welcome.id;
            book.merge(&welcome.book);
            book.save(&data.join("PEERS")).map_err(|source| StartError::Io {
                action: "write",
                path: data.join("PEERS"),
                source,
            })?;
            (welcome.cluster, Vec::new(), Levels::at(welcome.level))
        }
    };
    let joining = voters.is_empty();
    let identity = disk::Identity {
        cluster,
        node: config.node_id,
        voters,
        joining,
        store: stdx::random_id(),
        promise: config.raft.election_timeout_min,
    };
    // A sole founder has no peer to agree with.
    let is_sole_founder = config.cluster.peers().len() == 1;
    let id = if is_sole_founder { Some(identity.store) } else { id };
    ClusterId::create(data.path(), id, false)?;
    data.create_identity(&identity, levels)?;
    Ok(identity)
}

/// Asks the given members, following redirects, until one admits this node. One that is silent,
/// perhaps because it is still joining itself, delays the next one only briefly.
async fn join(
    config: &Config,
    members: &[String],
    own_address: &str,
) -> Result<Welcome, StartError> {
    let (node, level, mut requests) = (config.node_id, config.feature_level_max, JoinSet::new());
    for (nth, member) in (0..).zip(members) {
        let (tls, member, own) = (config.tls.clone(), [member.clone()], own_address.to_owned());
        requests.spawn(async move {
            sleep(JOIN_PAUSE * nth).await;
            let (tls, own) = (tls.as_ref(), &*own);
            let ask = |member| async move { transport::join(tls, &member, node, own, level).await };
            ask_in_turn(&member, JOIN_ROUNDS, ask).await
        });
    }
    let mut reasons = Vec::new();
    while let Some(answer) = requests.join_next().await {
        match answer.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(welcome) => return Ok(welcome),
            Err(reason) => reasons.push(reason),
        }
    }
    Err(StartError::Join { reason: reasons.join("; ").into() })
}

/// The parts that a node is built from.
struct Assembly {
    config: Valid<Config>,
    identity: Identity,
    data: DataDir,
    book: Book,
    stores: Stores,
    features: Features,
    recovery: Recovery,
    listener: Option<Listener>,
}

type Started = (Handle, Arc<Runner>, mpsc::Receiver<tokio::net::TcpStream>);

impl Assembly {
    fn run(
        self,
        found: disk::Identity,
        founds_alone: bool,
        founding_delay: Duration,
    ) -> Result<Started, StartError> {
        let Self { config, identity, data, book, stores, features, recovery, listener } = self;
        let Recovery { log, home, others } = recovery;
        let trace = open_trace(&config, &data)?;
        #[expect(clippy::disallowed_methods, reason = "no thread applies entries yet")]
        let states = Arc::new(States::new(identity.node, home.engine.view().system()));
        let is_pending =
            config.cluster.peers().len() > 1 && home.restored.last_index == LogIndex::ZERO;
        let is_copy = check_origin(&data)? && !is_pending;
        let enrolment = Enrolment::new(ClusterId::load(data.path())?, is_pending, is_copy);
        if founds_alone {
            enrolment.note_founding();
        }
        let observer = Arc::<States>::clone(&states);
        let node = Arc::new(Shared::new(config, identity, enrolment, features, observer, trace));
        let mut groups = vec![assemble(&node, home)];
        groups.extend(others.into_iter().map(|other| assemble(&node, other)));
        let replica = Arc::clone(&groups[0].host.replica);
        let members = replica.published.snapshot().membership.members();
        // A single node need not wait for peers. A joining one may not know its peers yet.
        if !found.joining && members.iter().eq([&identity.node]) {
            node.features.advance(&members);
        }
        let endpoint =
            Arc::new(PeerEndpoint { replica: Arc::clone(&replica), handle: OnceLock::new() });
        let no_threads = |source| StartError::Io {
            action: "start the threads for",
            path: node.config.data_dir.clone(),
            source,
        };
        let (closed, is_closed) = watch::channel(false);
        let links_runtime = links_thread::start(&node, is_closed).map_err(no_threads)?;
        let parts = transport::Parts {
            identity,
            tls: node.config.tls.clone(),
            queue_bytes_max: node.config.peer_queue_max.as_usize(),
            book_file: data.join("PEERS"),
            book,
            configured: node.config.cluster.peers(),
            stores,
            owner: Arc::<PeerEndpoint>::clone(&endpoint),
            links_runtime,
            closed,
        };
        let transport = Transport::new(parts, runtime::Handle::current());
        let handle = states.handle(ReplicaHandle { replica, transport });
        endpoint.handle.get_or_init(|| handle.downgrade());
        let (peers, links) = mpsc::channel(1);
        let runner = start_threads(&handle, log, groups, data, links).map_err(no_threads)?;
        let (grpc_sender, grpc) = mpsc::channel(GRPC_BACKLOG);
        spawn_tasks(&runner, &states, listener, peers, grpc_sender, (found, founding_delay));
        Ok((handle, runner, grpc))
    }
}

/// Opens the trace, if one is configured.
fn open_trace(config: &Config, data: &DataDir) -> Result<Option<Trace>, StartError> {
    let Some(file) = &config.trace_file else {
        return Ok(None);
    };
    let path = data.path().join(file);
    let opened = Trace::open(&path, config.node_id);
    opened.map(Some).map_err(|source| StartError::Io { action: "open the trace", path, source })
}

fn start_threads(
    handle: &Handle,
    log: Box<dyn wal::Log>,
    groups: Vec<Group>,
    data: DataDir,
    links: mpsc::Receiver<Inbound>,
) -> io::Result<Arc<Runner>> {
    let (shared, transport) = (&handle.node().home.replica.node, handle.node().transport());
    let config = &shared.config;
    let step = config.checkpoint_dirty.get().min(config.checkpoint_log.get()) / 2;
    let queues = Queues {
        log: Arc::new(LogQueue::default()),
        fetches: Arc::new(fetcher::Queue::default()),
        snapshots: Arc::new(snapshot::Queue::default()),
        checkpointer: Arc::new(Checkpointer::new(step.max(1))),
    };
    let reader = log.reader();
    shared.set_log(&reader);
    // From here on there are reference cycles, which the runner breaks at shutdown.
    for group in &groups {
        group.host.tell_system();
        shared.replicas.add(Arc::clone(&group.host.replica));
    }
    let writer = LogWriter {
        log,
        queue: Arc::clone(&queues.log),
        shared: Arc::clone(shared),
        snapshots: Arc::clone(&queues.snapshots),
        cuts: Vec::new(),
        left: Vec::new(),
        room: Room::default(),
    };
    let worker = Worker::new(worker::Parts {
        shared: Arc::clone(shared),
        transport: transport.clone(),
        log: Arc::clone(&queues.log),
        fetches: Arc::clone(&queues.fetches),
        snapshots: Arc::clone(&queues.snapshots),
        checkpointer: Arc::clone(&queues.checkpointer),
        groups,
    });
    let checkpointer = CheckpointThread {
        checkpointer: Arc::clone(&queues.checkpointer),
        shared: Arc::clone(shared),
        transport: transport.clone(),
    };
    let snapshots = SnapshotThread {
        queue: Arc::clone(&queues.snapshots),
        shared: Arc::clone(shared),
        files: BTreeMap::new(),
    };
    let fetches = Arc::clone(&queues.fetches);
    let fetcher_shared = Arc::clone(shared);
    let (at_work, working) = std::sync::mpsc::sync_channel(0);
    let running = Running {
        writer: spawn(shared, "log", move || writer.run())?,
        checkpointer: spawn(shared, "checkpointer", move || checkpointer.run())?,
        fetcher: spawn(shared, "fetch", move || fetcher::run(&fetches, &reader, &fetcher_shared))?,
        snapshots: spawn(shared, "snapshot", move || snapshots.run())?,
        worker: spawn(shared, "raft", move || worker::thread::run(worker, links, at_work))?,
        working,
        tasks: Vec::new(),
        data,
    };
    Ok(Arc::new(Runner { handle: handle.clone(), queues, running: Mutex::new(Some(running)) }))
}
