//! The state of one Redis connection: authentication, authorization and connection commands.

use std::sync::Arc;

use bytes::BytesMut;
use geo_core::KEY_BYTES_MAX;
use resp::{Encoder, Protocol, Request, parse_i64};

use crate::commands::{Command, Kind, NOT_AN_INTEGER, SYNTAX, is, quoted, refusal, wrong_arity};
use crate::introspection::{self, REDIS_VERSION};
use crate::pipeline::Pipeline;
use crate::queue::Entry;
use crate::settings::Settings;
use crate::transaction::Transaction;
use crate::users::{Account, DEFAULT_USER, Login, Proof, Users};
use crate::{RESERVED, acl, is_reserved};

/// The longest client name, library name or library version.
const LABEL_BYTES_MAX: usize = 1_024;

/// Commands that need neither authentication nor permission.
const OPEN: [&str; 4] = ["auth", "hello", "quit", "reset"];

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

    /// Applies the listener's settings. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn with_settings(self, settings: Arc<Settings>) -> Self {
        Self { settings, ..self }
    }

    /// The memory of the open transaction. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |it| it.queue.bytes())
    }

    /// Makes the open transaction fail, because one of its requests was refused. Internal.
    #[doc(hidden)]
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
        let is_local = matches!(command.spec().kind, Kind::Local | Kind::Container);
        if is_local {
            return self.route_local(command, request, pipeline);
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
        command: Command,
        request: &Request<'_>,
        pipeline: &mut Pipeline,
    ) -> Result<Route, String> {
        let checked = self.check(command, request);
        match (command.spec().name, &mut self.transaction) {
            // If `MULTI` itself failed, the commands of a client that has not waited for its reply
            // would run one by one. `EXEC` fails instead.
            ("multi", None) if self.account.is_some() => {
                self.transaction =
                    Some(Transaction { is_failed: checked.is_err(), ..Transaction::default() });
                pipeline.push_reply(b"+OK\r\n");
            }
            (_, None) => return checked.map(|()| Route::Local(command)),
            ("discard" | "quit" | "reset", _) => return Ok(Route::Local(command)),
            ("multi", _) => {
                return Ok(Route::Error("ERR MULTI calls can not be nested".to_owned()));
            }
            ("exec", Some(transaction)) => {
                let transaction = core::mem::take(transaction);
                self.transaction = None;
                checked.map_err(|error| format!("{DISCARDED}: {error}"))?;
                if transaction.is_failed {
                    return Err(format!("{DISCARDED} previous errors."));
                }
                transaction.submit(&mut pipeline.queue);
            }
            ("ping" | "echo" | "select" | "unwatch", _) => {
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
        match Command::of(request).map(|it| (it, it.spec().name)) {
            Ok((command, "multi")) if !is_open => Route::Local(command),
            Ok((command, "discard" | "quit" | "reset")) if is_open => Route::Local(command),
            Ok((_, "exec")) if is_open => {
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
        let spec = command.spec();
        if matches!(spec.kind, Kind::Local) && OPEN.contains(&spec.name) {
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
        let answered = self.try_answer(command.spec().name, request, out);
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
            return out.error("WRONGPASS invalid username-password pair or user is disabled.");
        };
        (self.login, self.account) = (login, account);
        match hello {
            Some((protocol, name)) => self.greet(protocol, name, out),
            None => out.ok(),
        }
    }

    fn try_answer<'a>(
        &mut self,
        name: &str,
        request: &Request<'a>,
        out: &mut Encoder<'_>,
    ) -> Result<Action<'a>, String> {
        match name {
            "auth" => return self.auth(request),
            "hello" => return self.hello(request, out),
            "info" => return Ok(Action::Info),
            "quit" => {
                out.ok();
                return Ok(Action::Close);
            }
            "ping" => match request.get(1) {
                _ if request.len() > 2 => return Err(wrong_arity(name)),
                Some(message) => out.bulk(message),
                None => out.simple("PONG"),
            },
            "echo" => out.bulk(&request[1]),
            "select" => match parse_i64(&request[1]).ok_or(NOT_AN_INTEGER)? {
                0 => out.ok(),
                _ => return Err("ERR DB index is out of range".to_owned()),
            },
            "reset" => {
                let (address, users) = (self.address.clone(), Arc::clone(&self.users));
                let fresh = Self::new(self.id, address, self.initial.clone(), users);
                *self = fresh.with_settings(Arc::clone(&self.settings));
                out.simple("RESET");
            }
            "multi" => {
                self.transaction = Some(Transaction { is_failed: true, ..Transaction::default() });
                out.ok();
            }
            "exec" => return Err("ERR EXEC without MULTI".to_owned()),
            "discard" if self.transaction.take().is_none() => {
                return Err("ERR DISCARD without MULTI".to_owned());
            }
            "discard" | "unwatch" => out.ok(),
            "config|get" => introspection::config(request, self.settings.memory_bytes_max, out),
            "acl|whoami" => out.optional_bulk(self.account.as_ref().map(|it| &*it.name)),
            _ if name.starts_with("acl") => return acl::answer(&self.users, name, request, out),
            _ if name.starts_with("client") => self.client(name, request, out)?,
            _ => introspection::command(name, request, out),
        }
        Ok(Action::Done)
    }

    fn auth<'a>(&mut self, request: &Request<'a>) -> Result<Action<'a>, String> {
        self.hello = None;
        let default = self.users.get(DEFAULT_USER);
        match (request.get(1), request.get(2), request.len()) {
            (_, None, _) if default.is_some_and(|it| it.user.needs_no_password) => {
                Err("ERR AUTH <password> called without any password configured for the default \
                 user. Are you sure your configuration is correct?"
                    .to_owned())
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
        let protocol = match request.get(1).map(parse_i64) {
            None => self.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Err("NOPROTO unsupported protocol version".to_owned()),
            Some(None) => {
                return Err("ERR Protocol version is not an integer or out of range".to_owned());
            }
        };
        let (mut credentials, mut name) = (None, None);
        let mut words = request.iter().skip(2);
        while let Some(option) = words.next() {
            let invalid = || format!("ERR Syntax error in HELLO option '{}'", quoted(option));
            let word = words.next().ok_or_else(invalid)?;
            if is(option, "AUTH") {
                credentials = Some((word, words.next().ok_or_else(invalid)?));
            } else if is(option, "SETNAME") {
                name = Some(label(word)?);
            } else {
                return Err(invalid());
            }
        }
        if let Some((user, password)) = credentials {
            self.hello = Some((protocol, name));
            return Ok(Action::SignIn(user, password));
        }
        if !self.is_authenticated() {
            return Err("NOAUTH HELLO must be called with the client already authenticated, \
                        otherwise the HELLO <proto> AUTH <user> <pass> option can be used to \
                        authenticate the client and select the RESP protocol version at the same time"
                .to_owned());
        }
        self.greet(protocol, name, out);
        Ok(Action::Done)
    }

    fn greet(&mut self, protocol: Protocol, name: Option<String>, out: &mut Encoder<'_>) {
        self.protocol = protocol;
        if let Some(name) = name {
            self.labels[0] = name;
        }
        out.switch(protocol);
        out.map(7);
        for text in ["server", "redis", "version", REDIS_VERSION, "proto"] {
            out.bulk(text.as_bytes());
        }
        out.integer(self.version());
        out.bulk(b"id");
        out.integer(self.id.cast_signed());
        for text in ["mode", "standalone", "role", "master", "modules"] {
            out.bulk(text.as_bytes());
        }
        out.array(0);
    }

    const fn version(&self) -> i64 {
        match self.protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        }
    }

    fn client(
        &mut self,
        name: &str,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), String> {
        let [client, library, version] = &self.labels;
        match name {
            "client|id" => out.integer(self.id.cast_signed()),
            "client|getname" => {
                out.optional_bulk(Some(client.as_bytes()).filter(|it| !it.is_empty()));
            }
            "client|info" => {
                let user = self.account.as_ref().map(|it| quoted(&it.name));
                let text = format!(
                    "id={} addr={} name={client} db=0 user={} resp={} lib-name={library} \
                     lib-ver={version}\n",
                    self.id,
                    self.address,
                    user.unwrap_or_default(),
                    self.version(),
                );
                out.verbatim(*b"txt", text.as_bytes());
            }
            _ => {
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

/// Checks a request of a client or its script. `restricted` is the user, if it lacks any permission.
#[inline]
pub(crate) fn permit(
    restricted: Option<&Account>,
    settings: &Settings,
    command: Command,
    request: &Request<'_>,
) -> Result<(), String> {
    let spec = command.spec();
    if let Kind::Refused(reason) = spec.kind {
        return Err(refusal(&spec.name.to_ascii_uppercase(), reason));
    }
    if let Some(account) = restricted {
        let checked = account.check(command.0, request.get(1), command.keys(request));
        checked.map_err(|denied| format!("NOPERM {}", account.explain(spec.name, denied)))?;
        // This option reveals the old value.
        if spec.name == "set" && request.iter().skip(3).any(|word| is(word, "GET")) {
            account.allow("get", &[&request[1]]).map_err(|why| format!("NOPERM {why}"))?;
        }
    }
    if let Kind::Write(_) = spec.kind {
        if !settings.has_local_conditions {
            command.refuse_condition(request)?;
        }
        for (_, key) in command.keys(request) {
            if key.len() > KEY_BYTES_MAX {
                return Err(format!("ERR a key has at most {KEY_BYTES_MAX} bytes"));
            }
            if is_reserved(key) {
                return Err(format!("ERR keys that begin with {RESERVED} are read-only"));
            }
        }
    }
    Ok(())
}

fn label(word: &[u8]) -> Result<String, String> {
    if word.len() > LABEL_BYTES_MAX {
        return Err(format!("ERR a name has at most {LABEL_BYTES_MAX} bytes"));
    }
    if !word.iter().all(u8::is_ascii_graphic) {
        let error = "ERR Client names cannot contain spaces, newlines or special characters.";
        return Err(error.to_owned());
    }
    Ok(String::from_utf8_lossy(word).into_owned())
}
