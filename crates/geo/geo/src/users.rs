//! Authentication for all client listeners, and user management.
//!
//! The users are replicated records. A task rereads them whenever the region's first actor reports
//! a change, so authentication never involves another region.

use std::sync::Arc;

use accounts::rules::User;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use geo_redis::{Account, DEFAULT_USER, Login, Proof, UserError, Users, catalogue};
use listen::Identity;
use listen::grpc::Peer;
use passwords::{Attempt, Busy, Edit, EditError, Passwords, Proofs, sha256};
use thiserror::Error;
use tokio::sync::{Mutex, mpsc, watch};

use crate::actors::{Mode, QueryMessage, Refusal};
use crate::local::Local;
use crate::security::Security;

/// The users of a region. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Authenticator(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    local: Local,
    security: Security,
    directory: watch::Sender<Directory>,
    /// Held from reading the users until they are published, so that the latest read wins.
    reading: Mutex<()>,
    /// Held during a change, so that each is checked against the result of the one before.
    changing: Mutex<()>,
}

/// The region's current view of the users.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    users: Arc<Users>,
    /// The reason why this view may be incomplete.
    doubt: Option<Refusal>,
    security: Security,
}

/// Whether a change expects its user to exist.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    Either,
    New,
    Present,
}

/// Why a client is not served.
#[derive(Clone, Debug, Error)]
pub(crate) enum Denial {
    #[error(
        "authentication is required: name a user and its password, or use a user's certificate"
    )]
    Anonymous,
    #[error("wrong user name or password, or the user is disabled")]
    Credentials,
    #[error("{0}")]
    Forbidden(String),
    #[error(transparent)]
    Busy(#[from] Busy),
    #[error(transparent)]
    Unavailable(#[from] Refusal),
}

/// Why users were not changed.
#[derive(Debug, Error)]
pub(crate) enum ChangeError {
    #[error("a user with this name already exists")]
    Exists,
    #[error("there is no user with this name")]
    Missing,
    #[error(transparent)]
    Edit(#[from] EditError),
    #[error(transparent)]
    User(#[from] UserError),
    #[error(transparent)]
    Store(#[from] Refusal),
}

/// A client of a gRPC or HTTP request. Its permissions are looked up for every check.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    authenticator: Authenticator,
    peer: Peer,
    login: Login,
}

impl Directory {
    /// The users that apply to a peer. A region that is still loading cannot know them all, and
    /// serves only local clients and node certificates, so that an operator can inspect it.
    pub(crate) fn users_for(&self, peer: &Peer) -> Result<&Arc<Users>, Refusal> {
        let is_operator =
            || peer.identity.as_deref() == Some(&Identity::Node) || self.security.is_trusted(peer);
        match &self.doubt {
            None => Ok(&self.users),
            Some(Refusal::Loading | Refusal::NameTaken) if is_operator() => Ok(&self.users),
            Some(refusal) => Err(refusal.clone()),
        }
    }
}

impl Authenticator {
    /// Refuses all clients until the first [`reload`](Self::reload).
    pub(crate) fn new(local: Local, security: Security) -> Self {
        let directory = Directory {
            users: Arc::default(),
            doubt: Some(Refusal::Starting),
            security: security.clone(),
        };
        Self(Arc::new(Shared {
            local,
            security,
            directory: watch::Sender::new(directory),
            reading: Mutex::default(),
            changing: Mutex::default(),
        }))
    }

    /// Keeps the users current, until the region stops.
    pub(crate) async fn follow(self) {
        // An actor that restarts drops its subscriber.
        loop {
            let (subscriber, mut changes) = mpsc::channel(1);
            let actor = self.0.local.actor();
            if actor.send(QueryMessage::WatchUsers(subscriber)).await.is_err()
                || actor.ask(QueryMessage::IsReady).await == Err(actors::AskError::Ended)
            {
                return;
            }
            self.reload().await;
            while changes.recv().await.is_some() {
                self.reload().await;
            }
        }
    }

    /// Rereads the users, and wakes the connections that depend on them.
    pub(crate) async fn reload(&self) {
        let _reading = self.0.reading.lock().await;
        let read = |mode| self.0.local.transact(mode, |keys| Users::read(keys.view()));
        let (users, doubt) = match read(Mode::Read).await {
            Ok(users) => (users, None),
            Err(doubt) => match read(Mode::Inspect).await {
                Ok(users) => (users, Some(doubt)),
                // The actor is restarting or has stopped. The users remain as they were.
                Err(_) => return,
            },
        };
        let users = Arc::new(users);
        let before = self.0.directory.send_replace(Directory {
            users: Arc::clone(&users),
            doubt,
            security: self.0.security.clone(),
        });
        for account in before.users.iter() {
            let kept = users.get(&account.name).map(|it| &it.user.passwords);
            let hashes = account.user.passwords.iter();
            let gone = hashes.filter(|hash| kept.is_none_or(|kept| !kept.contains(hash)));
            gone.for_each(|hash| Proofs::shared().forget(hash));
        }
    }

    pub(crate) fn security(&self) -> &Security {
        &self.0.security
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Directory> {
        self.0.directory.subscribe()
    }

    pub(crate) fn users(&self) -> Arc<Users> {
        Arc::clone(&self.0.directory.borrow().users)
    }

    /// The login of a peer that has sent no password.
    pub(crate) fn login_of(&self, peer: &Peer) -> Login {
        let (name, proof) = match peer.identity.as_deref() {
            Some(Identity::Client(name)) if self.0.security.is_trusted(peer) => {
                (&**name, Proof::TrustedCertificate)
            }
            Some(Identity::Client(name)) => (&**name, Proof::Certificate),
            Some(Identity::Node) => (DEFAULT_USER, Proof::Node),
            None if self.0.security.is_trusted(peer) => (DEFAULT_USER, Proof::Trusted),
            None => (DEFAULT_USER, Proof::None),
        };
        let name = name.into();
        Login { name, proof }
    }

    /// Verifies a password, subject to rate limiting. Returns `None` if it is wrong.
    pub(crate) async fn sign_in(
        &self,
        peer: &Peer,
        name: &[u8],
        password: &[u8],
    ) -> Result<Option<Login>, Busy> {
        let users = self.users();
        let mut login = Login { name: name.into(), proof: Proof::Trusted };
        if self.0.security.is_trusted(peer) && users.admit(&login).is_some() {
            return Ok(Some(login));
        }
        let account = users.get(name).filter(|account| account.user.is_on);
        let hashes = account.iter().flat_map(|account| &account.user.passwords);
        let hashes: Vec<Arc<str>> = hashes.map(|hash| Arc::from(&**hash)).collect();
        let source = peer.address.map(|address| address.ip().to_string());
        let attempt = Attempt {
            source: source.as_deref().unwrap_or_default(),
            name,
            digest: sha256(password),
        };
        let Some(at) = Passwords::shared().check(attempt, hashes.clone()).await? else {
            return Ok(None);
        };
        login.proof = Proof::Password(Arc::clone(&hashes[at]));
        Ok(Some(login))
    }

    /// Identifies the client of a request by its connection and its `Authorization` header.
    pub(crate) async fn identify(
        &self,
        peer: Peer,
        header: Option<&[u8]>,
    ) -> Result<Caller, Denial> {
        let are_in_use = self.0.directory.borrow().users_for(&peer)?.are_in_use();
        // Without users the header is ignored, so clients can get their credentials first.
        let login = match header.filter(|_| are_in_use) {
            None => self.login_of(&peer),
            Some(header) => {
                let (name, password) = basic(header).ok_or(Denial::Credentials)?;
                let login = self.sign_in(&peer, &name, &password).await?;
                login.ok_or(Denial::Credentials)?
            }
        };
        let caller = Caller { authenticator: self.clone(), peer, login };
        caller.account()?;
        Ok(caller)
    }

    /// Creates or changes a user with the rules of `ACL SETUSER`.
    pub(crate) async fn set_user(
        &self,
        name: &[u8],
        rules: Vec<Vec<u8>>,
        scope: Scope,
    ) -> Result<Arc<Account>, ChangeError> {
        let edit = Edit::prepare(name, rules).await?;
        let _changing = self.0.changing.lock().await;
        let users = self.current().await?;
        let user = match (users.get(name), scope) {
            (Some(_), Scope::New) if name != DEFAULT_USER => return Err(ChangeError::Exists),
            (Some(account), _) => account.user.clone(),
            (None, Scope::Present) => return Err(ChangeError::Missing),
            (None, _) => User::new(catalogue()),
        };
        let user = edit.apply(catalogue(), user).await?;
        let (owned, random) = (name.to_vec(), Passwords::shared().random());
        let local = &self.0.local;
        let put = local.transact(Mode::Write, move |keys| users.put(keys, &owned, &user, random));
        put.await??;
        self.reload().await;
        self.users().get(name).cloned().ok_or(ChangeError::Missing)
    }

    /// Removes users, and returns how many existed.
    pub(crate) async fn remove_users(&self, names: Vec<Vec<u8>>) -> Result<usize, ChangeError> {
        let _changing = self.0.changing.lock().await;
        let removed = self.0.local.transact(Mode::Write, move |keys| {
            let names: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
            Users::read(keys.view()).remove(keys, &names)
        });
        let removed = removed.await??;
        self.reload().await;
        Ok(removed)
    }

    async fn current(&self) -> Result<Users, Refusal> {
        let local = &self.0.local;
        local.transact(Mode::Read, |keys| Users::read(keys.view())).await
    }
}

impl Caller {
    /// The client's account at this moment.
    pub(crate) fn account(&self) -> Result<Arc<Account>, Denial> {
        let directory = self.authenticator.0.directory.borrow();
        let account = directory.users_for(&self.peer)?.admit(&self.login);
        account.ok_or(match self.login.proof {
            Proof::Password(_) => Denial::Credentials,
            _ => Denial::Anonymous,
        })
    }

    /// Requires the permission for a Redis command on some keys.
    pub(crate) fn allow(&self, command: &str, keys: &[&[u8]]) -> Result<(), Denial> {
        (self.account()?.allow(command, keys)).map_err(Denial::Forbidden)
    }

    /// Requires the permission for a reading command on all keys with a prefix.
    pub(crate) fn allow_prefix(&self, command: &str, prefix: &[u8]) -> Result<(), Denial> {
        (self.account()?.allow_prefix(command, prefix)).map_err(Denial::Forbidden)
    }

    /// Returns when a check no longer passes.
    pub(crate) async fn revoked(&self, check: impl Fn(&Self) -> Result<(), Denial>) -> Denial {
        let mut directory = self.authenticator.subscribe();
        loop {
            if let Err(denial) = check(self) {
                return denial;
            }
            if directory.changed().await.is_err() {
                return Refusal::Gone.into();
            }
        }
    }
}

/// The name and password in an `Authorization: Basic` header.
fn basic(header: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, rest) = header.split_at_checked(6)?;
    let text = STANDARD.decode(rest.trim_ascii()).ok()?;
    let colon = text.iter().position(|byte| *byte == b':')?;
    let credentials = (text[..colon].to_vec(), text[colon + 1..].to_vec());
    scheme.eq_ignore_ascii_case(b"basic ").then_some(credentials)
}

#[cfg(test)]
mod tests {
    use listen::Reach;

    use super::*;

    #[test]
    fn a_loading_region_serves_only_local_clients_and_nodes() {
        let client = Identity::Client(b"ann"[..].into());
        for (address, identity, reach, is_served) in [
            ("127.0.0.1:1", None, Reach::Known, true),
            ("192.0.2.2:1", None, Reach::Known, false),
            ("192.0.2.2:1", Some(client), Reach::Known, false),
            ("192.0.2.2:1", Some(Identity::Node), Reach::Known, true),
            ("192.0.2.2:1", None, Reach::Anybody, true),
        ] {
            let peer = Peer {
                address: address.parse().ok(),
                local: "192.0.2.1:6001".parse().ok(),
                identity: identity.map(Arc::new),
            };
            let directory = Directory {
                users: Arc::default(),
                doubt: Some(Refusal::Loading),
                security: Security { reach, tls: None, quotas: None, owner: None },
            };
            assert_eq!(directory.users_for(&peer).is_ok(), is_served, "{peer:?}");
        }
    }
}
