//! This node's view of the users, derived from the applied log.
//!
//! Users are system records. When an entry changes them, [`Permissions::applied`] builds a new view and
//! increments a generation counter. Each connection remembers the generation of its permissions, so
//! one atomic load shows whether they are still current.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;
use std::net::SocketAddr;
use std::sync::Arc;

use accounts::catalogue::Catalogue;
use accounts::commands::SERVICES as SERVICES_PERMISSION;
use accounts::rules::{Asked, Databases, Denied, User};
use bytes::Bytes;
use kv_core::SystemRecords;
use kv_core::database::{SERVICES, split};
use listen::{Identity, Reach, is_here};
use parking_lot::RwLock;
use passwords::{Attempt, Busy, Passwords, Proofs, sha256};
use rpds::RedBlackTreeMapSync;
use stdx::Instant;
use tokio::sync::{Mutex, watch};

/// The name prefix of user records.
pub(crate) const PREFIX: &[u8] = b"user/";

/// The user that an unauthenticated client acts as.
pub const DEFAULT_USER: &[u8] = b"default";

/// The maximum staleness of a node's view of the users while it serves clients.
pub const AGE_MAX: Duration = Duration::from_secs(1);

/// A user as this node knows it.
#[derive(Debug)]
pub struct Known {
    /// The user's name.
    pub name: Box<[u8]>,
    /// The record's version; 0 if there is no record.
    pub(crate) version: u64,
    /// Its rules.
    pub user: User,
    hashes: Vec<Arc<str>>,
    is_unrestricted: bool,
    /// For each database, whether the user may name its keys without having selected it.
    reach: [bool; SERVICES as usize + 1],
}

/// A snapshot of all users.
#[derive(Clone, Debug)]
pub struct Users {
    by_name: RedBlackTreeMapSync<Box<[u8]>, Arc<Known>>,
    /// The number of users who can sign in and change users.
    administrators: usize,
    /// The records that they were read from.
    records: SystemRecords,
}

/// The users and their permissions, shared by all frontends of a node.
#[derive(Debug)]
pub struct Permissions {
    /// The commands that rules can name.
    pub catalogue: Catalogue,
    users: RwLock<Arc<Users>>,
    /// The generation counter. It is 0 while there has been no user.
    count: watch::Sender<u64>,
    latest: AtomicU64,
    /// The revision of the records that the view was built from.
    revision: AtomicU64,
    /// Whether the view has been current at least once since the start. The state on disk may
    /// predate the first user.
    is_settled: AtomicBool,
    /// The latest barrier for refused clients. It is locked during the next one.
    pub(crate) catch_up: Mutex<Option<CatchUp>>,
    /// Changes that have lost to another one take turns, so that each node retries one at a time.
    pub(crate) retries: Mutex<()>,
}

/// A read barrier that refused clients have shared.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUp {
    pub(crate) began: Instant,
    pub(crate) has_succeeded: bool,
}

/// Whether a client's network is trusted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Place {
    /// This machine, or a network that is configured as trusted.
    Near,
    /// Another machine: the client must authenticate.
    Far,
}

impl Place {
    /// Classifies a client by its address, the address it connected to, and the listener's reach.
    #[must_use]
    pub fn of(peer: SocketAddr, local: Option<SocketAddr>, reach: Reach) -> Self {
        if reach == Reach::Anybody || is_here(peer, local) { Self::Near } else { Self::Far }
    }
}

/// A client's authentication state.
#[derive(Clone, Debug)]
pub struct Caller {
    place: Place,
    /// The generation of the view that the other fields come from.
    count: u64,
    who: Option<Arc<Known>>,
    proof: Proof,
    early: Option<Early>,
}

/// The certificate of a client that connected before the node knew the users. It is authenticated
/// once they are known.
#[derive(Clone, Debug)]
struct Early(Option<Identity>);

/// The credential that authenticated a client. The client loses its permissions when it is revoked.
#[derive(Clone, Debug)]
enum Proof {
    /// No credential was required.
    None,
    /// The password with this hash.
    Password(Arc<str>),
    /// A certificate that names the user.
    Certificate,
}

impl Known {
    fn new(catalogue: &Catalogue, name: &[u8], version: u64, user: User) -> Self {
        let may_run = |command: &str, argument: &[u8], databases| {
            catalogue.find(command.as_bytes()).flatten().is_some_and(|command| {
                let first_argument = Some(argument);
                user.check(&Asked { command, first_argument, keys: &[], databases }).is_ok()
            })
        };
        let mut reach = [true; SERVICES as usize + 1];
        for (database, reaches) in (0..).zip(&mut reach).skip(1) {
            *reaches = match database {
                SERVICES => may_run(SERVICES_PERMISSION, b"", Databases::NONE),
                _ => may_run("select", database.to_string().as_bytes(), Databases::only(database)),
            };
        }
        Self {
            reach,
            name: name.into(),
            version,
            hashes: user.passwords.iter().map(|it| Arc::from(&**it)).collect(),
            is_unrestricted: user.is_unrestricted(),
            user,
        }
    }

    /// Whether this user has all permissions.
    #[must_use]
    pub const fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Whether it may name the keys of a database by their prefix. That takes the permission to
    /// select the database, or else the one for the services' state.
    pub(crate) fn reaches(&self, database: u8) -> bool {
        self.is_unrestricted || self.reach[usize::from(database)]
    }

    /// Adds the database of a stored key to those of a command, and returns the key's name. A name
    /// that has a prefix again needs that database too, because `MOVE` and `COPY` would follow it.
    ///
    /// # Errors
    ///
    /// If the key is in a database that is neither `selected` nor one that the user could select.
    pub fn locate<'k>(
        &self,
        mut key: &'k [u8],
        selected: Option<u8>,
        databases: &mut Databases,
    ) -> Result<&'k [u8], Denied> {
        loop {
            let database;
            (database, key) = split(key);
            let is_selected = database != SERVICES && selected.is_none_or(|it| it == database);
            if !is_selected && !self.reaches(database) {
                return Err(Denied::Database);
            }
            *databases = databases.with(database);
            if split(key).0 == 0 {
                return Ok(key);
            }
        }
    }

    /// Whether a password login as this user can succeed.
    pub(crate) fn can_sign_in(&self) -> bool {
        self.user.is_on && (self.user.needs_no_password || !self.hashes.is_empty())
    }
}

impl Users {
    /// The default user alone.
    fn new(catalogue: &Catalogue) -> Self {
        let (by_name, records) = Default::default();
        let mut users = Self { by_name, administrators: 0, records };
        users.read(catalogue, DEFAULT_USER);
        users
    }

    /// Follows other records, at the cost of those that differ. Returns the changed users' names.
    pub(crate) fn update(&mut self, catalogue: &Catalogue, records: &SystemRecords) -> Vec<Bytes> {
        let keys = records.differences(&self.records).into_iter();
        let names: Vec<_> =
            keys.filter_map(|it| Some(it.slice_ref(it.strip_prefix(PREFIX)?))).collect();
        self.records = records.clone();
        names.iter().for_each(|name| self.read(catalogue, name));
        names
    }

    fn read(&mut self, catalogue: &Catalogue, name: &[u8]) {
        let administers = catalogue.find(b"acl|setuser").flatten();
        let count = |known: &Known| {
            let may = administers.is_some_and(|it| known.user.check(&Asked::command(it)).is_ok());
            usize::from(may && known.can_sign_in())
        };
        self.administrators -= self.by_name.get(name).map_or(0, |old| count(old));
        let (version, user) = match self.records.get(&[PREFIX, name].concat()) {
            Some(record) => (record.version, User::parse(catalogue, &record.value)),
            None if name == DEFAULT_USER => (0, User::anybody(catalogue)),
            None => {
                self.by_name.remove_mut(name);
                return;
            }
        };
        let known = Known::new(catalogue, name, version, user);
        self.administrators += count(&known);
        self.by_name.insert_mut(name.into(), Arc::new(known));
    }

    /// The user with this name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Arc<Known>> {
        self.by_name.get(name)
    }

    /// All users, ordered by name.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Known>> {
        self.by_name.iter().map(|(_, known)| known)
    }

    /// Whether a user remains who can sign in and change users.
    pub(crate) const fn has_administrator(&self) -> bool {
        self.administrators > 0
    }
}

impl Permissions {
    /// Builds the view from these system records.
    pub(crate) fn new(catalogue: Catalogue, records: &SystemRecords) -> Self {
        let none = Users::new(&catalogue);
        let permissions = Self {
            catalogue,
            users: RwLock::new(Arc::new(none)),
            count: watch::Sender::new(0),
            latest: AtomicU64::new(0),
            revision: AtomicU64::new(0),
            is_settled: AtomicBool::new(false),
            catch_up: Mutex::default(),
            retries: Mutex::default(),
        };
        permissions.applied(records);
        permissions
    }

    /// Updates the users from the system records, after entries were applied or a snapshot was
    /// installed.
    #[inline]
    pub fn applied(&self, records: &SystemRecords) {
        if records.revision() > self.revision.load(Ordering::Acquire) {
            self.renew(records);
        }
    }

    #[cold]
    fn renew(&self, records: &SystemRecords) {
        let mut present = self.users.write();
        if records.revision() <= self.revision.load(Ordering::Acquire) {
            return;
        }
        let before = Arc::clone(&present);
        let changed = Arc::make_mut(&mut present).update(&self.catalogue, records);
        changed.iter().for_each(|name| forget_passwords(before.get(name), present.get(name)));
        if !changed.is_empty() {
            let count = self.latest.fetch_add(1, Ordering::Release) + 1;
            self.count.send_replace(count);
        }
        // Stored last, so that a reader that sees the revision also sees the users.
        self.revision.store(records.revision(), Ordering::Release);
    }

    /// Whether permissions must be checked: users have existed, or this node cannot rule that out
    /// yet.
    #[inline]
    pub fn are_in_use(&self) -> bool {
        self.latest.load(Ordering::Acquire) != 0 || !self.is_settled.load(Ordering::Acquire)
    }

    /// Whether this node has yet to learn, since it started, whether the cluster has users.
    pub fn are_unheard_of(&self) -> bool {
        self.latest.load(Ordering::Acquire) == 0 && !self.is_settled.load(Ordering::Acquire)
    }

    /// A filter for the stored keys that a listing command may show to a user.
    pub fn listable(&self, user: Option<&Known>, command: &str) -> impl Fn(&[u8]) -> bool {
        let is_unrestricted = user.is_some_and(Known::is_unrestricted);
        let asker = user.zip(self.catalogue.find(command.as_bytes()).flatten());
        move |key| {
            let (database, name) = split(key);
            is_unrestricted
                || asker.is_some_and(|(it, at)| {
                    (database != SERVICES || it.reaches(SERVICES))
                        && it.user.may_list(at, Databases::only(database), name)
                })
        }
    }

    /// The current view of the users.
    pub fn users(&self) -> Arc<Users> {
        Arc::clone(&self.users.read())
    }

    /// Subscribes to changes of the users.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }

    /// A client that has presented no credentials.
    pub fn anonymous(&self, place: Place) -> Caller {
        let mut caller = Caller {
            place,
            count: self.latest.load(Ordering::Acquire),
            who: None,
            proof: Proof::None,
            early: self.is_early().then_some(Early(None)),
        };
        let default_user = self.users().get(DEFAULT_USER).cloned();
        caller.who = default_user.filter(|known| caller.is_let_in_as(known));
        caller
    }

    /// A new client: the user that its certificate names, or else an anonymous one.
    pub fn newcomer(&self, place: Place, identity: Option<&Identity>) -> Caller {
        let count = self.latest.load(Ordering::Acquire);
        if let Some(Identity::Client(name)) = identity
            && let Some(known) = self.users().get(name)
            && known.user.is_on
        {
            return Caller {
                place,
                count,
                who: Some(Arc::clone(known)),
                proof: Proof::Certificate,
                early: self.is_early().then(|| Early(identity.cloned())),
            };
        }
        let mut anonymous = self.anonymous(place);
        if let Some(early) = &mut anonymous.early {
            early.0 = identity.cloned();
        }
        anonymous
    }

    /// Records that this node's view of the users was current at some time since it started.
    pub(crate) fn settle(&self) {
        self.is_settled.store(true, Ordering::Release);
    }

    fn is_early(&self) -> bool {
        !self.is_settled.load(Ordering::Acquire)
    }

    /// Whether a caller's permissions come from the current view.
    #[inline]
    pub fn is_present(&self, caller: &Caller) -> bool {
        caller.count == self.latest.load(Ordering::Acquire)
            && (caller.early.is_none() || self.is_early())
    }

    /// Updates a caller's permissions. Returns false if it is no longer authenticated.
    pub fn refresh(&self, caller: &mut Caller) -> bool {
        if let Some(Early(identity)) = &caller.early {
            // The client connected before the node knew the users, so authenticate it now.
            *caller = self.newcomer(caller.place, identity.as_ref());
            return true;
        }
        caller.count = self.latest.load(Ordering::Acquire);
        let Some(old) = caller.who.take() else {
            return false;
        };
        let known = self.users().get(&old.name).cloned();
        caller.who = known.filter(|known| caller.is_let_in_as(known));
        caller.who.is_some()
    }

    /// Authenticates a user name and password. `None` if either is wrong or the user is disabled.
    ///
    /// # Errors
    ///
    /// When the source is throttled, or too many passwords are being checked.
    pub async fn sign_in(
        &self,
        place: Place,
        source: &str,
        name: &[u8],
        password: &[u8],
    ) -> Result<Option<Caller>, Busy> {
        let count = self.latest.load(Ordering::Acquire);
        let known = self.users().get(name).cloned();
        if known.is_none() && count == 0 {
            // There are no user names to guess.
            return Ok(None);
        }
        let mut caller = Caller { place, count, who: None, proof: Proof::None, early: None };
        if let Some(known) = &known
            && caller.is_let_in_as(known)
        {
            caller.who = Some(Arc::clone(known));
            return Ok(Some(caller));
        }
        let known = known.filter(|known| known.user.is_on);
        let hashes = known.as_ref().map_or_else(Vec::new, |it| it.hashes.clone());
        let attempt = Attempt { source, name, digest: sha256(password) };
        let found = Passwords::shared().check(attempt, hashes.clone()).await?;
        caller.proof = Proof::Password(match found {
            Some(at) => Arc::clone(&hashes[at]),
            None => return Ok(None),
        });
        caller.who = known;
        // The users may have changed while the password was checked.
        Ok(self.refresh(&mut caller).then_some(caller))
    }
}

/// Drops the cached proofs of the passwords that a user has lost.
fn forget_passwords(before: Option<&Arc<Known>>, now: Option<&Arc<Known>>) {
    let is_kept = |hash| now.is_some_and(|now| now.hashes.contains(hash));
    let gone = before.iter().flat_map(|it| &it.hashes).filter(|hash| !is_kept(hash));
    gone.for_each(|hash| Proofs::shared().forget(hash));
}

impl Caller {
    /// Whether it has all permissions.
    #[inline]
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        self.who.as_ref().is_some_and(|known| known.is_unrestricted)
    }

    /// The authenticated user, if any.
    #[must_use]
    pub const fn who(&self) -> Option<&Arc<Known>> {
        self.who.as_ref()
    }

    /// Whether its network is trusted.
    #[must_use]
    pub const fn place(&self) -> Place {
        self.place
    }

    /// Keeps the caller authenticated after it changed its own password.
    pub fn knows(&mut self, known: &Arc<Known>) {
        if let Some(hash) = known.hashes.last() {
            self.proof = Proof::Password(Arc::clone(hash));
        }
        self.who = Some(Arc::clone(known));
    }

    fn is_let_in_as(&self, known: &Known) -> bool {
        let is_proven = match &self.proof {
            Proof::None => false,
            Proof::Password(hash) => known.hashes.contains(hash),
            Proof::Certificate => true,
        };
        let is_trusted = known.user.needs_no_password && self.place == Place::Near;
        known.user.is_on && (is_proven || is_trusted)
    }
}
