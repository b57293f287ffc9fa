//! The state of one Redis connection: authentication, authorization and connection commands.

use std::sync::Arc;

use accounts::rules::Denied;
use bytes::BytesMut;
use kv_commands::arguments::{is, quoted};
use kv_commands::hello::{
    Hello, NO_PASSWORD, REDIS_VERSION, UNAUTHENTICATED, WRONG_PASSWORD, write_greeting,
};
use kv_commands::{CommandError, Flags, acl, write_list};
use resp::{Encoder, Protocol, Request, parse_i64};

use crate::commands::{Command, Kind, NOT_AN_INTEGER, SYNTAX, permit, wrong_arity};
use crate::introspection;
use crate::local::{Acl, Client, Introspection, Local};
use crate::pipeline::Pipeline;
use crate::queue::Entry;
use crate::settings::Settings;
use crate::transaction::Transaction;
use crate::users::{Account, DEFAULT_USER, Login, Proof, Users};

/// The longest client name, library name or library version.
const LABEL_BYTES_MAX: usize = 1_024;

const QUEUED: &[u8] = b"+QUEUED\r\n";
const DISCARDED: &str = "EXECABORT Transaction discarded because of";

/// One connection.
#[derive(Debug)]
pub struct Session {
    id: u64,
    address: String,
    protocol: Protocol,
    /// The client's name, library name and library version.
    labels: [String; 3],
    users: Arc<Users>,
    /// The login of a new connection.
    initial: Login,
    login: Login,
    account: Option<Arc<Account>>,
    /// Between a `MULTI` and its `EXEC` or `DISCARD`.
    transaction: Option<Transaction>,
    settings: Arc<Settings>,
    /// The options of a `HELLO` that waits for its password to be verified.
    hello: Option<(Protocol, Option<String>)>,
}

/// What to do with a request.
#[derive(Debug)]
pub enum Route {
    /// It was added to the pipeline.
    Queued,
    /// Run the pipeline, then call [`Session::answer`].
    Local(Command),
    /// Run the pipeline, then send this error.
    Error(String),
}

/// The part of a command that needs the connection's environment.
#[derive(Debug, Eq, PartialEq)]
pub enum Action<'a> {
    /// The reply has been written.
    Done,
    /// Send the replies, and close the connection.
    Close,
    /// Verify a user name and a password, then call [`Session::signed_in`].
    SignIn(&'a [u8], &'a [u8]),
    /// Apply rules to a user, and reply.
    SetUser(&'a [u8], Vec<Vec<u8>>),
    /// Remove users, and reply with their number.
    RemoveUsers(Vec<&'a [u8]>),
    /// Reply with this many random hexadecimal digits.
    Random(usize),
    /// Reply with [`Info::write`](crate::Info::write).
    Info,
}

impl Session {
    /// A new connection from an address.
    #[must_use]
    pub fn new(id: u64, address: String, login: Login, users: Arc<Users>) -> Self {
        Self {
            id,
            address,
            protocol: Protocol::Resp2,
            labels: Default::default(),
            account: users.admit(&login),
            users,
            initial: login.clone(),
            login,
            transaction: None,
            settings: Arc::default(),
            hello: None,
        }
    }

    /// Applies the listener's settings.
    #[must_use]
    pub fn with_settings(self, settings: Arc<Settings>) -> Self {
        Self { settings, ..self }
    }

    /// The memory of the open transaction.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |it| it.queue.bytes())
    }

    /// Makes the open transaction fail, because one of its requests was refused.
    pub fn fail_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.fail();
        }
    }

    /// The protocol version of replies.
    #[must_use]
    pub const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Whether the client has the permissions of some user.
    #[must_use]
    pub const fn is_authenticated(&self) -> bool {
        self.account.is_some()
    }

    /// Applies a new set of users. Returns false if the client's credentials have been revoked, so
    /// that the connection must be closed. A client that has presented none may still authenticate.
    pub fn refresh(&mut self, users: Arc<Users>) -> bool {
        let had_account = self.is_authenticated();
        let account = users.admit(&self.login);
        if !self.account.as_ref().zip(account.as_ref()).is_some_and(|(old, new)| old.is_same(new)) {
            // Its commands were authorized by the old rules.
            self.fail_transaction();
        }
        (self.account, self.users) = (account, users);
        let is_anonymous = self.login.proof == Proof::Trusted && *self.login.name == *DEFAULT_USER;
        self.is_authenticated() || !had_account || is_anonymous
    }

    /// Keeps a client authenticated after it has changed its own password.
    pub fn changed(&mut self, account: &Account) {
        if let Some(hash) = account.user.passwords.last()
            && account.name == self.login.name
            && matches!(self.login.proof, Proof::Trusted | Proof::Password(_))
            && self.account.as_ref().is_some_and(|old| old.user.passwords != account.user.passwords)
        {
            self.login.proof = Proof::Password((**hash).into());
        }
    }

    /// Authorizes a request that has at least one word.
    pub fn route(&mut self, request: &Request<'_>, pipeline: &mut Pipeline) -> Route {
        self.try_route(request, pipeline).unwrap_or_else(|error| {
            self.fail_transaction();
            Route::Error(error)
        })
    }

    #[inline]
    fn try_route(
        &mut self,
        request: &Request<'_>,
        pipeline: &mut Pipeline,
    ) -> Result<Route, String> {
        let command = Command::of(request)?;
        if pipeline.waiting() == 0 {
            pipeline.protocol = self.protocol;
            pipeline.restricted = self.account.clone().filter(|it| !it.is_unrestricted());
            // Connections would contend for the reference count.
            if !pipeline.settings.as_ref().is_some_and(|it| Arc::ptr_eq(it, &self.settings)) {
                pipeline.settings = Some(Arc::clone(&self.settings));
            }
        }
        if let Kind::Local(local) = command.kind() {
            return self.route_local((command, local), request, pipeline);
        }
        self.check(command, request)?;
        match &mut self.transaction {
            None => pipeline.queue.push_request(command, request),
            Some(transaction) => {
                transaction.push(Entry::Command(command), request.iter().skip(1))?;
                pipeline.push_reply(QUEUED);
            }
        }
        Ok(Route::Queued)
    }

    /// The replies within a transaction join the pipeline, so that several transactions share one
    /// run.
    fn route_local(
        &mut self,
        (command, local): (Command, Local),
        request: &Request<'_>,
        pipeline: &mut Pipeline,
    ) -> Result<Route, String> {
        let checked = self.check(command, request);
        match (local, &mut self.transaction) {
            // If `MULTI` itself failed, the commands of a client that has not waited for its reply
            // would run one by one. `EXEC` fails instead.
            (Local::Multi, None) if self.account.is_some() => {
                self.transaction =
                    Some(Transaction { is_failed: checked.is_err(), ..Transaction::default() });
                pipeline.push_reply(b"+OK\r\n");
            }
            (_, None) => return checked.map(|()| Route::Local(command)),
            (Local::Discard | Local::Quit | Local::Reset, _) => return Ok(Route::Local(command)),
            (Local::Multi, _) => {
                return Ok(Route::Error("ERR MULTI calls can not be nested".to_owned()));
            }
            (Local::Exec, Some(transaction)) => {
                let transaction = core::mem::take(transaction);
                self.transaction = None;
                checked.map_err(|error| format!("{DISCARDED}: {error}"))?;
                if transaction.is_failed {
                    return Err(format!("{DISCARDED} previous errors."));
                }
                transaction.submit(&mut pipeline.queue);
            }
            (Local::Ping | Local::Echo | Local::Select | Local::Unwatch, _) => {
                checked?;
                let mut reply = BytesMut::new();
                self.answer(command, request, &mut Encoder::new(&mut reply, self.protocol));
                self.transaction.get_or_insert_default().push(Entry::Reply, [&*reply])?;
                pipeline.push_reply(QUEUED);
            }
            _ => return Err("ERR Command not allowed inside a transaction".to_owned()),
        }
        Ok(Route::Queued)
    }

    /// Refuses a request while the region cannot serve this client. A transaction still begins and
    /// ends, so that none of its commands runs if the region recovers in the middle.
    pub fn refuse(&mut self, request: &Request<'_>, error: String) -> Route {
        let is_open = self.transaction.is_some();
        match Command::of(request).map(|it| (it, it.kind())) {
            Ok((command, Kind::Local(Local::Multi))) if !is_open => Route::Local(command),
            Ok((command, Kind::Local(Local::Discard | Local::Quit | Local::Reset))) if is_open => {
                Route::Local(command)
            }
            Ok((_, Kind::Local(Local::Exec))) if is_open => {
                self.transaction = None;
                Route::Error(format!("{DISCARDED}: {error}"))
            }
            _ => {
                self.fail_transaction();
                Route::Error(error)
            }
        }
    }

    #[inline]
    fn check(&self, command: Command, request: &Request<'_>) -> Result<(), String> {
        if command.spec().flags.has(Flags::NO_AUTH) {
            return Ok(());
        }
        let account = self.account.as_deref().ok_or("NOAUTH Authentication required.")?;
        permit(Some(account).filter(|it| !it.is_unrestricted()), &self.settings, command, request)
    }

    /// Answers a command that [`route`](Self::route) has left to the session.
    pub fn answer<'a>(
        &mut self,
        command: Command,
        request: &Request<'a>,
        out: &mut Encoder<'_>,
    ) -> Action<'a> {
        let answered = self.try_answer(command, request, out);
        answered.unwrap_or_else(|error| {
            out.error(&error);
            Action::Done
        })
    }

    /// Completes an `AUTH` or `HELLO`. `login` is absent if the credentials were wrong.
    pub fn signed_in(&mut self, login: Option<Login>, out: &mut Encoder<'_>) {
        let hello = self.hello.take();
        let account = login.as_ref().and_then(|login| self.users.admit(login));
        let (Some(login), Some(_)) = (login, &account) else {
            return out.error(WRONG_PASSWORD.text());
        };
        (self.login, self.account) = (login, account);
        match hello {
            Some((protocol, name)) => self.greet(protocol, name, out),
            None => out.ok(),
        }
    }

    fn try_answer<'a>(
        &mut self,
        command: Command,
        request: &Request<'a>,
        out: &mut Encoder<'_>,
    ) -> Result<Action<'a>, String> {
        let Kind::Local(local) = command.kind() else {
            return Err(CommandError::NO_REPLY.into());
        };
        match local {
            Local::Auth => return self.auth(request),
            Local::Hello => return self.hello(request, out),
            Local::Info => return Ok(Action::Info),
            Local::Quit => {
                out.ok();
                return Ok(Action::Close);
            }
            Local::Ping => match request.get(1) {
                _ if request.len() > 2 => return Err(wrong_arity(command.spec().name)),
                Some(message) => out.bulk(message),
                None => out.simple("PONG"),
            },
            Local::Echo => out.bulk(&request[1]),
            Local::Select => match parse_i64(&request[1]).ok_or(NOT_AN_INTEGER)? {
                0 => out.ok(),
                _ => return Err("ERR DB index is out of range".to_owned()),
            },
            Local::Reset => {
                let (address, users) = (self.address.clone(), Arc::clone(&self.users));
                let fresh = Self::new(self.id, address, self.initial.clone(), users);
                *self = fresh.with_settings(Arc::clone(&self.settings));
                out.simple("RESET");
            }
            Local::Multi => {
                self.transaction = Some(Transaction { is_failed: true, ..Transaction::default() });
                out.ok();
            }
            Local::Exec => return Err("ERR EXEC without MULTI".to_owned()),
            Local::Discard if self.transaction.take().is_none() => {
                return Err("ERR DISCARD without MULTI".to_owned());
            }
            Local::Discard | Local::Unwatch => out.ok(),
            Local::ConfigGet => introspection::config(request, self.settings.memory_bytes_max, out),
            Local::Acl(what) => return self.acl(what, request, out),
            Local::Client(what) => self.client(what, request, out)?,
            Local::Command(what) => introspection::command(what, request, out),
            Local::Container => introspection::command(Introspection::Info, request, out),
        }
        Ok(Action::Done)
    }

    fn auth<'a>(&mut self, request: &Request<'a>) -> Result<Action<'a>, String> {
        self.hello = None;
        let default = self.users.get(DEFAULT_USER);
        match (request.get(1), request.get(2), request.len()) {
            (_, None, _) if default.is_some_and(|it| it.user.needs_no_password) => {
                Err(NO_PASSWORD.into())
            }
            (Some(password), None, _) => Ok(Action::SignIn(DEFAULT_USER, password)),
            (Some(name), Some(password), 3) => Ok(Action::SignIn(name, password)),
            _ => Err(SYNTAX.to_owned()),
        }
    }

    fn hello<'a>(
        &mut self,
        request: &Request<'a>,
        out: &mut Encoder<'_>,
    ) -> Result<Action<'a>, String> {
        let Hello { protocol, name, credentials } =
            Hello::parse(request.iter().skip(1), self.protocol, label)?;
        if let Some((user, password)) = credentials {
            self.hello = Some((protocol, name));
            return Ok(Action::SignIn(user, password));
        }
        if !self.is_authenticated() {
            return Err(UNAUTHENTICATED.into());
        }
        self.greet(protocol, name, out);
        Ok(Action::Done)
    }

    fn greet(&mut self, protocol: Protocol, name: Option<String>, out: &mut Encoder<'_>) {
        self.protocol = protocol;
        if let Some(name) = name {
            self.labels[0] = name;
        }
        write_greeting(protocol, REDIS_VERSION, self.id, out);
    }

    fn acl<'a>(
        &self,
        what: Acl,
        request: &Request<'a>,
        out: &mut Encoder<'_>,
    ) -> Result<Action<'a>, String> {
        let (users, name) = (&self.users, request.get(2).unwrap_or_default());
        match what {
            Acl::SetUser => {
                let rules = request.iter().skip(3).map(<[u8]>::to_vec);
                return Ok(Action::SetUser(name, rules.collect()));
            }
            Acl::DelUser => return Ok(Action::RemoveUsers(request.iter().skip(2).collect())),
            Acl::GenPass => {
                let invalid = || format!("ERR a password has 1 to {} bits", acl::BITS_MAX);
                return acl::password_digits(request)?.map(Action::Random).ok_or_else(invalid);
            }
            Acl::Cat => acl::write_categories(Command::all().map(Command::spec), request, out)?,
            Acl::GetUser => acl::write_user(users.get(name).map(|it| &it.user), out),
            Acl::DryRun => {
                let unknown = || format!("ERR User '{}' not found", quoted(name));
                dry_run(users.get(name).ok_or_else(unknown)?, &request.skip(3), out)?;
            }
            Acl::Users => write_list(users.iter().map(|it| &it.name), out),
            Acl::List => write_list(users.iter().map(|it| acl::line(&it.name, &it.user)), out),
            Acl::WhoAmI => out.optional_bulk(self.account.as_ref().map(|it| &*it.name)),
        }
        Ok(Action::Done)
    }

    fn client(
        &mut self,
        what: Client,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), String> {
        let [client, library, version] = &self.labels;
        match what {
            Client::Id => out.integer(self.id.cast_signed()),
            Client::GetName => {
                out.optional_bulk(Some(client.as_bytes()).filter(|it| !it.is_empty()));
            }
            Client::Info => {
                let user = self.account.as_ref().map(|it| quoted(&it.name));
                let text = format!(
                    "id={} addr={} name={client} db=0 user={} resp={} lib-name={library} \
                     lib-ver={version}\n",
                    self.id,
                    self.address,
                    user.unwrap_or_default(),
                    if self.protocol == Protocol::Resp3 { 3 } else { 2 },
                );
                out.verbatim(*b"txt", text.as_bytes());
            }
            Client::SetLabel => {
                let (at, word) = match request.get(3) {
                    None => (0, &request[2]),
                    Some(word) if is(&request[2], "LIB-NAME") => (1, word),
                    Some(word) if is(&request[2], "LIB-VER") => (2, word),
                    Some(_) => {
                        return Err(format!("ERR Unrecognized option '{}'", quoted(&request[2])));
                    }
                };
                self.labels[at] = label(word)?;
                out.ok();
            }
        }
        Ok(())
    }
}

fn dry_run(account: &Account, request: &Request<'_>, out: &mut Encoder<'_>) -> Result<(), String> {
    let command = Command::of(request)?;
    match account.check(command.0, request.get(1), command.keys(request)) {
        Ok(()) => out.ok(),
        Err(Denied::Key(at)) => {
            let (user, key) = (quoted(&account.name), quoted(&request[at]));
            out.bulk(
                format!("User {user} has no permissions to access the '{key}' key").as_bytes(),
            );
        }
        Err(denied) => out.bulk(account.explain(command.spec().name, denied).as_bytes()),
    }
    Ok(())
}

fn label(word: &[u8]) -> Result<String, CommandError> {
    if word.len() > LABEL_BYTES_MAX {
        return Err(CommandError::new(format!("ERR a name has at most {LABEL_BYTES_MAX} bytes")));
    }
    if !word.iter().all(u8::is_ascii_graphic) {
        let error = "ERR Client names cannot contain spaces, newlines or special characters.";
        return Err(CommandError::fixed(error));
    }
    Ok(String::from_utf8_lossy(word).into_owned())
}
