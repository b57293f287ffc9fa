//! The simulated world: groups, delayed requests and configurations.

use core::pin::Pin;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kv_core::batch::PayloadHeader;
use kv_core::rollout::Rollout;
use kv_core::system::SHARDS;
use kv_core::{Batch, Command, Reply, ReplyError, Stamp, SystemChange};
use shard_core::{CONTROLLER, Configuration, Known};
use sim::linear::History;
use sim::replay::Replay;
use stdx::{GroupId, Instant, NodeId, Prng};

use crate::Summary;
use crate::controls::Controls;
use crate::group::{Group, LostGroup, REPLICAS, Reach, Server};
use crate::settings::{Network, Settings};

/// The group that initially owns all slots.
pub(crate) const HOME: GroupId = GroupId::new(1);

/// The most delayed requests, which may arrive at any time.
const LATE_MAX: usize = 20;

/// The longest crash or partition of a server.
const FAULT_MAX: Duration = Duration::from_millis(600);

/// The timeout of a retry loop, like a node's `leader_wait`.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of half of the retry loops in an unreliable world, so that more work is abandoned.
const TIMEOUT_SHORT: Duration = Duration::from_millis(10);

/// The date at which a run begins.
pub(crate) const FIRST_DATE_MS: u64 = 2_000_000_000_000;

/// All simulated state.
pub(crate) struct World {
    pub(crate) settings: Settings,
    pub(crate) prng: Prng,
    /// The rules that leaders write.
    pub(crate) rollout: Rollout,
    pub(crate) now: Instant,
    pub(crate) groups: BTreeMap<GroupId, Group>,
    latest: Arc<Known>,
    /// Each server's cached configuration.
    cached: BTreeMap<Server, Arc<Known>>,
    /// The last proposed configuration with its encoding, because decoding is the slowest step.
    draft: Option<(Bytes, Configuration)>,
    late: Vec<(GroupId, Batch)>,
    /// The times at which failed servers recover.
    recoveries: Vec<(Instant, Server)>,
    /// The groups that have lost their majority for good.
    pub(crate) losses: BTreeMap<GroupId, LostGroup>,
    /// Servers that stay down, whatever else happens to them.
    pub(crate) away: BTreeSet<Server>,
    /// Servers that have started, but whose background tasks have not.
    pub(crate) started: Vec<Server>,
    /// Background work; each future becomes a task.
    pub(crate) background: Vec<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// Abandoned parts that a server is resolving.
    pub(crate) ending: BTreeSet<(Server, Box<[u8]>)>,
    /// Faults have stopped, and clients start no more requests.
    pub(crate) is_calm: bool,
    /// See [`Self::speedup`].
    pub(crate) resolves_early: bool,
    /// Entries map their group's clock to [`Self::date_ms`].
    pub(crate) has_calendar: bool,
    /// If coordinators stage small transactions, the chunks that they have asked to run.
    pub(crate) staged_chunks: Option<u64>,
    /// The expected value of each counter.
    pub(crate) sums: BTreeMap<String, i64>,
    /// Writes that [`crate::ShardScenario::write`] began.
    pub(crate) written: u64,
    /// The history of the shared keys.
    pub(crate) history: History,
    /// Clients that are still busy.
    pub(crate) busy: usize,
    pub(crate) violation: Option<String>,
    pub(crate) summary: Summary,
    pub(crate) replay: Replay,
    pub(crate) controls: Controls,
}

impl World {
    pub(crate) fn new(seed: u64, settings: Settings) -> Self {
        let first = Arc::new(Known::new(0, Configuration::first(nodes())));
        let ids = (0..=settings.groups).map(GroupId::new);
        let servers: Vec<_> = ids.clone().flat_map(servers_of).collect();
        let cached = servers.iter().map(|server| (*server, Arc::clone(&first)));
        Self {
            settings,
            prng: Prng::from_seed(seed),
            rollout: Rollout::draw(seed),
            now: Instant::EPOCH,
            groups: ids.map(|id| (id, Group::new())).collect(),
            cached: cached.collect(),
            latest: first,
            draft: None,
            late: Vec::new(),
            recoveries: Vec::new(),
            losses: BTreeMap::new(),
            away: BTreeSet::new(),
            started: servers,
            background: Vec::new(),
            ending: BTreeSet::new(),
            is_calm: false,
            resolves_early: false,
            has_calendar: false,
            staged_chunks: None,
            sums: BTreeMap::new(),
            written: 0,
            history: History::new(),
            busy: 0,
            violation: None,
            summary: Summary::default(),
            replay: Replay::default(),
            controls: Controls::default(),
        }
    }

    /// Adds a group whose servers are away.
    pub(crate) fn add_group(&mut self, id: GroupId) {
        self.groups.insert(id, Group::new());
        self.settings.groups = self.settings.groups.max(id.get());
        for server in servers_of(id) {
            self.cached.insert(server, Arc::clone(&self.latest));
            self.away.insert(server);
            self.set_reach(server, Reach::Down);
        }
    }

    /// The groups that have not lost their majority for good.
    pub(crate) fn live_groups(&self) -> impl Iterator<Item = (&GroupId, &Group)> {
        self.groups.iter().filter(|(id, _)| !self.losses.contains_key(id))
    }

    /// Advances time, and injects faults.
    pub(crate) fn pass(&mut self, turn: Duration) {
        self.now = self.now.after(turn);
        let server = self.random_server();
        self.hear(server);
        // The mean interval between two picks of the same group.
        let between = turn * u32::try_from(self.groups.len()).expect("there are few groups");
        let is_over = self.happens(between, self.settings.leader_changes);
        let now = self.now;
        let group = self.group(server.group);
        if (is_over || group.elects(now)) && group.lead(server.replica) {
            group.reservations.clear();
            self.summary.leaders += 1;
            self.record_leader(server);
        }
        if self.happens(turn, self.settings.trouble) {
            self.inject_fault(server);
        }
        while let Some(at) = self.recoveries.iter().position(|(at, _)| *at <= now) {
            let (_, server) = self.recoveries.swap_remove(at);
            self.set_reach(server, Reach::All);
        }
        if !self.late.is_empty() && self.prng.chance(1, 20) {
            let at = self.prng.index(self.late.len());
            let (group, batch) = self.late.swap_remove(at);
            self.arrive(group, &batch);
        }
    }

    /// Lets a server learn the latest configuration and catch up, with some delay.
    fn hear(&mut self, server: Server) {
        let is_quick = self.settings.network == Network::Reliable;
        let is_led = self.groups[&CONTROLLER].leader().is_some();
        if (is_quick || self.prng.chance(1, 4)) && is_led && self.reaches(server, CONTROLLER) {
            self.cached.insert(server, Arc::clone(&self.latest));
        }
        if (is_quick || self.prng.chance(1, 8)) && self.reaches(server, server.group) {
            self.group(server.group).catch_up(server.replica);
        }
    }

    /// Draws whether an event with the mean period `every` occurs within `duration`.
    fn happens(&mut self, duration: Duration, every: Option<Duration>) -> bool {
        let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).expect("it is short");
        every.is_some_and(|every| self.prng.chance(nanos(duration), nanos(every)))
    }

    fn inject_fault(&mut self, server: Server) {
        let reaches = [Reach::NotController, Reach::Nobody, Reach::Down];
        let reach = *self.prng.choose(&reaches).expect("there are some");
        let end = self.prng.duration(Duration::ZERO..FAULT_MAX);
        self.set_reach(server, reach);
        self.recoveries.push((self.now.after(end), server));
    }

    /// Sets a server's connectivity.
    pub(crate) fn set_reach(&mut self, server: Server, reach: Reach) {
        let (now, reach) =
            (self.now, if self.away.contains(&server) { Reach::Down } else { reach });
        let (starts, before) = (self.replica(server).starts, self.replica(server).reach);
        self.group(server.group).set_reach(now, server.replica, reach);
        self.record_reach(server, before, reach);
        if self.replica(server).starts != starts {
            self.started.push(server);
            // It restarts with the configuration that was on its disk.
            let oldest = self.cached.values().min_by_key(|known| known.version);
            let oldest = Arc::clone(oldest.expect("there are servers"));
            self.cached.insert(server, oldest);
        }
    }

    /// Stops all faults and spontaneous leader changes.
    pub(crate) fn calm_down(&mut self) {
        self.is_calm = true;
        self.settings = Settings {
            network: Network::Reliable,
            leader_changes: None,
            trouble: None,
            ..self.settings
        };
        self.recoveries.clear();
        self.deliver_delayed();
        let ids: Vec<_> = self.groups.keys().copied().collect();
        for server in ids.into_iter().flat_map(servers_of) {
            self.set_reach(server, Reach::All);
        }
    }

    /// Delivers all delayed requests now. Those for a group without a leader are lost.
    pub(crate) fn deliver_delayed(&mut self) {
        for (group, batch) in core::mem::take(&mut self.late) {
            self.arrive(group, &batch);
        }
    }

    pub(crate) fn random_server(&mut self) -> Server {
        Server {
            group: GroupId::new(self.prng.below(self.settings.groups + 1)),
            replica: self.prng.index(REPLICAS),
        }
    }

    pub(crate) fn group(&mut self, id: GroupId) -> &mut Group {
        self.groups.get_mut(&id).expect("all groups are there")
    }

    pub(crate) fn replica(&mut self, server: Server) -> &mut crate::group::Replica {
        &mut self.group(server.group).replicas[server.replica]
    }

    /// The slots per migration. A reliable world moves all at once, since there is little data.
    pub(crate) fn slots_at_once(&mut self) -> usize {
        let some = match self.settings.network {
            Network::Reliable => &[16_384][..],
            Network::Unreliable => &[1_000, 6_000, 16_384],
        };
        *self.prng.choose(some).expect("there are some")
    }

    /// The deadline of a retry loop that starts now.
    pub(crate) fn deadline(&mut self) -> Instant {
        let is_short = self.settings.network == Network::Unreliable && self.prng.chance(1, 2);
        let duration = if is_short { TIMEOUT_SHORT } else { TIMEOUT };
        self.now.after(duration)
    }

    /// Whether a server is up and connected to a group. Requests may still be lost.
    pub(crate) fn reaches(&self, server: Server, group: GroupId) -> bool {
        match self.groups[&server.group].replicas[server.replica].reach {
            _ if !self.losses.is_empty() && self.is_banned(server, group) => false,
            Reach::All => !self.controls.is_cut(server.group, group),
            Reach::NotController => group != CONTROLLER,
            Reach::Nobody | Reach::Down => false,
        }
    }

    /// A server's cached configuration.
    pub(crate) fn cached(&self, server: Server) -> &Arc<Known> {
        &self.cached[&server]
    }

    /// The latest configuration.
    pub(crate) fn latest(&self) -> &Known {
        &self.latest
    }

    /// The latest configuration, if a server can read it now.
    pub(crate) fn certain(&mut self, server: Server) -> Option<Arc<Known>> {
        let is_led = self.groups[&CONTROLLER].leader().is_some();
        let is_lost = self.is_lost();
        let is_read = is_led && !is_lost && self.reaches(server, CONTROLLER);
        is_read.then(|| Arc::clone(&self.latest))
    }

    /// Replaces a configuration by compare-and-set. Returns false if it was not the latest, and
    /// `None` without a reply.
    pub(crate) fn replace(
        &mut self,
        server: Server,
        present: &Known,
        next: &Configuration,
    ) -> Option<bool> {
        let system = self.groups[&CONTROLLER].led().machine.system();
        let records = next.records_over(&present.configuration, system);
        if let Some((_, Some(encoded))) = records.first() {
            self.draft = Some((encoded.clone(), next.clone()));
        }
        let writes = records.iter();
        let mut batch = Batch::new();
        batch.push(&Command::System(Box::new(SystemChange {
            expected: vec![(SHARDS, present.version)],
            writes: writes.map(|(name, value)| (&name[..], value.as_deref())).collect(),
        })));
        let replies = self.ask(server, CONTROLLER, &batch)?;
        match replies[..] {
            [Reply::Version(_)] => Some(true),
            [Reply::Error(ReplyError::VersionMismatch { .. })] => Some(false),
            _ => {
                self.violation = Some(format!("a configuration was refused: {replies:?}"));
                None
            }
        }
    }

    fn is_lost(&mut self) -> bool {
        self.settings.network == Network::Unreliable && self.prng.chance(1, 12)
    }

    /// Sends a request from a server to a group. The request or its reply may be lost.
    pub(crate) fn ask(
        &mut self,
        server: Server,
        group: GroupId,
        batch: &Batch,
    ) -> Option<Vec<Reply>> {
        if !self.reaches(server, group) {
            return None;
        }
        let is_dropped = self.controls.drops(server.group, group);
        let is_lost = is_dropped || self.is_lost();
        self.record_message((server, group), batch, None, is_lost);
        if is_lost {
            if !is_dropped && self.late.len() < LATE_MAX {
                self.late.push((group, batch.clone()));
            }
            return None;
        }
        let replies = self.arrive(group, batch)?;
        let is_lost = self.is_lost() || self.controls.drops(group, server.group);
        self.record_message((server, group), batch, Some(&replies), is_lost);
        (!is_lost).then_some(replies)
    }

    /// Has a server read from the applied state of a group's leader, without a log entry.
    pub(crate) fn read(
        &mut self,
        server: Server,
        group: GroupId,
        batch: &Batch,
    ) -> Option<Vec<Reply>> {
        self.groups[&group].leader()?;
        let is_lost = !self.reaches(server, group) || self.is_lost();
        let is_lost = is_lost || self.controls.drops(server.group, group);
        self.record_message((server, group), batch, None, is_lost);
        if is_lost {
            return None;
        }
        self.record_read(group, batch);
        let replies = batch.each().map(|(command, _)| {
            let Ok(reply) = kv_core::view::answer(self.groups[&group].led(), &command);
            reply
        });
        replies.collect()
    }

    /// A group's clock. The clocks of two groups are unrelated.
    pub(crate) fn clock_ms(&self, id: GroupId) -> u64 {
        let ahead_ms = self.controls.clocks_ahead_ms.get(&id).unwrap_or(&0);
        self.now.as_nanos() / 1_000_000 + 1 + 1_000_000 * self.origin(id).get() + ahead_ms
    }

    /// The date, which all groups agree on if they have a calendar.
    pub(crate) const fn date_ms(&self) -> u64 {
        self.now.as_nanos() / 1_000_000 + FIRST_DATE_MS
    }

    /// The factor by which leaders resolve prepared parts sooner than a node does, so that they
    /// race with coordinators that are still running.
    pub(crate) const fn speedup(&self) -> u32 {
        if self.is_calm {
            1
        } else if self.settings.tellers > 0 {
            40
        } else if self.resolves_early {
            10
        } else {
            1
        }
    }

    /// Delivers commands to a group, which runs them if it has a leader.
    pub(crate) fn arrive(&mut self, id: GroupId, batch: &Batch) -> Option<Vec<Reply>> {
        let node = id.get() * REPLICAS as u64 + self.groups[&id].leader()? as u64;
        let rules = self.rollout.rules(node, self.now.since(Instant::EPOCH));
        let (mut entry, now_ms) = (BytesMut::new(), self.clock_ms(id));
        let calendar_ahead_ms = self.has_calendar.then(|| (self.date_ms() - now_ms).cast_signed());
        PayloadHeader { rules, stamp: Stamp { now_ms, calendar_ahead_ms } }.encode(&mut entry);
        entry.extend_from_slice(batch.bytes());
        let replies = self.group(id).append(entry.freeze());
        let is_refused = match batch.each().next() {
            Some((Command::Shift(_), _)) => {
                self.check_owners();
                replies.contains(&Reply::Nil)
            }
            Some((Command::System(_), _)) => {
                self.read_configuration();
                matches!(replies[..], [Reply::Error(_)])
            }
            _ => false,
        };
        self.summary.refused += u64::from(is_refused);
        self.record_entry(id, batch, &replies);
        Some(replies)
    }

    fn read_configuration(&mut self) {
        let system = self.groups[&CONTROLLER].led().machine.system();
        if let Some(record) = system.get(SHARDS)
            && record.version != self.latest.version
        {
            let draft = self.draft.take();
            let draft = draft.filter(|(encoded, _)| *encoded == record.value);
            let configuration = draft.map_or_else(
                || Configuration::decode(&record.value).expect("it was encoded here"),
                |(_, configuration)| configuration,
            );
            configuration.check_invariants();
            let known = Known::new(record.version, configuration);
            self.record_configuration(&known.configuration);
            self.latest = Arc::new(known);
        }
    }
}

/// The nodes that each group is on.
pub(crate) fn nodes() -> Vec<NodeId> {
    (1..=REPLICAS as u64).map(NodeId::new).collect()
}

/// The replicas of a group.
pub(crate) fn servers_of(group: GroupId) -> impl Iterator<Item = Server> {
    (0..REPLICAS).map(move |replica| Server { group, replica })
}
