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
use kv::store::{Expected, Location, Store, StoreError};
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
        let store = Store::open(location).await?;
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
    pub(crate) async fn migrate(&self, dir: &Path, game: &Game) -> Result<(), StartError> {
        let (source, marker) = (dir.join(LOCAL_DIR), dir.join(MIGRATED_FILE));
        let Some((location, connection)) = &self.cluster else {
            return Ok(());
        };
        if !source.exists() || marker.exists() {
            return Ok(());
        }
        let target = connection.get_or_try_init(|| Backend::open(location)).await?;
        let source = Backend::open(&Location::Directory(source)).await?;
        let prefix = person_key("");
        for (key, found) in source.store.list(&prefix).await? {
            let folded = String::from_utf8_lossy(&key[prefix.len()..]);
            let Some(person) = source.people.find(&folded).await? else {
                continue;
            };
            let name = person.name;
            // A shared account opens the character that holds its name, wherever that was created.
            if game.is_name_held_elsewhere(&name) {
                tracing::warn!(
                    "the account of {name} is not migrated: a player of another region has this name"
                );
                continue;
            }
            let put = target.store.put_if(&key, &found.value, Expected::Absent);
            if put.await?.is_ok() {
                self.cache(&key, Some(&found.value)).await?;
            } else {
                tracing::warn!(
                    "the cluster already has an account for {name}: its password applies"
                );
            }
        }
        source.store.close().await?;
        Ok(files::replace(&marker, b"")?)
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
    pub(crate) async fn check(&self, source: &str, account: Account) -> Result<(), NotSigned> {
        let (Account::SignIn { name, .. } | Account::SignUp { name, .. }) = &account;
        let outage = match self.refresh(name).await {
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

    pub(crate) async fn change_password(&self, change: PasswordChange) -> Result<(), NotSigned> {
        let PasswordChange { name, old, new } = &change;
        let people = &self.refresh(name).await?.people;
        let changed = people.change_password(name, old, new).await;
        if matches!(changed, Ok(()) | Err(PeopleError::Store(_))) {
            self.refresh_after_write(name).await;
        }
        changed.map_err(refusal)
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
