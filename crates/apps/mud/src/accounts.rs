//! Player accounts: in the data directory, or in a cluster that all regions share.
//!
//! With a cluster, each account record that this region reads is copied to a local store. While the
//! cluster is unreachable, passwords are checked against that cache; sign-ups and password changes
//! are refused.

use core::time::Duration;
use std::path::Path;

use kv::accounts::{People, PeopleError};
use kv::store::{Location, Store, StoreError};
use mud_core::{Account, NotSigned, PasswordChange};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::supervisor::StartError;

const KIND: &str = "mud";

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
    people: People,
}

impl Backend {
    async fn open(location: &Location) -> Result<Self, StoreError> {
        let store = Store::open(location).await?;
        let people = People::open(&store, KIND).expect("the kind is three lower-case letters");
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
        let location = location.unwrap_or_else(|| Location::Directory(dir.join("accounts")));
        if matches!(location, Location::Directory(_)) {
            let local = Backend::open(&location).await?;
            return Ok(Self {
                local,
                cluster: None,
            });
        }
        let connection = if must_connect {
            Some(Backend::open(&location).await?)
        } else {
            None
        };
        Ok(Self {
            local: Backend::open(&Location::Directory(dir.join("account-cache"))).await?,
            cluster: Some((location, OnceCell::new_with(connection))),
        })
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
        people
            .change_password(name, old, new)
            .await
            .map_err(refusal)?;
        self.refresh_after_write(name).await;
        Ok(())
    }

    /// Brings the cached record of a name up to date, and returns the authoritative store.
    async fn refresh(&self, name: &str) -> Result<&Backend, NotSigned> {
        let Some((location, connection)) = &self.cluster else {
            return Ok(&self.local);
        };
        let folded = ::accounts::name::fold(name).map_err(|error| refusal(error.into()))?;
        let key = format!("accounts/{KIND}/person/{folded}").into_bytes();
        let read = async {
            let cluster = connection
                .get_or_try_init(|| Backend::open(location))
                .await?;
            Ok::<_, StoreError>((cluster, cluster.store.get(&key).await?))
        };
        let read = timeout(READ_TIMEOUT, read)
            .await
            .map_err(|error| unreachable(&error))?;
        let (cluster, found) = read.map_err(|error| unreachable(&error))?;
        if let Err(error) = self
            .cache(&key, found.as_ref().map(|it| &it.value[..]))
            .await
        {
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
        error => NotSigned::Later(error.to_string()),
    }
}
