//! The market's accounts: roles, passwords, sessions, and the party that each has in the records.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use kv::accounts::{AccountStore, PeopleError, Person, Session};
use kv::store::{Store, StoreError};
use market_core::member::join;
use market_core::{Party, Refusal};
use tokio::sync::Mutex;

use crate::counter::Counter;

/// The namespace of the market's accounts.
const KIND: &str = "market";
/// The role that may list items.
pub(crate) const SELLER: &str = "seller";
/// The administrator role, which may read the ledger.
pub(crate) const ADMIN: &str = "admin";

/// The reuse interval of a refresh token: tabs that open together send the same one, and get the
/// same new tokens.
const TOGETHER: Duration = Duration::from_secs(30);

/// The market's accounts and browser sessions.
#[derive(Debug)]
pub(crate) struct Visitors {
    pub(crate) people: AccountStore,
    renewed: Mutex<HashMap<String, (Instant, Session)>>,
    role_change: Mutex<()>,
}

impl Visitors {
    pub(crate) fn new(store: &Store) -> Result<Self, PeopleError> {
        Ok(Self {
            people: AccountStore::open(store, KIND)?,
            renewed: Mutex::default(),
            role_change: Mutex::default(),
        })
    }

    /// Creates an account.
    pub(crate) async fn join(
        &self,
        counter: &Counter,
        name: &str,
        password: &str,
        roles: &[&str],
    ) -> Result<Person, PeopleError> {
        let people = &self.people;
        if people.find(name).await?.is_some() {
            return Err(PeopleError::Taken);
        }
        let known = name.to_owned();
        let generation = counter.run(move |txn| join(txn, &known));
        let generation = generation
            .await
            .map_err(|refusal| StoreError::Unavailable { what: refusal.to_string().into() })?;
        let mark = format!("{GENERATION_PREFIX}{generation}");
        let mut roles = roles.to_vec();
        if generation > 1 {
            roles.push(&mark);
        }
        people.create(name, password, &roles).await
    }

    /// Gives an account the seller role, unless it has it.
    pub(crate) async fn make_seller(&self, name: &str) -> Result<(), PeopleError> {
        self.set_role(name, SELLER, true).await
    }

    /// Grants or revokes a role.
    pub(crate) async fn set_role(
        &self,
        name: &str,
        role: &str,
        is_held: bool,
    ) -> Result<(), PeopleError> {
        // Concurrent changes of one account conflict, and an import makes hundreds at once.
        let _turn = self.role_change.lock().await;
        let people = &self.people;
        let person = people.find(name).await?.ok_or(PeopleError::Unknown)?;
        if person.has_role(role) != is_held {
            let roles = person.roles.iter().map(String::as_str);
            let roles = roles.filter(|it| *it != role).chain(is_held.then_some(role));
            people.set_roles(name, &Vec::from_iter(roles)).await?;
        }
        Ok(())
    }

    /// Exchanges a refresh token for new tokens.
    pub(crate) async fn renew(&self, refresh: &str) -> Result<Session, PeopleError> {
        let mut renewed = self.renewed.lock().await;
        renewed.retain(|_, (at, _)| at.elapsed() < TOGETHER);
        if let Some((_, session)) = renewed.get(refresh) {
            return Ok(session.clone());
        }
        let session = self.people.refresh(refresh).await?;
        renewed.insert(refresh.to_owned(), (Instant::now(), session.clone()));
        Ok(session)
    }
}

/// The prefix of the role that holds an account's generation, if its name was used before.
const GENERATION_PREFIX: &str = "life-";

/// The party that an account has in the market's records.
pub(crate) fn party_of(person: &Person) -> Party {
    let mut roles = person.roles.iter();
    let generation = roles.find_map(|role| role.strip_prefix(GENERATION_PREFIX)?.parse().ok());
    Party::account_again(&person.name, generation.unwrap_or(1))
}

/// The minimum password length, which is the only strength requirement.
pub(crate) const PASSWORD_CHARS_MIN: usize = 8;

/// Checks that a new password is long enough.
pub(crate) fn check_password(password: &str) -> Result<(), Refusal> {
    if password.chars().count() < PASSWORD_CHARS_MIN {
        let why = format!("a password has at least {PASSWORD_CHARS_MIN} characters");
        return Err(Refusal::invalid(why));
    }
    Ok(())
}
