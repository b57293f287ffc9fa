//! This node's view of the users, derived from the applied log.
//!
//! Users are system records. When an entry changes them, [`Permissions::applied`] builds a new view and
//! increments a generation counter. Each connection remembers the generation of its permissions, so
//! one atomic load shows whether they are still current.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use accounts::catalogue::Catalogue;
use accounts::rules::User;
use kv_core::SystemRecords;
use listen::{Identity, Reach, is_here};
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::accounts::passwords::{Attempt, Busy, Passwords, sha256};
use crate::accounts::proofs::Proofs;

/// What the names of users' records begin with.
pub(crate) const PREFIX: &[u8] = b"user/";

/// Whoever comes without a name.
pub const DEFAULT_USER: &[u8] = b"default";

/// How old a node's knowledge of users may be when it serves somebody.
pub const AGE_MAX: Duration = Duration::from_secs(1);

/// A user as this node knows it.
#[derive(Debug)]
pub struct Known {
    /// The user's name.
    pub name: Box<[u8]>,
    /// Of the record; 0 if there is none.
    version: u64,
    /// Its rules.
    pub user: User,
    hashes: Vec<Arc<str>>,
    is_unrestricted: bool,
}

/// All users, at one moment.
#[derive(Debug)]
pub struct Users {
    by_name: BTreeMap<Box<[u8]>, Arc<Known>>,
}

/// The users' rights, for all doors of a node.
#[derive(Debug)]
pub struct Permissions {
    /// The commands that rules can name.
    pub catalogue: Catalogue,
    users: RwLock<Arc<Users>>,
    /// Counts the views. As long as there was no user, it is 0.
    count: watch::Sender<u64>,
    latest: AtomicU64,
    /// The revision of the records that the view is of.
    revision: AtomicU64,
    /// Whether this node knew the users as they are, once since it started. What it read from its disk can be
    /// older than the first of them.
    is_settled: AtomicBool,
}

/// Where somebody comes from, as far as it matters.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Place {
    /// From this machine, or a network in which everybody is trusted.
    Near,
    /// From another machine: only with a proof.
    Far,
}

impl Place {
    /// The place of somebody who connected to a door that these may reach, at this address of ours.
    #[must_use]
    pub fn of(peer: SocketAddr, local: Option<SocketAddr>, reach: Reach) -> Self {
        if reach == Reach::Anybody || is_here(peer, local) {
            Self::Near
        } else {
            Self::Far
        }
    }
}

/// Somebody who uses a door.
#[derive(Clone, Debug)]
pub struct Caller {
    place: Place,
    /// Which view the rest is of.
    count: u64,
    who: Option<Arc<Known>>,
    proof: Proof,
    early: Option<Early>,
}

/// It came, with this certificate, before the node knew the users. Who it is will be seen then.
#[derive(Clone, Debug)]
struct Early(Option<Identity>);

/// Why somebody is taken for a user. Once it doesn't hold any more, the user's rights are gone.
#[derive(Clone, Debug)]
enum Proof {
    /// None was asked for.
    None,
    /// The password with this hash.
    Password(Arc<str>),
    /// A certificate with its name.
    Certificate,
}

impl Known {
    fn new(name: &[u8], version: u64, user: User) -> Self {
        Self {
            name: name.into(),
            version,
            hashes: user.passwords.iter().map(|it| Arc::from(&**it)).collect(),
            is_unrestricted: user.is_unrestricted(),
            user,
        }
    }

    /// Whether there are no bounds to what this user may do.
    #[must_use]
    pub const fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Whether somebody can sign in as this user.
    pub(crate) fn can_sign_in(&self) -> bool {
        self.user.is_on && (self.user.needs_no_password || !self.hashes.is_empty())
    }
}

impl Users {
    /// Reads all users; those that were known before are the same.
    pub(crate) fn read(
        catalogue: &Catalogue,
        records: &SystemRecords,
        before: Option<&Self>,
    ) -> Self {
        let mut by_name = BTreeMap::new();
        for (key, record) in records.list(PREFIX) {
            let name = &key[PREFIX.len()..];
            let old = before.and_then(|before| before.by_name.get(name));
            let known = if let Some(old) = old.filter(|old| old.version == record.version) {
                Arc::clone(old)
            } else {
                let user = User::parse(catalogue, &record.value);
                Arc::new(Known::new(name, record.version, user))
            };
            by_name.insert(name.into(), known);
        }
        by_name.entry(DEFAULT_USER.into()).or_insert_with(|| {
            let user = User::anybody(catalogue);
            Arc::new(Known::new(DEFAULT_USER, 0, user))
        });
        Self { by_name }
    }

    /// What they would be after some records were written.
    pub(crate) fn with(&self, catalogue: &Catalogue, writes: &[(&[u8], Option<&[u8]>)]) -> Self {
        let mut by_name = self.by_name.clone();
        for (key, value) in writes {
            let Some(name) = key.strip_prefix(PREFIX) else {
                continue;
            };
            let user = match value {
                Some(value) => User::parse(catalogue, value),
                None if name == DEFAULT_USER => User::anybody(catalogue),
                None => {
                    by_name.remove(name);
                    continue;
                }
            };
            by_name.insert(name.into(), Arc::new(Known::new(name, 0, user)));
        }
        Self { by_name }
    }

    /// The user with this name.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Arc<Known>> {
        self.by_name.get(name)
    }

    /// In the order of their names.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Known>> {
        self.by_name.values()
    }

    /// Whether somebody is left who may change users.
    pub(crate) fn has_administrator(&self, catalogue: &Catalogue) -> bool {
        let administers = catalogue.find(b"acl|setuser").flatten();
        self.iter().any(|known| {
            let may = administers.is_some_and(|command| {
                let asked = accounts::rules::Asked {
                    command,
                    first_argument: None,
                    keys: &[],
                };
                known.user.check(&asked).is_ok()
            });
            may && known.can_sign_in()
        })
    }
}

impl Permissions {
    /// The rights as of these records.
    pub(crate) fn new(catalogue: Catalogue, records: &SystemRecords) -> Self {
        let none = Users::read(&catalogue, &SystemRecords::default(), None);
        let permissions = Self {
            catalogue,
            users: RwLock::new(Arc::new(none)),
            count: watch::Sender::new(0),
            latest: AtomicU64::new(0),
            revision: AtomicU64::new(0),
            is_settled: AtomicBool::new(false),
        };
        permissions.applied(records);
        permissions
    }

    /// Entries were applied, or a snapshot installed: the records are these now, or already newer.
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
        let users = Users::read(&self.catalogue, records, Some(&before));
        let is_same = users.by_name.len() == before.by_name.len()
            && users
                .iter()
                .zip(before.iter())
                .all(|(a, b)| Arc::ptr_eq(a, b));
        // The one who needs no record is made anew each time.
        let is_unused = users.by_name.len() == 1 && users.iter().all(|known| known.version == 0);
        let is_news = !(is_same || is_unused && self.latest.load(Ordering::Relaxed) == 0);
        if is_news {
            forget_passwords(&before, &users);
            *present = Arc::new(users);
            let count = self.latest.fetch_add(1, Ordering::Release) + 1;
            self.count.send_replace(count);
        }
        // Last, so that whoever sees it sees the users, too.
        self.revision.store(records.revision(), Ordering::Release);
    }

    /// Whether there ever were users, or may have been: rights must be looked at.
    #[inline]
    pub fn are_in_use(&self) -> bool {
        self.latest.load(Ordering::Acquire) != 0 || !self.is_settled.load(Ordering::Acquire)
    }

    /// Whether this node has heard neither of a user nor, since it started, that there are none.
    pub fn are_unheard_of(&self) -> bool {
        self.latest.load(Ordering::Acquire) == 0 && !self.is_settled.load(Ordering::Acquire)
    }

    /// A filter for the key names that a listing command may show to a user.
    pub fn listable(&self, user: Option<&Known>, command: &str) -> impl Fn(&[u8]) -> bool {
        let is_unrestricted = user.is_some_and(Known::is_unrestricted);
        let asker = user.zip(self.catalogue.find(command.as_bytes()).flatten());
        move |key| is_unrestricted || asker.is_some_and(|(it, at)| it.user.may_list(at, key))
    }

    /// The current view of the users.
    pub fn users(&self) -> Arc<Users> {
        Arc::clone(&self.users.read())
    }

    /// Tells when the users are others.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }

    /// Somebody who has said nothing yet.
    pub fn anonymous(&self, place: Place) -> Caller {
        let mut caller = Caller {
            place,
            count: self.latest.load(Ordering::Acquire),
            who: None,
            proof: Proof::None,
            early: self.is_early().then_some(Early(None)),
        };
        let anybody = self.users().get(DEFAULT_USER).cloned();
        caller.who = anybody.filter(|known| caller.is_let_in_as(known));
        caller
    }

    /// Somebody who has just come: the user that its certificate names, or else a stranger.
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

    /// Whether a caller's rights are of the present view.
    #[inline]
    pub fn is_present(&self, caller: &Caller) -> bool {
        caller.count == self.latest.load(Ordering::Acquire)
            && (caller.early.is_none() || self.is_early())
    }

    /// Brings a caller's rights up to date; whether it keeps any that it had.
    pub fn refresh(&self, caller: &mut Caller) -> bool {
        if let Some(Early(identity)) = &caller.early {
            // It had none yet.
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

    /// Lets somebody in who says a name and a password. `None`: one of them is wrong, or the user is off.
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
            // There are no names to be guessed.
            return Ok(None);
        }
        let mut caller = Caller {
            place,
            count,
            who: None,
            proof: Proof::None,
            early: None,
        };
        if let Some(known) = &known
            && caller.is_let_in_as(known)
        {
            caller.who = Some(Arc::clone(known));
            return Ok(Some(caller));
        }
        let known = known.filter(|known| known.user.is_on);
        let hashes = known.as_ref().map_or_else(Vec::new, |it| it.hashes.clone());
        let attempt = Attempt {
            source,
            name,
            digest: sha256(password),
        };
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

/// Passwords that no user has any more are of no use to anybody.
fn forget_passwords(before: &Users, users: &Users) {
    for known in before.iter() {
        let now = users.get(&known.name);
        if now.is_some_and(|now| Arc::ptr_eq(now, known)) {
            continue;
        }
        let is_kept = |hash| now.is_some_and(|now| now.hashes.contains(hash));
        let gone = known.hashes.iter().filter(|hash| !is_kept(hash));
        gone.for_each(|hash| Proofs::shared().forget(hash));
    }
}

impl Caller {
    /// Whether there are no bounds to what it may do.
    #[inline]
    #[must_use]
    pub fn is_unrestricted(&self) -> bool {
        self.who.as_ref().is_some_and(|known| known.is_unrestricted)
    }

    /// The user, if it is one.
    #[must_use]
    pub const fn who(&self) -> Option<&Arc<Known>> {
        self.who.as_ref()
    }

    /// Whether its network is trusted.
    #[must_use]
    pub const fn place(&self) -> Place {
        self.place
    }

    /// After it changed its own password: it knows the new one.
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
