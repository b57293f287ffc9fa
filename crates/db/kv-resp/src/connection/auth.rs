//! Authentication and authorization of a connection.

use core::sync::atomic::Ordering;
use std::sync::Arc;

use accounts::commands::Categories;
use accounts::rules::{Asked, Denied};
use kv_commands::arguments::text;
use kv_commands::databases::{has_qualified_keys, used_without_keys};
use kv_commands::hello::{NO_PASSWORD, UNAUTHENTICATED, WRONG_PASSWORD};
use kv_commands::{Command, Control, Flags, Handler, Role, Spec};
use kv_core::database::split;
use kv_node::api::accounts::{
    Caller, DEFAULT_USER, Denied as Refused, Known, Scope, UserError, users,
};
use resp::Request;

use super::check::Denial;
use super::notices::Mode;
use super::output::Output;
use super::transaction::NOT_IN_TRANSACTION;
use super::{Connection, Next, Rejected, check};
use crate::clients::Client;
use crate::commands::{hello, hello_words};
use crate::denials::{Origin, Reason};
use crate::error::{CommandError, FromNode as _};
use crate::session::{Frontend, Session};

/// A client's user, and how current its permissions are.
pub(super) struct Auth {
    caller: Caller,
    /// The user is unrestricted, so no command needs a check.
    is_unrestricted: bool,
    /// This node's user list is recent enough for the input that has arrived.
    is_proven: bool,
    /// The node cannot confirm the users: it may be partitioned, and the permissions revoked.
    is_unconfirmed: bool,
}

impl Auth {
    pub(super) fn who(&self) -> Option<&Known> {
        self.caller.who().map(|it| &**it)
    }

    pub(super) fn new(caller: Caller) -> Self {
        Self {
            is_unrestricted: caller.is_unrestricted(),
            caller,
            is_proven: false,
            is_unconfirmed: false,
        }
    }

    /// The authenticated user.
    pub(super) fn user(&self) -> Option<&Known> {
        self.caller.who().map(|known| &**known)
    }

    /// As [`Self::user`], for work on another thread.
    pub(super) fn shared_user(&self) -> Option<Arc<Known>> {
        self.caller.who().cloned()
    }

    /// A copy of the caller, to check its permissions again during a long wait.
    pub(super) fn caller(&self) -> Caller {
        self.caller.clone()
    }

    /// New input has arrived, so the user list must be confirmed again.
    pub(super) const fn arrived(&mut self) {
        self.is_proven = false;
    }

    /// Whether the permissions are current, as far as this node can know.
    #[inline]
    pub(super) fn is_current(&self, frontend: &Frontend) -> bool {
        let permissions = frontend.handle.admission().permissions();
        permissions.is_present(&self.caller) && (self.is_proven || !permissions.are_in_use())
    }

    /// Tries to confirm that this node's user list is current.
    pub(super) async fn confirm_users(&mut self, frontend: &Frontend) {
        self.is_unconfirmed = !frontend.handle.admission().users_are_fresh().await;
        self.is_proven = true;
        self.is_unrestricted = self.caller.is_unrestricted() && !self.is_unconfirmed;
    }

    /// Changes the connection's user, or applies its changed permissions.
    fn set_caller(&mut self, client: &Client, caller: Option<Caller>) {
        if let Some(caller) = caller {
            // Changing the user, as `RESET` does, must not lift the refusal of a partitioned node.
            *self = Self { is_unconfirmed: self.is_unconfirmed, ..Self::new(caller) };
        }
        self.is_unrestricted = self.caller.is_unrestricted() && !self.is_unconfirmed;
        *client.caller.lock() = self.caller.clone();
    }

    /// Resets the connection's authentication.
    pub(super) fn reset(&mut self, frontend: &Frontend, client: &Client) {
        let place = self.caller.place();
        let anonymous = frontend.handle.admission().permissions().anonymous(place);
        self.set_caller(client, Some(anonymous));
    }

    /// Adds a denial to `ACL LOG`, and returns its error.
    pub(super) fn log_denial(
        &self,
        frontend: &Frontend,
        client: &Client,
        denial: Denial,
        origin: Origin,
    ) -> CommandError {
        if let Some((reason, object)) = denial.reason {
            let user = self.caller.who().map_or(&[][..], |known| &known.name);
            frontend.note_denial(client, reason, object, user, origin);
        }
        denial.error
    }

    /// The error of a node that cannot confirm its user list.
    fn unconfirmed_error(frontend: &Frontend) -> CommandError {
        let reason = if frontend.handle.admission().permissions().are_unheard_of() {
            "CLUSTERDOWN this node has not caught up since it started, so its user list may be stale: try another node; `kontiki status` shows a cause such as a full disk"
        } else {
            "CLUSTERDOWN this node cannot confirm that your permissions are current: try another node"
        };
        CommandError::fixed(reason)
    }

    fn allows(
        &self,
        frontend: &Frontend,
        selected: Option<u8>,
        command: Command,
        request: &Request<'_>,
    ) -> Result<(), Denial> {
        let spec = command.spec;
        if spec.flags.has(Flags::NO_AUTH) {
            return Ok(());
        }
        let refuse = |error| Denial { error: CommandError::fixed(error), reason: None };
        let Some(known) = self.caller.who() else {
            return Err(refuse("NOAUTH Authentication required."));
        };
        if self.is_unconfirmed && !runs_without_proof(frontend, spec) {
            return Err(Denial { error: Self::unconfirmed_error(frontend), reason: None });
        }
        if known.is_unrestricted() {
            return Ok(());
        }
        allows(frontend, known, selected, command, request).map_err(|denied| {
            let (text, reason, object) = explain(known, command, request, denied);
            Denial {
                error: CommandError::new(format!("NOPERM {text}")),
                reason: Some((reason, object)),
            }
        })
    }
}

/// Whether a command is served although this node cannot confirm that the user still exists.
fn runs_without_proof(frontend: &Frontend, spec: &Spec) -> bool {
    let is_in = |name| spec.categories().meet(Categories::of_names([name]));
    // A node that knows of no users stays open to `INFO` and `CONFIG` while it has no quorum.
    let is_harmless = is_in("connection") && !is_in("admin");
    // If `MULTI` were refused, the commands after it could run one by one.
    matches!(spec.handler, Handler::Control(Control::Multi | Control::Discard))
        || matches!(spec.handler, Handler::Local)
            && (is_harmless || frontend.handle.admission().permissions().are_unheard_of())
}

/// Whether a user may run a qualified request. `selected` is the client's database; `None` if the
/// request has been admitted in it before.
pub(crate) fn allows(
    frontend: &Frontend,
    known: &Known,
    selected: Option<u8>,
    command: Command,
    request: &Request<'_>,
) -> Result<(), Denied> {
    let catalogue = &frontend.handle.admission().permissions().catalogue;
    let index = usize::from(command.index);
    let spec = command.spec;
    let by_options = spec.access_by_options(request);
    let (mut keys, mut databases) = (Vec::new(), used_without_keys(spec, request, selected));
    for (nth, at) in spec.key_positions(request).enumerate() {
        let Some(key) = request.get(at) else { continue };
        let name = match has_qualified_keys(spec) {
            true => known.locate(key, selected, &mut databases)?,
            false => split(key).1,
        };
        keys.push((at, name, by_options.unwrap_or_else(|| catalogue.access(index, nth))));
    }
    if spec.role == Role::FlushDatabase {
        known.locate(&request[request.len() - 1], selected, &mut databases)?;
    }
    // Skip the subcommand, if there is one.
    let first = 1 + usize::from(spec.name.contains('|'));
    let asked = Asked {
        command: index,
        first_argument: request.get(first).map(|it| split(it).1),
        keys: &keys,
        databases,
    };
    known.user.check(&asked)?;
    // The patterns of `SORT BY` and `SORT GET` can name any key.
    let args = || request.iter().collect::<Vec<_>>();
    let reads_any_key = spec.op.is_some_and(|op| (op.reads_unnamed_keys)(&args()));
    if reads_any_key && !known.user.may_read_any_key(&asked) {
        return Err(Denied::Key(1));
    }
    let positions = spec.channel_positions(request);
    if positions.is_empty() {
        return Ok(());
    }
    // These commands have no keys, so a denied position is that of a channel.
    let channels: Vec<_> = positions.clone().map(|at| &request[at]).collect();
    let is_pattern = spec.role == Role::Subscribe { is_pattern: true };
    let checked = known.user.check_channels(index, &channels, is_pattern);
    checked.map_err(|nth| Denied::Key(positions.start + nth))
}

/// Describes a denial in Redis's wording, which does not reveal the key.
pub(crate) fn explain(
    known: &Known,
    command: Command,
    request: &Request<'_>,
    denied: Denied,
) -> (String, Reason, Vec<u8>) {
    match denied {
        Denied::Database => (
            "No permissions to access database".to_owned(),
            Reason::Database,
            match command.spec.role {
                Role::Select => request[1].to_vec(),
                _ => command.spec.name.as_bytes().to_vec(),
            },
        ),
        Denied::Command => (
            format!(
                "User {} has no permissions to run the '{}' command",
                text(&known.name),
                command.spec.name
            ),
            Reason::Command,
            command.spec.name.as_bytes().to_vec(),
        ),
        Denied::Key(at) if command.spec.flags.has(Flags::PUBSUB) => (
            "No permissions to access a channel".to_owned(),
            Reason::Channel,
            request.get(at).unwrap_or_default().to_vec(),
        ),
        Denied::Key(at) => (
            "No permissions to access a key".to_owned(),
            Reason::Key,
            split(request.get(at).unwrap_or_default()).1.to_vec(),
        ),
    }
}

/// The command that a request names, if it can run and the client may run it. See [`allows`] for
/// `selected`.
#[inline]
pub(super) fn admit(
    frontend: &Frontend,
    auth: &Auth,
    selected: Option<u8>,
    request: &Request<'_>,
) -> Result<Command, Rejected> {
    let command = check(frontend, request)?;
    if !auth.is_unrestricted {
        let allowed = auth.allows(frontend, selected, command, request);
        allowed.map_err(|denial| Rejected::Denied(Box::new(denial)))?;
    }
    Ok(command)
}

impl Connection {
    #[cold]
    pub(super) fn refresh_permissions(&mut self) -> Option<Next> {
        // Commands that were already authorized run first.
        if !self.pending.is_empty() {
            return None;
        }
        let permissions = self.frontend.handle.admission().permissions();
        let is_fresh = self.frontend.handle.admission().users_are_fresh_now();
        if !permissions.is_present(&self.auth.caller) {
            let was_known = self.auth.caller.who().is_some();
            let is_known = permissions.refresh(&mut self.auth.caller);
            self.auth.set_caller(&self.client, None);
            if was_known && !is_known {
                // A reply to no request would be taken for that of the client's next one.
                let request = self.decoder.decode(&self.input[self.done..]);
                if matches!(request, Ok(Some(request)) if !request.is_empty()) {
                    self.output.encoder(self.protocol).error("NOAUTH Authentication required.");
                }
                return Some(Next::Close);
            }
        }
        if is_fresh {
            (self.auth.is_proven, self.auth.is_unconfirmed) = (true, false);
            self.auth.is_unrestricted = self.auth.caller.is_unrestricted();
            return None;
        }
        Some(Next::Prove)
    }

    /// Runs the [`UserCommand`] that the input begins with, and wipes its passwords there.
    pub(super) async fn run_user_command(&mut self, command: Command, control: Control) {
        let before = self.done;
        let mut words = Vec::new();
        if let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) {
            words.extend(request.iter().map(<[u8]>::to_vec));
            self.done += request.consumed();
        }
        self.input[before..self.done].fill(0);
        self.count(command);
        if self.transaction.is_some() {
            return self.refuse(NOT_IN_TRANSACTION);
        }
        let Self { frontend, client, protocol, auth, mode, output, .. } = self;
        let session = Session { frontend, client, protocol };
        let result = UserCommand { session, auth, mode, output }.run(control, words).await;
        if let Err(error) = result {
            self.refuse(error);
        }
    }
}

/// `AUTH`, `HELLO`, `ACL SETUSER` or `ACL DELUSER`, with the state that it may change.
struct UserCommand<'a> {
    session: Session<'a>,
    auth: &'a mut Auth,
    mode: &'a mut Mode,
    output: &'a mut Output,
}

impl UserCommand<'_> {
    async fn run(mut self, control: Control, words: Vec<Vec<u8>>) -> Result<(), CommandError> {
        match control {
            Control::Hello => self.run_hello(&words).await,
            Control::Auth => self.run_auth(&words).await,
            _ => {
                // A client that changes its own password stays connected.
                self.session.client.is_changing.store(true, Ordering::Release);
                let changed = self.run_change(control, words).await;
                self.session.client.is_changing.store(false, Ordering::Release);
                changed
            }
        }
    }

    /// Passwords are checked against this node's user list, so that must be current.
    fn check_confirmed(&self) -> Result<(), CommandError> {
        if self.auth.is_unconfirmed {
            return Err(Auth::unconfirmed_error(self.session.frontend));
        }
        Ok(())
    }

    async fn run_auth(&mut self, words: &[Vec<u8>]) -> Result<(), CommandError> {
        self.check_confirmed()?;
        let (name, password) = match words {
            [_, password] => {
                check_default_has_password(self.session.frontend).await?;
                (DEFAULT_USER, password)
            }
            [_, name, password] => (&name[..], password),
            _ => return Err(CommandError::SYNTAX),
        };
        self.authenticate(name, password).await?;
        self.output.encoder(*self.session.protocol).ok();
        Ok(())
    }

    async fn run_hello(&mut self, words: &[Vec<u8>]) -> Result<(), CommandError> {
        let hello_words = hello_words(words, *self.session.protocol)?;
        if let Some((name, password)) = hello_words.credentials {
            self.check_confirmed()?;
            self.authenticate(name, password).await?;
        }
        if self.auth.caller.who().is_none() {
            return Err(UNAUTHENTICATED);
        }
        let mut encoder = self.output.encoder(*self.session.protocol);
        hello(&mut self.session, hello_words, &mut encoder);
        *self.mode = Mode::of(self.session.client, *self.session.protocol);
        Ok(())
    }

    async fn authenticate(&mut self, name: &[u8], password: &[u8]) -> Result<(), CommandError> {
        let frontend = self.session.frontend;
        let source = self.session.client.peer.ip().to_string();
        let place = self.auth.caller.place();
        let error = match frontend.handle.admission().sign_in(place, &source, name, password).await
        {
            Ok(caller) => {
                self.auth.set_caller(self.session.client, Some(caller));
                return Ok(());
            }
            Err(Refused::Busy(busy)) => return Err(CommandError::new(format!("TRYAGAIN {busy}"))),
            Err(Refused::Behind) => Auth::unconfirmed_error(frontend),
            Err(_) => WRONG_PASSWORD,
        };
        let client = self.session.client;
        frontend.note_denial(client, Reason::Auth, b"AUTH".to_vec(), name, Origin::TopLevel);
        Err(error)
    }

    async fn run_change(
        &mut self,
        control: Control,
        mut words: Vec<Vec<u8>>,
    ) -> Result<(), CommandError> {
        let frontend = self.session.frontend;
        if control == Control::DeleteUser {
            let names: Vec<&[u8]> = words[2..].iter().map(|name| &name[..]).collect();
            let removed =
                users::remove(&frontend.handle, &names).await.map_err(|error| of_user(&error))?;
            self.output.encoder(*self.session.protocol).count(removed);
            return Ok(());
        }
        let rules = words.split_off(3);
        let changed = users::set(&frontend.handle, &words[2], rules, Scope::Either).await;
        let changed = changed.map_err(|error| of_user(&error))?;
        let is_own = self.auth.caller.who().is_some_and(|own| own.name == changed.name);
        if is_own {
            self.auth.caller.knows(&changed);
            self.auth.set_caller(self.session.client, None);
        }
        self.output.encoder(*self.session.protocol).ok();
        Ok(())
    }
}

/// Refuses `AUTH` without a name, as Redis does, unless the default user has a password. Another
/// node may just have set one.
async fn check_default_has_password(frontend: &Frontend) -> Result<(), CommandError> {
    let admission = frontend.handle.admission();
    let has_none = || {
        let users = admission.permissions().users();
        users.get(DEFAULT_USER).is_some_and(|known| known.user.needs_no_password)
    };
    if has_none() && !admission.catch_up_with_users().await {
        return Err(Auth::unconfirmed_error(frontend));
    }
    if has_none() { Err(NO_PASSWORD) } else { Ok(()) }
}

/// Converts the error, in Redis's wording where it has one.
fn of_user(error: &UserError) -> CommandError {
    match error {
        UserError::Execute(error) => CommandError::of_execute(*error),
        UserError::Read(error) => CommandError::of_read(*error),
        UserError::Busy(_) | UserError::Contended => CommandError::new(format!("TRYAGAIN {error}")),
        _ => CommandError::new(format!("ERR {error}")),
    }
}
