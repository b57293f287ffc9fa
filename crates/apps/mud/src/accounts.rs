//! Player accounts: in the data directory, or in a cluster that all regions share.
//!
//! With a cluster, each account record that this region reads is copied to a local store. While the
//! cluster is unreachable, passwords are checked against that cache; sign-ups and password changes
//! are refused.
//!
//! A region that moves to a cluster copies its own accounts there once; see [`Accounts::migrate`].

use core::time::Duration;
use std::fs;
use std::path::Path;

use kv::accounts::{AccountStore, PeopleError};
use kv::store::{Expected, Location, Service, Store, StoreError};
use mud_core::{Account, Game, NotSigned, PasswordChange};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::supervisor::StartError;

const KIND: &str = "mud";

/// The region's own account store, in the data directory.
const LOCAL_DIR: &str = "accounts";

/// A file in the data directory that exists while the cluster has the accounts of [`LOCAL_DIR`].
const MIGRATED_FILE: &str = "accounts-migrated";

/// A cluster that does not answer a read within this time counts as unreachable.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Accounts {
    /// The accounts, or the cache of the cluster's.
    local: Backend,
    /// Connected on first use, so that an outage does not delay a restart.
    cluster: Option<(Location, OnceCell<Backend>)>,
}

#[derive(Debug)]
struct Backend {
    store: Store,
    people: AccountStore,
}

impl Backend {
    async fn open(location: &Location) -> Result<Self, StoreError> {
        let store = Store::open_for(&Service::GAME, location).await?;
        let people =
            AccountStore::open(&store, KIND).expect("the kind is three lower-case letters");
        Ok(Self { store, people })
    }

    async fn check(&self, source: &str, account: &Account) -> Result<(), PeopleError> {
        match account {
            Account::SignUp { name, password } => {
                self.people.create(name, password, &[]).await.map(drop)
            }
            Account::SignIn { name, password } => {
                match self.people.sign_in_from(source, name, password).await {
                    Err(PeopleError::Refused) if self.people.find(name).await?.is_none() => {
                        Err(PeopleError::Unknown)
                    }
                    outcome => outcome.map(drop),
                }
            }
        }
    }
}

impl Accounts {
    /// Opens the accounts. With `must_connect`, an unreachable cluster is an error: on a first
    /// start it is more likely a wrong address than an outage.
    pub(crate) async fn open(
        location: Option<Location>,
        dir: &Path,
        must_connect: bool,
    ) -> Result<Self, StartError> {
        let location = location.unwrap_or_else(|| Location::Directory(dir.join(LOCAL_DIR)));
        if matches!(location, Location::Directory(_)) {
            let local = Backend::open(&location).await?;
            // Accounts that are created from now on need another migration.
            if dir.join(MIGRATED_FILE).exists() {
                fs::remove_file(dir.join(MIGRATED_FILE))?;
            }
            return Ok(Self { local, cluster: None });
        }
        let connection = if must_connect { Some(Backend::open(&location).await?) } else { None };
        Ok(Self {
            local: Backend::open(&Location::Directory(dir.join("account-cache"))).await?,
            cluster: Some((location, OnceCell::new_with(connection))),
        })
    }

    /// Copies the accounts that the region created without a cluster to the cluster, unless that is
    /// done. It overwrites nothing, so an interrupted migration is repeated at the next start.
    ///
    /// An account whose name is taken becomes its character's own account. Later starts copy only
    /// those: an earlier release skipped them, and the region may learn of a namesake late.
    pub(crate) async fn migrate(&self, dir: &Path, game: &Game) -> Result<(), StartError> {
        let (source, marker) = (dir.join(LOCAL_DIR), dir.join(MIGRATED_FILE));
        if !self.are_shared() || !source.exists() {
            return Ok(());
        }
        let is_done = marker.exists();
        let source = Backend::open(&Location::Directory(source)).await?;
        let prefix = person_key("");
        for (key, found) in source.store.list(&prefix).await? {
            let folded = String::from_utf8_lossy(&key[prefix.len()..]);
            let Some(person) = source.people.find(&folded).await? else {
                continue;
            };
            let (name, record) = (&person.name, &found.value[..]);
            // A shared account opens the character that holds its name, wherever that was created.
            if !game.is_name_held_elsewhere(name) && (is_done || self.copy(&key, record).await?) {
                continue;
            }
            let copy = self.copy_as_own(game, name, record);
            if !is_done {
                copy.await?;
            } else if !matches!(timeout(READ_TIMEOUT, copy).await, Ok(Ok(()))) {
                tracing::warn!("cannot migrate the account of {name}: the next start tries again");
                break;
            }
        }
        source.store.close().await?;
        if !is_done {
            files::replace(&marker, b"")?;
        }
        Ok(())
    }

    /// Creates a record in the cluster. Returns false if that has another player's under this key.
    async fn copy(&self, key: &[u8], record: &[u8]) -> Result<bool, StoreError> {
        let (location, connection) = self.cluster.as_ref().expect("the accounts are shared");
        let target = &connection.get_or_try_init(|| Backend::open(location)).await?.store;
        if target.put_if(key, record, Expected::Absent).await?.is_ok()
            || target.get(key).await?.is_some_and(|it| it.value[..] == *record)
        {
            self.cache(key, Some(record)).await?;
            return Ok(true);
        }
        // If this region has used the cluster's account, its password has changed since the copy.
        Ok(self.local.store.get(key).await?.is_some())
    }

    /// Stores an account whose name is taken as the own account of its character.
    async fn copy_as_own(&self, game: &Game, name: &str, record: &[u8]) -> Result<(), StoreError> {
        let own = game.own_account_of_name(name).and_then(|it| ::accounts::name::fold(&it).ok());
        // Without a character, the account has nothing to lose.
        let Some(key) = own.map(|it| person_key(&it)) else { return Ok(()) };
        if self.local.store.get(&key).await?.is_none() && self.copy(&key, record).await? {
            tracing::info!("another player has the account {name}: both keep their passwords");
        }
        Ok(())
    }

    pub(crate) const fn are_shared(&self) -> bool {
        self.cluster.is_some()
    }

    pub(crate) async fn close(&self) -> Result<(), StoreError> {
        if let Some(cluster) = self.cluster.as_ref().and_then(|(_, it)| it.get()) {
            cluster.store.clone().close().await?;
        }
        self.local.store.clone().close().await
    }

    /// Signs a player in or up. Wrong passwords are throttled per `source`, the client's address.
    /// `own` is the character's own account, which takes precedence if it exists.
    pub(crate) async fn check(
        &self,
        source: &str,
        mut account: Account,
        own: Option<String>,
    ) -> Result<(), NotSigned> {
        let (Account::SignIn { name, .. } | Account::SignUp { name, .. }) = &mut account;
        let backend = self.resolve(name, own).await?;
        let (Account::SignIn { name, .. } | Account::SignUp { name, .. }) = &account;
        let outage = match backend {
            Ok(backend) => match backend.check(source, &account).await {
                Err(PeopleError::Store(error)) if self.are_shared() => unreachable(&error),
                Ok(()) if matches!(account, Account::SignUp { .. }) => {
                    self.refresh_after_write(name).await;
                    return Ok(());
                }
                outcome => return outcome.map_err(refusal),
            },
            Err(outage) => outage,
        };
        if matches!(account, Account::SignUp { .. }) {
            return Err(outage);
        }
        match self.local.check(source, &account).await {
            Err(PeopleError::Unknown) => Err(outage),
            outcome => outcome.map_err(refusal),
        }
    }

    /// Changes a password. `own` is as in [`Self::check`].
    pub(crate) async fn change_password(
        &self,
        mut change: PasswordChange,
        own: Option<String>,
    ) -> Result<(), NotSigned> {
        let people = &self.resolve(&mut change.name, own).await??.people;
        let PasswordChange { name, old, new } = &change;
        let changed = people.change_password(name, old, new).await;
        if matches!(changed, Ok(()) | Err(PeopleError::Store(_))) {
            self.refresh_after_write(name).await;
        }
        changed.map_err(refusal)
    }

    /// Replaces `name` with `own` if that account exists, and returns the outcome of
    /// [`Self::refresh`] for it. The outer error means that the cache cannot answer either.
    async fn resolve(
        &self,
        name: &mut String,
        own: Option<String>,
    ) -> Result<Result<&Backend, NotSigned>, NotSigned> {
        if let Some(own) = own.filter(|_| self.are_shared()) {
            let backend = self.refresh(&own).await;
            let people = &backend.as_ref().copied().unwrap_or(&self.local).people;
            if people.find(&own).await.map_err(refusal)?.is_some() {
                *name = own;
                return Ok(backend);
            }
            if backend.is_err() {
                return Ok(backend);
            }
        }
        Ok(self.refresh(name).await)
    }

    /// Brings the cached record of a name up to date, and returns the authoritative store.
    async fn refresh(&self, name: &str) -> Result<&Backend, NotSigned> {
        let Some((location, connection)) = &self.cluster else {
            return Ok(&self.local);
        };
        let folded = ::accounts::name::fold(name).map_err(|error| refusal(error.into()))?;
        let key = person_key(&folded);
        let read = async {
            let cluster = connection.get_or_try_init(|| Backend::open(location)).await?;
            Ok::<_, StoreError>((cluster, cluster.store.get(&key).await?))
        };
        let read = timeout(READ_TIMEOUT, read).await.map_err(|error| unreachable(&error))?;
        let (cluster, found) = read.map_err(|error| unreachable(&error))?;
        if let Err(error) = self.cache(&key, found.as_ref().map(|it| &it.value[..])).await {
            tracing::warn!("cannot cache the account of {name}: {error}");
        }
        Ok(cluster)
    }

    async fn refresh_after_write(&self, name: &str) {
        if self.refresh(name).await.is_err() {
            tracing::warn!("the cached account of {name} is stale until their next sign-in");
        }
    }

    async fn cache(&self, key: &[u8], record: Option<&[u8]>) -> Result<(), StoreError> {
        let store = &self.local.store;
        let cached = store.get(key).await?;
        match record {
            _ if cached.as_ref().map(|it| &it.value[..]) == record => Ok(()),
            Some(record) => store.put(key, record).await.map(drop),
            None => store.delete(key).await.map(drop),
        }
    }
}

fn person_key(folded: &str) -> Vec<u8> {
    format!("accounts/{KIND}/person/{folded}").into_bytes()
}

/// Logs the cause, which may name addresses, and gives players the short version.
fn unreachable(cause: &dyn core::fmt::Display) -> NotSigned {
    tracing::warn!("the account database is unreachable: {cause}");
    NotSigned::Later("the account database is unreachable".to_owned())
}

fn refusal(error: PeopleError) -> NotSigned {
    match error {
        PeopleError::Refused => NotSigned::Wrong,
        PeopleError::Unknown => NotSigned::Elsewhere,
        PeopleError::Taken => NotSigned::Taken,
        PeopleError::Store(error) => unreachable(&error),
        error => NotSigned::Later(error.to_string()),
    }
}
