//! The accounts of a service, kept in its store.

use core::fmt;
use core::time::Duration;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use accounts::name::{NameError, fold};
use accounts::people::{Account, Known, Token, Use};
use parking_lot::Mutex;
use passwords::{Attempt, Busy, Passwords, sha256};
use thiserror::Error;
use unicode_normalization::UnicodeNormalization as _;

use crate::store::{Found, Store, StoreError, Txn};

/// The longest password.
pub const PASSWORD_BYTES_MAX: usize = 1_024;

/// The limit on an account's roles, and on the length of each.
pub const ROLES_MAX: usize = 64;
/// See [`ROLES_MAX`].
pub const ROLE_BYTES_MAX: usize = 64;

/// The lifetime of an access token, and of a session that is not refreshed.
pub const ACCESS_LIFE: Duration = Duration::from_secs(15 * 60);
/// See [`ACCESS_LIFE`].
pub const SESSION_LIFE: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The grace period in which a used refresh token is accepted again: the response may have been
/// lost.
const SPENT_TTL: Duration = Duration::from_secs(60);

/// How long a result of [`AccountStore::who`] is cached.
const TRUST: Duration = Duration::from_millis(500);
const TRUSTED_MAX: usize = 100_000;

/// The maximum number of attempts under contention.
const ATTEMPTS: usize = 16;

/// The accounts and sessions of one service.
///
/// They are stored in the service's own store, under `accounts/KIND/`, separately from accounts of
/// other kinds and from the users of the database. Cheap to clone.
///
/// ```no_run
/// # use kv::accounts::{AccountStore, PeopleError};
/// # use kv::store::Store;
/// # async fn shop(store: &Store) -> Result<(), PeopleError> {
/// let people = AccountStore::open(store, "market")?;
/// people.create("Ann", "correct horse", &["seller"]).await?;
///
/// let session = people.sign_in("ann", "correct horse").await?;
/// // Identify the caller. This is fast enough for every request.
/// let person = people.who(&session.access_token).await?;
/// assert_eq!((&*person.name, person.has_role("seller")), ("Ann", true));
/// // Shortly before `session.expires_in` has elapsed, or after.
/// let session = people.refresh(&session.refresh_token).await?;
/// people.sign_out(&session.access_token).await?;
/// # Ok(()) }
/// ```
///
/// * Names are case-insensitive and Unicode-normalized, and are displayed as given.
/// * Changes of passwords and roles, and removals, take effect everywhere within half a second.
/// * Passwords are checked on dedicated threads. Failed attempts are throttled progressively,
///   without slowing other clients. A service that knows a request's source passes it to
///   [`Self::sign_in_from`].
/// * A reader of the keys `accounts/..` sees names, roles and password hashes, but no tokens.
#[derive(Clone)]
pub struct AccountStore {
    store: Store,
    kind: Arc<str>,
    trusted: Arc<Mutex<Trusted>>,
}

/// Cached owners of access tokens, by token digest.
type Trusted = HashMap<[u8; 32], (Instant, Person)>;

/// An account.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Person {
    /// The name as it was given.
    pub name: String,
    /// The roles that the service has assigned.
    pub roles: Vec<String>,
}

/// The result of signing in. Both tokens are secrets.
#[derive(Clone, Eq, PartialEq)]
pub struct Session {
    /// Identifies the caller: see [`AccountStore::who`].
    pub access_token: String,
    /// A single-use token for [`AccountStore::refresh`].
    pub refresh_token: String,
    /// The remaining lifetime of the access token.
    pub expires_in: Duration,
}

/// Why a sign-in or a change to an account failed.
#[derive(Debug, Error)]
pub enum PeopleError {
    /// The name, a role or the kind is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A role is invalid.
    #[error("an account has at most {ROLES_MAX} roles, each of 1 to {ROLE_BYTES_MAX} bytes")]
    Role,
    /// The kind of account is invalid.
    #[error("an account kind has 1 to 32 lowercase letters, digits and dashes")]
    Kind,
    /// The password is invalid.
    #[error("a password has 1 to {PASSWORD_BYTES_MAX} bytes")]
    Password,
    /// The name is taken.
    #[error("this name is taken")]
    Taken,
    /// The name or the password is wrong.
    #[error("wrong name or password")]
    Refused,
    /// The token has expired or is unknown.
    #[error("not signed in, or the session has expired")]
    SignedOut,
    /// No account has this name.
    #[error("no account has this name")]
    Unknown,
    /// Updates of the account keep conflicting, or there are too many concurrent sign-ins.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// The store failed or is unavailable.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Person {
    /// Whether the account has this role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }
}

/// Omits the tokens.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("expires_in", &self.expires_in).finish_non_exhaustive()
    }
}

impl fmt::Debug for AccountStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("People").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// An account, and the version of its key.
struct Entry {
    account: Account,
    version: u64,
}

impl AccountStore {
    /// Opens the accounts of a kind, such as `market` or `mud`. There may be none yet.
    ///
    /// # Errors
    ///
    /// If the kind is invalid.
    pub fn open(store: &Store, kind: &str) -> Result<Self, PeopleError> {
        let plain = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
        if !(1..=32).contains(&kind.len()) || !kind.bytes().all(plain) {
            return Err(PeopleError::Kind);
        }
        Ok(Self { store: store.clone(), kind: kind.into(), trusted: Arc::default() })
    }

    /// Creates an account.
    ///
    /// # Errors
    ///
    /// If the name is taken, the name, the password or a role is invalid, or the store cannot be
    /// written. After [`StoreError::Unknown`] the account may exist.
    pub async fn create(
        &self,
        name: &str,
        password: &str,
        roles: &[&str],
    ) -> Result<Person, PeopleError> {
        let key = self.person_key(&fold(name)?);
        let (digest, roles) = (digest_of(password)?, checked(roles)?);
        // Check first, to avoid hashing a password needlessly.
        if self.store.get(&key).await?.is_some() {
            return Err(PeopleError::Taken);
        }
        let account = Account {
            name: name.to_owned(),
            roles,
            password: Passwords::shared().hash(digest).await?,
            stamp: Passwords::shared().random(),
        };
        let create = Txn::new().if_absent(&key).put(&key, &account.encode());
        if self.store.transact(&create).await?.succeeded {
            Ok(person(account))
        } else {
            Err(PeopleError::Taken)
        }
    }

    /// Signs in with a password.
    ///
    /// # Errors
    ///
    /// [`PeopleError::Refused`] when the password is wrong or the account does not exist; the two
    /// are not distinguished.
    pub async fn sign_in(&self, name: &str, password: &str) -> Result<Session, PeopleError> {
        self.sign_in_from("", name, password).await
    }

    /// As [`Self::sign_in`]. `source`, such as an address, scopes the throttling: wrong passwords
    /// from one source do not slow the same account at another.
    ///
    /// # Errors
    ///
    /// As [`Self::sign_in`].
    pub async fn sign_in_from(
        &self,
        source: &str,
        name: &str,
        password: &str,
    ) -> Result<Session, PeopleError> {
        let folded = fold(name).map_err(|_| PeopleError::Refused)?;
        for _ in 0..ATTEMPTS {
            let entry = self.check(source, &folded, password).await?;
            let session = Passwords::shared().random();
            let (tokens, txn) = self.tokens(session, &folded, &entry.account);
            let txn = txn.if_version(&self.person_key(&folded), entry.version);
            if self.store.transact(&txn).await?.succeeded {
                return Ok(tokens);
            }
        }
        Err(Busy.into())
    }

    /// Exchanges a refresh token for new tokens, which invalidates it.
    ///
    /// # Errors
    ///
    /// [`PeopleError::SignedOut`] when the session has ended. Reusing an old refresh token ends the
    /// session, because the token must have been copied.
    pub async fn refresh(&self, refresh_token: &str) -> Result<Session, PeopleError> {
        let token = Token::parse(refresh_token).filter(|token| token.use_ == Use::Refresh);
        let token = token.ok_or(PeopleError::SignedOut)?;
        let (session_key, spent_key) = (self.key("session", &token), self.key("spent", &token));
        for _ in 0..ATTEMPTS {
            let (entry, session) =
                tokio::try_join!(self.entry(&token.owner), self.store.get(&session_key))?;
            let (Some(entry), Some(session)) = (entry, session) else {
                return Err(PeopleError::SignedOut);
            };
            let stamp = entry.account.stamp;
            let is_current = is_of(&session, &token, stamp);
            if !is_current {
                // Read after the session, so that it includes the refresh that replaced the token.
                let spent = self.store.get(&spent_key).await?;
                if !spent.is_some_and(|spent| is_of(&spent, &token, stamp)) {
                    self.end(&token).await?;
                    return Err(PeopleError::SignedOut);
                }
            }
            let (tokens, txn) = self.tokens(token.session, &token.owner, &entry.account);
            let mut txn = txn
                .if_version(&session_key, session.version)
                .if_version(&self.person_key(&token.owner), entry.version);
            // Reusing a token does not extend its grace period.
            if is_current {
                txn = txn.put_for(&spent_key, &known(&token, stamp).encode(), SPENT_TTL);
            }
            if self.store.transact(&txn).await?.succeeded {
                return Ok(tokens);
            }
        }
        Err(Busy.into())
    }

    /// The account that an access token belongs to.
    ///
    /// # Errors
    ///
    /// [`PeopleError::SignedOut`] when the token is unknown or has expired.
    pub async fn who(&self, access_token: &str) -> Result<Person, PeopleError> {
        let mark = sha256(access_token.as_bytes());
        let trusted = self.trusted.lock().get(&mark).cloned();
        if let Some((asked, person)) = trusted
            && asked.elapsed() < TRUST
        {
            return Ok(person);
        }
        let asked = Instant::now();
        let token = Token::parse(access_token).filter(|token| token.use_ == Use::Access);
        let token = token.ok_or(PeopleError::SignedOut)?;
        let access_key = self.key("access", &token);
        let (entry, access) =
            tokio::try_join!(self.entry(&token.owner), self.store.get(&access_key))?;
        let found = match (entry, access) {
            (Some(Entry { account, .. }), Some(access))
                if is_of(&access, &token, account.stamp) =>
            {
                person(account)
            }
            _ => return Err(PeopleError::SignedOut),
        };
        let mut trusted = self.trusted.lock();
        if trusted.len() >= TRUSTED_MAX {
            trusted.retain(|_, (asked, _)| asked.elapsed() < TRUST);
        }
        if trusted.len() < TRUSTED_MAX {
            trusted.insert(mark, (asked, found.clone()));
        }
        Ok(found)
    }

    /// Ends the session of either of its tokens. An expired token is not an error.
    ///
    /// # Errors
    ///
    /// When the store can't be written.
    pub async fn sign_out(&self, token: &str) -> Result<(), PeopleError> {
        let Some(token) = Token::parse(token) else {
            return Ok(());
        };
        let key = match token.use_ {
            Use::Access => self.key("access", &token),
            Use::Refresh => self.key("session", &token),
        };
        let (entry, found) = tokio::try_join!(self.entry(&token.owner), self.store.get(&key))?;
        if let (Some(entry), Some(found)) = (entry, found)
            && is_of(&found, &token, entry.account.stamp)
        {
            self.end(&token).await?;
        }
        Ok(())
    }

    /// Changes a password. Ends all of the account's sessions, including this one.
    ///
    /// # Errors
    ///
    /// [`PeopleError::Refused`] when the old password is wrong.
    pub async fn change_password(
        &self,
        name: &str,
        old: &str,
        new: &str,
    ) -> Result<(), PeopleError> {
        let folded = fold(name).map_err(|_| PeopleError::Refused)?;
        let digest = digest_of(new)?;
        for _ in 0..ATTEMPTS {
            let Entry { account, version } = self.check("", &folded, old).await?;
            let account = Account {
                password: Passwords::shared().hash(digest).await?,
                stamp: Passwords::shared().random(),
                ..account
            };
            if self.replace(&folded, &account, version).await? {
                return Ok(());
            }
        }
        Err(Busy.into())
    }

    /// Sets a password without asking for the old one, for administrators. Ends all of the
    /// account's sessions.
    ///
    /// # Errors
    ///
    /// [`PeopleError::Unknown`] when no account has this name.
    pub async fn reset_password(&self, name: &str, new: &str) -> Result<(), PeopleError> {
        let digest = digest_of(new)?;
        let password = Passwords::shared().hash(digest).await?;
        let stamp = Passwords::shared().random();
        let reset = |account| Account { password: password.clone(), stamp, ..account };
        self.change(name, reset).await.map(drop)
    }

    /// Replaces an account's roles. Its sessions remain valid.
    ///
    /// # Errors
    ///
    /// [`PeopleError::Unknown`] when no account has this name.
    pub async fn set_roles(&self, name: &str, roles: &[&str]) -> Result<Person, PeopleError> {
        let roles = checked(roles)?;
        let set = |account| Account { roles: roles.clone(), ..account };
        self.change(name, set).await.map(person)
    }

    /// Looks up an account by name.
    ///
    /// # Errors
    ///
    /// When the store can't be read.
    pub async fn find(&self, name: &str) -> Result<Option<Person>, PeopleError> {
        let entry = self.entry(&fold(name)?).await?;
        Ok(entry.map(|entry| person(entry.account)))
    }

    /// Removes an account and returns whether it existed. Its sessions end, and its name becomes
    /// available.
    ///
    /// # Errors
    ///
    /// When the store can't be written.
    pub async fn remove(&self, name: &str) -> Result<bool, PeopleError> {
        let key = self.person_key(&fold(name)?);
        let existed = self.store.delete(&key).await?;
        self.distrust();
        Ok(existed)
    }

    async fn change(
        &self,
        name: &str,
        change: impl Fn(Account) -> Account,
    ) -> Result<Account, PeopleError> {
        let folded = fold(name)?;
        for _ in 0..ATTEMPTS {
            let entry = self.entry(&folded).await?.ok_or(PeopleError::Unknown)?;
            let account = change(entry.account);
            if self.replace(&folded, &account, entry.version).await? {
                return Ok(account);
            }
        }
        Err(Busy.into())
    }

    async fn replace(
        &self,
        folded: &str,
        account: &Account,
        version: u64,
    ) -> Result<bool, StoreError> {
        let key = self.person_key(folded);
        let txn = Txn::new().if_version(&key, version).put(&key, &account.encode());
        let is_replaced = self.store.transact(&txn).await?.succeeded;
        self.distrust();
        Ok(is_replaced)
    }

    /// Makes a change of an account or a session take effect in this process at once. Other
    /// processes notice it within [`TRUST`].
    fn distrust(&self) {
        self.trusted.lock().clear();
    }

    /// The account, if the password is right.
    async fn check(
        &self,
        source: &str,
        folded: &str,
        password: &str,
    ) -> Result<Entry, PeopleError> {
        let entry = self.entry(folded).await?;
        let digest = digest_of(password).map_err(|_| PeopleError::Refused)?;
        let attempt = Attempt { source, name: &self.person_key(folded), digest };
        let hashes = entry.iter().map(|it| Arc::from(&*it.account.password));
        let fits = Passwords::shared().check(attempt, hashes.collect()).await?;
        entry.filter(|_| fits.is_some()).ok_or(PeopleError::Refused)
    }

    async fn entry(&self, folded: &str) -> Result<Option<Entry>, StoreError> {
        let Some(found) = self.store.get(&self.person_key(folded)).await? else {
            return Ok(None);
        };
        let damaged = || StoreError::Failed {
            reason: format!("the account of {folded} is damaged, or of a newer version").into(),
        };
        let account = Account::decode(&found.value).ok_or_else(damaged)?;
        let version = found.version;
        Ok(Some(Entry { account, version }))
    }

    /// Creates a session's tokens, and the transaction that stores them.
    fn tokens(&self, session: [u8; 16], owner: &str, account: &Account) -> (Session, Txn) {
        let token = |use_| Token {
            use_,
            session,
            secret: Passwords::shared().random(),
            owner: owner.to_owned(),
        };
        let (access, refresh) = (token(Use::Access), token(Use::Refresh));
        let stored = |token| known(token, account.stamp).encode();
        let txn = Txn::new()
            .put_for(&self.key("access", &access), &stored(&access), ACCESS_LIFE)
            .put_for(&self.key("session", &refresh), &stored(&refresh), SESSION_LIFE);
        let tokens = Session {
            access_token: access.reveal(),
            refresh_token: refresh.reveal(),
            expires_in: ACCESS_LIFE,
        };
        (tokens, txn)
    }

    async fn end(&self, token: &Token) -> Result<(), StoreError> {
        let parts = ["access", "session", "spent"];
        let txn = parts.iter().fold(Txn::new(), |txn, part| txn.delete(&self.key(part, token)));
        self.store.transact(&txn).await?;
        self.distrust();
        Ok(())
    }

    fn person_key(&self, folded: &str) -> Vec<u8> {
        format!("accounts/{}/person/{folded}", self.kind).into_bytes()
    }

    fn key(&self, part: &str, token: &Token) -> Vec<u8> {
        format!("accounts/{}/{part}/{}", self.kind, token.session_name()).into_bytes()
    }
}

fn person(account: Account) -> Person {
    Person { name: account.name, roles: account.roles }
}

fn known(token: &Token, stamp: accounts::people::Stamp) -> Known {
    let digest = sha256(&token.secret);
    Known { digest, stamp }
}

/// Whether this is the token's stored record, and the password is unchanged.
fn is_of(found: &Found, token: &Token, stamp: accounts::people::Stamp) -> bool {
    Known::decode(&found.value) == Some(known(token, stamp))
}

/// The digest of a Unicode-normalized password.
fn digest_of(password: &str) -> Result<accounts::password::Digest, PeopleError> {
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return Err(PeopleError::Password);
    }
    let normal: String = password.nfc().collect();
    Ok(sha256(normal.as_bytes()))
}

fn checked(roles: &[&str]) -> Result<Vec<String>, PeopleError> {
    let is_role = |role: &&str| {
        (1..=ROLE_BYTES_MAX).contains(&role.len()) && !role.chars().any(char::is_control)
    };
    if roles.len() > ROLES_MAX || !roles.iter().all(is_role) {
        return Err(PeopleError::Role);
    }
    let mut roles: Vec<String> = roles.iter().map(|&role| role.to_owned()).collect();
    roles.sort_unstable();
    roles.dedup();
    Ok(roles)
}
