//! Sends a connection's *notices* (push messages), and completes the commands that wait for other
//! nodes.
//!
//! Notices are written only between replies, and never while a batch is pending. So an
//! invalidation cannot precede the reply of the read that it concerns.

use core::time::Duration;
use std::io;
use std::sync::Arc;

use accounts::rules::Databases;
use bytes::{Bytes, BytesMut};
use kv_commands::{Command, Flags, Spec};
use kv_core::database::split;
use kv_core::{Batch, Reply};
use kv_node::api::push::{Cluster, Kind, Message, Notice};
use resp::{Encoder, Protocol, Request};

use super::written::Written;
use super::{Connection, Rejected};
use crate::clients::Client;
use crate::commands::slot_stats::write_slot_stats;
use crate::commands::write_killed;
use crate::error::{CommandError, FromNode as _};
use crate::pushes::{Job, Pushes, Tracking};
use crate::session::Frontend;

/// The longest time for which notices wait for the reply to a blocking pop.
const POP_WAIT_MAX: Duration = Duration::from_secs(1);

/// A summary of the client's [`Pushes`], so that an ordinary request takes no lock.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Mode {
    /// A RESP2 connection with subscriptions, which accepts only a few commands.
    is_restricted: bool,
    pub(super) is_tracking: bool,
    pub(super) is_no_loop: bool,
}

impl Mode {
    /// A client's current mode.
    pub(super) fn of(client: &Client, protocol: Protocol) -> Self {
        let pushes = client.pushes.lock();
        Self {
            is_restricted: protocol == Protocol::Resp2 && pushes.is_subscribed(),
            is_tracking: pushes.tracking.is_some(),
            is_no_loop: pushes.tracking.as_ref().is_some_and(|it| it.no_loop),
        }
    }

    /// Checks a request against the mode, and tracks the keys that it reads.
    #[inline]
    pub(super) fn admit(
        self,
        (frontend, client): (&Frontend, &Client),
        command: Command,
        request: &Request<'_>,
    ) -> Result<Command, Rejected> {
        if self == Self::default() {
            return Ok(command);
        }
        let Spec { name, flags, .. } = command.spec;
        if self.is_restricted && !flags.has(Flags::WHILE_SUBSCRIBED) {
            return Err(Rejected::Error(CommandError::new(format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT \
                 / RESET are allowed in this context"
            ))));
        }
        if self.is_tracking {
            track(frontend, client, command.spec, request);
        }
        Ok(command)
    }

    /// Ends the client's subscriptions, tracking and monitoring.
    pub(super) fn end_pushes(&mut self, frontend: &Frontend, client: &Client) {
        let (id, broker) = (client.id, frontend.handle.database().broker());
        let ended = core::mem::take(&mut *client.pushes.lock());
        for (kind, names) in Kind::ALL.into_iter().zip(&ended.subscriptions) {
            names.keys().for_each(|name| broker.unsubscribe(kind, name, id));
        }
        if ended.tracking.is_some() {
            broker.stop_tracking(id);
        }
        if ended.is_monitor {
            frontend.monitors.set(id, None);
        }
        *self = Self::default();
    }
}

/// Registers the keys of a read, before it runs. A script registers those of its calls.
pub(crate) fn track(frontend: &Frontend, client: &Client, spec: &Spec, request: &Request<'_>) {
    let tracks = |pushes: &Pushes| pushes.tracking.as_ref().is_some_and(Tracking::tracks_reads);
    if spec.flags.has(Flags::READONLY) && !spec.runs_script() && tracks(&client.pushes.lock()) {
        let broker = frontend.handle.database().broker();
        for key in spec.keys_of(request) {
            broker.track(client.id, key);
        }
    }
}

/// Invalidates the keys of a read that ran before or after their tracking.
pub(super) fn revoke(frontend: &Frontend, client: &Client, spec: &Spec, request: &Request<'_>) {
    if spec.flags.has(Flags::READONLY) && client.pushes.lock().tracking.is_some() {
        let broker = frontend.handle.database().broker();
        spec.keys_of(request).for_each(|key| broker.invalidate_for(client.id, key));
    }
}

/// A batch that is announced to the broker, because its client tracks with `NOLOOP`.
pub(super) struct OwnWrites(Option<Batch>);

impl OwnWrites {
    #[inline]
    pub(super) fn begin(frontend: &Frontend, client: &Client, mode: Mode, batch: &Batch) -> Self {
        Self((mode.is_no_loop && !batch.is_read_only()).then(|| {
            frontend.handle.database().broker().begin_writes(client.id, batch);
            batch.clone()
        }))
    }

    /// Reports the batch's replies; none if it failed.
    #[inline]
    pub(super) fn end(self, frontend: &Frontend, client: &Client, replies: &[Reply]) {
        if let Some(batch) = self.0 {
            frontend.handle.database().broker().end_writes(client.id, &batch, replies);
        }
    }
}

impl Connection {
    /// Waits for input as [`Self::fill`] does, and sends notices meanwhile.
    pub(super) async fn receive(&mut self) -> io::Result<usize> {
        let Some(mailbox) = self.client.mailbox.get().cloned() else {
            return self.fill(false).await;
        };
        let client = Arc::clone(&self.client);
        loop {
            let were_held = self.are_notices_held;
            let sendable = async {
                match were_held {
                    true => drop(tokio::time::timeout(POP_WAIT_MAX, client.popping.lock()).await),
                    false => mailbox.ready().await,
                }
            };
            tokio::select! {
                read = self.fill(true) => return read,
                () = sendable => {}
            }
            self.are_notices_held = !were_held && client.popping.try_lock().is_err();
            if self.are_notices_held {
                continue;
            }
            let is_closed = mailbox.is_closed();
            self.write_notices();
            self.flush().await?;
            if is_closed {
                self.client.stop();
                return Ok(0);
            }
        }
    }

    /// Moves the queued notices to the output.
    pub(super) fn write_notices(&mut self) {
        let Some(mailbox) = self.client.mailbox.get() else {
            return;
        };
        // An idle connection has not picked up changes to its user's permissions.
        let permissions = self.frontend.handle.admission().permissions();
        let mut caller = self.auth.caller();
        if !permissions.is_present(&caller) {
            permissions.refresh(&mut caller);
        }
        let may_see = |(databases, key): (Databases, &[u8])| {
            caller.who().is_some_and(|it| it.user.may_see(databases, key))
        };
        let pushes = self.client.pushes.lock();
        self.output.notify(self.protocol, |out| {
            for mut notice in mailbox.take() {
                if let Notice::InvalidateMany(keys) = &mut notice {
                    keys.retain_mut(|key| {
                        let (database, name) = split(key);
                        *key = key.slice_ref(name);
                        may_see((Databases::only(database), key))
                    });
                }
                if revealed_key(&notice).is_none_or(may_see) {
                    write_notice(&notice, &pushes, out);
                }
            }
        });
    }

    /// Runs the jobs of the deferred replies, if there are any.
    #[inline]
    pub(super) async fn complete_deferred(&mut self) {
        if self.output.deferred_count() > 0 {
            Box::pin(self.run_jobs()).await;
        }
    }

    async fn run_jobs(&mut self) {
        let mut jobs = self.output.take_jobs().into_iter();
        let mut replies = Vec::with_capacity(jobs.len());
        let (mut counts, mut reply) = (Vec::new().into_iter(), BytesMut::new());
        while let Some((protocol, job)) = jobs.next() {
            let mut out = Encoder::new(&mut reply, protocol);
            if let Job::Publish(first) = job {
                if counts.len() == 0 {
                    let messages = consecutive_messages(first, jobs.as_slice());
                    counts = self.frontend.handle.database().publish(messages).await.into_iter();
                }
                out.integer(counts.next().map_or(0, u64::cast_signed));
            } else if let Err(error) = run_job(job, &self.frontend, &self.client, &mut out).await {
                self.frontend.count_error(self.thread, &self.client, error.text().as_bytes());
                out.error(error.text());
            }
            replies.push(reply.split());
        }
        self.output.complete(replies);
        self.mode = Mode::of(&self.client, self.protocol);
    }
}

/// Waits for the invalidations of a connection's writes, and puts its own behind their replies.
pub(super) async fn add_invalidations(connection: &mut Connection) {
    connection.complete_deferred().await;
    connection.written.until_invalidated(connection.frontend.handle.database()).await;
    // Otherwise some of those writes have yet to run.
    if connection.pending.is_empty() {
        connection.written = Written::default();
        connection.write_notices();
    }
}

fn consecutive_messages(first: Message, rest: &[(Protocol, Job)]) -> Vec<Message> {
    let others = rest.iter().map_while(|(_, job)| match job {
        Job::Publish(message) => Some(message.clone()),
        _ => None,
    });
    [first].into_iter().chain(others).collect()
}

/// Runs a job other than a publication, and writes its reply.
pub(crate) async fn run_job(
    job: Job,
    frontend: &Frontend,
    client: &Client,
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    let database = frontend.handle.database();
    match job {
        Job::Publish(_) => unreachable!("the caller publishes in batches"),
        Job::Names(kind, pattern) => {
            let names = database.subscribed_names(kind, pattern).await;
            out.array(names.len());
            names.iter().for_each(|name| out.bulk(name));
        }
        Job::PatternCount => {
            let all = Bytes::from_static(b"*");
            out.count(database.subscribed_names(Kind::Pattern, all).await.len());
        }
        Job::SubscriberCounts(kind, names) => {
            let counts = database.subscriber_counts(kind, names.clone()).await;
            out.array(2 * names.len());
            for (name, count) in names.iter().zip(counts) {
                out.bulk(name);
                out.integer(count.cast_signed());
            }
        }
        Job::Subscribe(kind, names) => complete_subscription(frontend, client, kind, names).await,
        Job::Configure(records) => {
            let set = Cluster(database).configure(&records).await;
            set.map_err(CommandError::of_execute)?;
            out.ok();
        }
        Job::ListClients(request, own) => {
            let (_, others) = Cluster(database).select_clients(request).await;
            out.verbatim(*b"txt", &[own.as_bytes(), &others].concat());
        }
        Job::KillClients { request, killed, is_old_form } => {
            let (elsewhere, _) = Cluster(database).select_clients(request).await;
            write_killed(killed + elsewhere, is_old_form, out)?;
        }
        Job::SlotStats(selection) => write_slot_stats(frontend, selection, out).await?,
        Job::AwaitTracking => {
            if let Err(error) = database.until_following().await {
                client.pushes.lock().tracking = None;
                database.broker().stop_tracking(client.id);
                return Err(CommandError::of_read(error));
            }
            out.ok();
        }
    }
    Ok(())
}

/// `hear_events` are the new subscriptions that may receive keyspace events.
async fn complete_subscription(
    frontend: &Frontend,
    client: &Client,
    kind: Kind,
    hear_events: Vec<Bytes>,
) {
    let database = frontend.handle.database();
    if database.until_subscribed().await.is_err()
        || !hear_events.is_empty() && database.until_following().await.is_err()
    {
        // The subscription will miss messages or events that it is entitled to.
        client.mailbox.get().inspect(|it| it.close());
    } else if !hear_events.is_empty() {
        // Without a leader the subscription remains, and may get events of slightly earlier writes.
        let first = Cluster(database).next_revisions_for(kind, &hear_events).await;
        let first = first.ok().map(Arc::new);
        let subscriptions = &mut client.pushes.lock().subscriptions[kind as usize];
        for name in hear_events {
            subscriptions.entry(name).and_modify(|since| since.clone_from(&first));
        }
    }
}

/// The key that an invalidation or a keyspace event names.
fn revealed_key(notice: &Notice) -> Option<(Databases, &[u8])> {
    match notice {
        // The client has read a key of this name.
        Notice::Invalidate(key) => Some((Databases::NONE, key.as_deref()?)),
        Notice::Message { message, origin: Some(_), .. } => {
            let mut parts = message.channel.splitn(2, |byte| *byte == b':');
            let (head, tail) = (parts.next()?, parts.next()?);
            let digits = head.iter().filter(|it| it.is_ascii_digit());
            let database = digits.fold(0, |number: u8, digit| number * 10 + (digit - b'0'));
            let key = if head.starts_with(b"__keyspace@") { tail } else { &message.payload[..] };
            Some((Databases::only(database), key))
        }
        Notice::Message { .. }
        | Notice::Command(_)
        | Notice::InvalidateMany(_)
        | Notice::RedirectBroken => None,
    }
}

/// Writes a notice, unless the client has stopped wanting it since it was queued.
fn write_notice(notice: &Notice, pushes: &Pushes, out: &mut Encoder<'_>) {
    match notice {
        Notice::Message { message, pattern, origin } => {
            let (kind, name, title) = match (pattern, message.kind) {
                (Some(pattern), _) => (Kind::Pattern, pattern, "pmessage"),
                (None, Kind::Shard) => (Kind::Shard, &message.channel, "smessage"),
                (None, _) => (Kind::Channel, &message.channel, "message"),
            };
            let Some(since) = pushes.subscriptions[kind as usize].get(name) else {
                return;
            };
            if let (Some(since), Some((group, index))) = (since, origin)
                && since.get(group).is_some_and(|first| index < first)
            {
                return;
            }
            out.push(3 + usize::from(pattern.is_some()));
            out.bulk(title.as_bytes());
            pattern.iter().for_each(|pattern| out.bulk(pattern));
            out.bulk(&message.channel);
            out.bulk(&message.payload);
        }
        Notice::Invalidate(key) => write_invalidation(key.as_slice(), pushes, out),
        Notice::InvalidateMany(keys) if keys.is_empty() => {}
        Notice::InvalidateMany(keys) => write_invalidation(keys, pushes, out),
        Notice::RedirectBroken => {
            let target = pushes.tracking.as_ref().and_then(|it| it.redirect);
            if let Some(target) = target.filter(|_| out.protocol() == Protocol::Resp3) {
                out.push(2);
                out.bulk(b"tracking-redir-broken");
                out.integer(target.cast_signed());
            }
        }
        Notice::Command(line) if pushes.is_monitor => out.raw(line),
        Notice::Command(_) => {}
    }
}

/// Without keys, it invalidates all.
fn write_invalidation(keys: &[Bytes], pushes: &Pushes, out: &mut Encoder<'_>) {
    if out.protocol() == Protocol::Resp3 {
        out.push(2);
        out.bulk(b"invalidate");
    } else if pushes.is_subscribed() {
        out.push(3);
        out.bulk(b"message");
        out.bulk(b"__redis__:invalidate");
    } else {
        return;
    }
    if keys.is_empty() {
        return out.null();
    }
    out.array(keys.len());
    keys.iter().for_each(|key| out.bulk(key));
}
