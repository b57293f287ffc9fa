//! One Redis connection: reads requests, has the actor run them in batches, and sends the replies.

use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::buf::Limit;
use bytes::{Buf as _, BufMut as _, BytesMut};
use geo_core::{Access, VALUE_BYTES_MAX};
use geo_redis::{Action, Details, Info, Pipeline, Route, Session};
use listen::grpc::Peer;
use listen::{Held, ReadHalf, Stream, WriteHalf};
use resp::{Decoder, Encoder, Limits, Request};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::transport::server::Connected as _;

use crate::actors::{HubMessage, Mode, Refusal};
use crate::limit::resident_bytes;
use crate::redis::Frontend;
use crate::users::{Directory, Scope};

/// The size of a read. It doubles while reads fill it, so that a long pipeline shares one fsync.
const READ_BYTES_MIN: usize = 4 << 10;
const READ_BYTES_MAX: usize = 1 << 20;

/// Before authentication: the size of a read, which also bounds the unread error replies, and the
/// size of a request.
const UNAUTHENTICATED_READ_BYTES: usize = 1 << 10;
const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 16 << 10;

/// Within a pipeline, replies are sent once there are this many bytes.
const SEND_BYTES: usize = 256 << 10;

/// With this many bytes of unread replies, no more commands run.
const UNREAD_BYTES_MAX: usize = 64 << 20;

/// Requests that are buffered meanwhile. Some clients, such as redis-py, read nothing until they
/// have sent a whole pipeline.
const BACKLOG_BYTES_MAX: usize = 256 << 20;

/// With both buffers full, a client that reads nothing for this long is disconnected.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

const LIMITS: Limits = Limits {
    bulk_bytes_max: VALUE_BYTES_MAX,
    arguments_max: 1 << 20,
    line_bytes_max: 64 << 10,
    request_bytes_max: 64 << 20,
    refused_bytes_max: 512 << 20,
};

struct Connection {
    frontend: Arc<Frontend>,
    reader: ReadHalf,
    writer: WriteHalf,
    peer: Peer,
    session: Session,
    pipeline: Pipeline,
    /// Input that was read while the replies were blocked.
    backlog: BytesMut,
    directory: watch::Receiver<Directory>,
    /// Why this client cannot be served at the moment.
    unavailable: Option<Refusal>,
    /// Its share of the client's memory quota.
    memory: Option<Held>,
}

pub(super) async fn serve(frontend: Arc<Frontend>, stream: Stream, id: u64) {
    let peer = stream.connect_info();
    let address = peer.address.map(|it| it.to_string()).unwrap_or_default();
    let authenticator = &frontend.authenticator;
    let mut directory = authenticator.subscribe();
    directory.mark_changed();
    let quota = frontend.quotas.as_ref().zip(peer.address);
    let login = authenticator.login_of(&peer);
    let (reader, writer) = stream.into_split();
    let mut connection = Connection {
        session: Session::new(id, address, login, authenticator.users())
            .with_settings(Arc::clone(&frontend.settings)),
        memory: quota.and_then(|(quotas, address)| quotas.hold(address)),
        frontend,
        reader,
        writer,
        peer,
        pipeline: Pipeline::default(),
        backlog: BytesMut::new(),
        directory,
        unavailable: None,
    };
    if let Err(error) = connection.run().await {
        tracing::debug!("closing Redis connection {id}: {error}");
    }
    connection.writer.close().await;
}

impl Connection {
    async fn run(&mut self) -> io::Result<()> {
        let (mut input, mut decoder) = (BytesMut::new(), Decoder::new(LIMITS));
        let (mut read_bytes, mut is_flushed) = (READ_BYTES_MIN, true);
        loop {
            let is_authenticated = self.session.is_authenticated();
            if !is_authenticated {
                read_bytes = UNAUTHENTICATED_READ_BYTES;
                if input.len() > UNAUTHENTICATED_REQUEST_BYTES_MAX {
                    let why = "Protocol error: unauthenticated request is too large";
                    return self.abort(why).await;
                }
            }
            if input.is_empty() && input.try_reclaim(8 * read_bytes.max(READ_BYTES_MIN)) {
                input = BytesMut::new();
                decoder.shrink();
            }
            input.reserve(read_bytes);
            if let Err(error) = self.hold(input.len()) {
                return self.abort(&error.to_string()).await;
            }
            let mut room = (&mut input).limit(read_bytes);
            let count = tokio::select! {
                biased;
                Ok(()) = self.directory.changed() => {
                    self.refresh()?;
                    continue;
                }
                sent = flush(&mut self.writer, &mut self.pipeline.output), if !is_flushed => {
                    sent?;
                    is_flushed = true;
                    continue;
                }
                count = read(&mut self.reader, &mut self.backlog, &mut room),
                    if is_flushed || is_authenticated => count?,
            };
            read_bytes =
                if count < read_bytes { (2 * count).max(read_bytes / 2) } else { 2 * read_bytes };
            read_bytes = read_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            let is_open = count > 0 && self.process(&mut input, &mut decoder).await?;
            self.execute().await?;
            if !is_open {
                return self.send().await;
            }
            is_flushed = false;
        }
    }

    /// Handles the complete requests in `input`. Returns false if the connection must be closed.
    async fn process(&mut self, input: &mut BytesMut, decoder: &mut Decoder) -> io::Result<bool> {
        let (mut done, mut requests) = (0, 0);
        loop {
            let request = match decoder.decode(&input[done..]) {
                Ok(Some(request)) => request,
                Ok(None) => break,
                Err(error) => return self.error(&format!("ERR {error}")).await.map(|()| false),
            };
            done += request.consumed();
            if request.is_empty() {
                if let Some(refused) = decoder.refused() {
                    self.session.fail_transaction();
                    self.error(&format!("ERR {refused}")).await?;
                }
                continue;
            }
            requests += 1;
            let route = match &self.unavailable {
                None => self.session.route(&request, &mut self.pipeline),
                Some(refusal) => self.session.refuse(&request, error_of(refusal)),
            };
            match route {
                Route::Queued if self.pipeline.is_full() => self.execute().await?,
                Route::Queued => {}
                // A web page can make a browser post commands to a local port.
                Route::Error(_) if is_http(&request) => return Ok(false),
                Route::Error(error) => self.error(&error).await?,
                Route::Local(command) => {
                    self.execute().await?;
                    let protocol = self.session.protocol();
                    let mut out = Encoder::new(&mut self.pipeline.output, protocol);
                    let action = self.session.answer(command, &request, &mut out);
                    if action == Action::Close {
                        return Ok(false);
                    }
                    self.act(action, &request).await?;
                }
            }
        }
        input.advance(done);
        self.frontend.statistics.commands.fetch_add(requests, Ordering::Relaxed);
        Ok(true)
    }

    /// Runs the queued commands.
    async fn execute(&mut self) -> io::Result<()> {
        loop {
            if self.pipeline.output.len() >= SEND_BYTES {
                self.send_some().await?;
            }
            if self.pipeline.waiting() == 0 {
                return Ok(());
            }
            if self.pipeline.needs_rehearsal() {
                self.rehearse().await?;
                continue;
            }
            let mode = if self.pipeline.has_writes() { Mode::Write } else { Mode::Read };
            let pipeline = core::mem::take(&mut self.pipeline);
            let workers = Arc::clone(&self.frontend.workers);
            let ran = self.frontend.local.transact_with(mode, pipeline, move |pipeline, keys| {
                workers.run(pipeline, keys);
            });
            let (pipeline, outcome) =
                ran.await.ok_or_else(|| io::Error::other(Refusal::Unknown))?;
            self.pipeline = pipeline;
            match outcome {
                Ok(()) => self.pipeline.commit(),
                Err(refusal) => self.pipeline.fail(&error_of(&refusal)),
            }
        }
    }

    /// Runs a slow script on a copy of the keyspace, while the actor serves other clients.
    async fn rehearse(&mut self) -> io::Result<()> {
        let permit = Arc::clone(&self.frontend.rehearsals).acquire_owned().await;
        let permit = permit.map_err(io::Error::other)?;
        match self.frontend.local.transact(Mode::Read, |keys| keys.fork()).await {
            Ok(copy) => {
                let mut pipeline = core::mem::take(&mut self.pipeline);
                let workers = Arc::clone(&self.frontend.workers);
                let rehearsal = tokio::task::spawn_blocking(move || {
                    workers.rehearse(&mut pipeline, copy);
                    drop(permit);
                    pipeline
                });
                self.pipeline = rehearsal.await?;
            }
            Err(refusal) => self.pipeline.fail(&error_of(&refusal)),
        }
        Ok(())
    }

    async fn act(&mut self, action: Action<'_>, request: &Request<'_>) -> io::Result<()> {
        let authenticator = self.frontend.authenticator.clone();
        match action {
            Action::Done | Action::Close => {}
            Action::Random(digits) => self.out().bulk(passwords::random_hex(digits).as_bytes()),
            Action::Info => {
                let (info, details) = self.info(request).await?;
                info.write(request, &details, &mut self.out());
            }
            Action::SignIn(name, password) => {
                let login = authenticator.sign_in(&self.peer, name, password).await;
                self.refresh()?;
                let mut out = Encoder::new(&mut self.pipeline.output, self.session.protocol());
                match login {
                    Ok(login) => self.session.signed_in(login, &mut out),
                    Err(busy) => out.error(&format!("ERR {busy}")),
                }
            }
            Action::SetUser(name, rules) => {
                match authenticator.set_user(name, rules, Scope::Either).await {
                    Ok(account) => {
                        self.session.changed(&account);
                        self.out().ok();
                    }
                    Err(error) => self.out().error(&format!("ERR {error}")),
                }
                self.send().await?;
            }
            Action::RemoveUsers(names) => {
                let names = names.into_iter().map(<[u8]>::to_vec).collect();
                match authenticator.remove_users(names).await {
                    Ok(count) => self.out().count(count),
                    Err(error) => self.out().error(&format!("ERR {error}")),
                }
                self.send().await?;
            }
        }
        Ok(())
    }

    async fn info(&self, request: &Request<'_>) -> io::Result<(Info, Details)> {
        let frontend = &self.frontend;
        let health = frontend.hub.ask(HubMessage::Health).await;
        let health = health.map_err(io::Error::other)?;
        // Clients send a plain `INFO` on every connection, so only the named section is exact.
        let is_exact = request.iter().skip(1).any(|it| it.eq_ignore_ascii_case(b"keyspace"));
        let keys = match Info::wants(request, "keyspace") {
            true => frontend.local.key_counts(is_exact).await.ok(),
            false => None,
        };
        let tombstone_bytes = frontend.local.tombstone_bytes().await;
        let peers = &health.status.peers;
        let info = Info {
            region: health.status.region.to_string(),
            port: self.peer.local.map_or(0, |address| address.port()),
            uptime_s: frontend.started.elapsed().as_secs(),
            clients: frontend.statistics.clients.load(Ordering::Relaxed),
            commands: frontend.statistics.commands.load(Ordering::Relaxed),
            expired: frontend.expired.load(Ordering::Relaxed),
            keys,
            is_loading: health.access == Access::Loading,
            is_durable: frontend.is_durable,
            peers: (peers.iter().filter(|it| it.is_heard).count(), peers.len()),
        };
        let details = Details {
            memory: (resident_bytes().unwrap_or(0), frontend.settings.memory_bytes_max),
            tombstones: (health.status.deleted, tombstone_bytes),
            peers: health.status.peers,
        };
        Ok((info, details))
    }

    /// Reloads the users. Fails if the client's credentials have been revoked.
    fn refresh(&mut self) -> io::Result<()> {
        let users = self.directory.borrow_and_update().users_for(&self.peer).cloned();
        self.unavailable = users.as_ref().err().cloned();
        if users.is_ok_and(|users| !self.session.refresh(users)) {
            return Err(io::Error::other("its credentials were revoked"));
        }
        Ok(())
    }

    /// Replies with an error, after the queued commands.
    async fn error(&mut self, text: &str) -> io::Result<()> {
        self.execute().await?;
        self.out().error(text);
        Ok(())
    }

    async fn abort(&mut self, why: &str) -> io::Result<()> {
        self.out().error(&format!("ERR {why}"));
        self.send().await
    }

    fn out(&mut self) -> Encoder<'_> {
        Encoder::new(&mut self.pipeline.output, self.session.protocol())
    }

    /// Sends what the socket accepts without blocking, or everything if too much is unread.
    async fn send_some(&mut self) -> io::Result<()> {
        tokio::select! {
            biased;
            sent = flush(&mut self.writer, &mut self.pipeline.output) => sent?,
            () = core::future::ready(()) => {}
        }
        self.hold(0)?;
        if self.pipeline.output.len() >= UNREAD_BYTES_MAX {
            self.send().await?;
        }
        Ok(())
    }

    /// Charges the buffers, and this much input, to the client's quota.
    fn hold(&mut self, input_bytes: usize) -> io::Result<()> {
        let Some(memory) = &mut self.memory else {
            return Ok(());
        };
        let queued = self.backlog.len() + self.session.queued_bytes();
        memory.set(input_bytes + queued + self.pipeline.output.len()).map_err(io::Error::other)
    }

    /// Sends all replies. It reads on meanwhile, since the client may be blocked in a write.
    async fn send(&mut self) -> io::Result<()> {
        let mut may_read = self.session.is_authenticated();
        loop {
            let (unread, has_room) =
                (self.pipeline.output.len(), self.backlog.len() < BACKLOG_BYTES_MAX);
            let sent = timeout(STALL_TIMEOUT, flush(&mut self.writer, &mut self.pipeline.output));
            let read = async {
                self.backlog.reserve(READ_BYTES_MIN);
                self.reader.read_buf(&mut self.backlog).await
            };
            tokio::select! {
                biased;
                sent = sent => match sent {
                    Ok(sent) => break sent?,
                    Err(_) if has_room || self.pipeline.output.len() < unread => {}
                    Err(_) => return Err(io::Error::other("it sends without reading its replies")),
                },
                count = read, if may_read && has_room => may_read = count? > 0,
            }
            self.hold(0)?;
        }
        // A client that is slow to read must not keep its permissions for the rest of its input.
        if self.directory.has_changed().is_ok_and(|has| has) {
            self.refresh()?;
        }
        Ok(())
    }
}

/// Reads from the backlog, and once that is empty from the socket.
async fn read(
    reader: &mut ReadHalf,
    backlog: &mut BytesMut,
    room: &mut Limit<&mut BytesMut>,
) -> io::Result<usize> {
    let count = backlog.len().min(room.remaining_mut());
    if count == 0 {
        *backlog = BytesMut::new();
        return reader.read_buf(room).await;
    }
    room.put_slice(&backlog[..count]);
    backlog.advance(count);
    Ok(count)
}

/// Sends all replies. If it is cancelled, `output` has those that were not sent.
async fn flush(writer: &mut WriteHalf, output: &mut BytesMut) -> io::Result<()> {
    writer.write_all_buf(output).await?;
    if output.try_reclaim(SEND_BYTES) {
        *output = BytesMut::new();
    }
    writer.flush().await
}

fn is_http(request: &Request<'_>) -> bool {
    let name = &request[0];
    name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
}

/// Clients retry after `LOADING` and `TRYAGAIN`: those commands were not executed.
fn error_of(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Starting | Refusal::Loading => format!("LOADING {refusal}"),
        Refusal::Busy => format!("TRYAGAIN {refusal}"),
        Refusal::Disk(_) => format!("MISCONF {refusal}"),
        _ => format!("ERR {refusal}"),
    }
}
