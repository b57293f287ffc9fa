//! Fetching a reduce task's extents from other workers.
//!
//! Each extent is fetched completely, into memory or a file, before the task reads it, so a source
//! that fails midway costs only a retry. Failed fetches are reported to the coordinator, which
//! supplies a new location. An extent that is already in a file on this host is not copied.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use kv::client::Signed;
use mapreduce_core::{AttemptId, Source, WorkerId};
use mapreduce_data::{
    Body, Cancel, Extent, Fetched, Located, MAP_OUTPUT_FILE, ShuffleSource, SourceError,
};
use stdx::Backoff;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::timeout;

use crate::dial::{Dialer, Unreachable};
use crate::error::{Context as _, Error};
use crate::limits;
use crate::wire;
use crate::wire::v1::FetchRequest;
use crate::wire::v1::shuffle_client::ShuffleClient;
use crate::worker::outputs::{Outputs, attempt_dir, worker_dir};
use crate::worker::session::FromAttempt;

/// The locations of the maps' outputs; updated when a map is rerun.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    by_map: Mutex<BTreeMap<u32, (Source, String)>>,
    changed: Notify,
}

impl Sources {
    pub(crate) fn put(&self, source: Source, address: String) {
        self.by_map
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(source.map, (source, address));
        self.changed.notify_waiters();
    }

    fn get(&self, map: u32) -> Option<(Source, String)> {
        let by_map = self.by_map.lock().unwrap_or_else(PoisonError::into_inner);
        by_map.get(&map).cloned()
    }

    /// Waits until a map's output comes from a different attempt.
    async fn replaced(&self, map: u32, attempt: AttemptId) {
        loop {
            // Register before checking, so that no notification is missed.
            let changed = self.changed.notified();
            if let Some((source, _)) = self.get(map)
                && source.attempt != attempt
            {
                return;
            }
            changed.await;
        }
    }
}

/// Connections to other workers, kept for all attempts.
#[derive(Debug)]
pub(crate) struct Channels {
    dialer: Dialer,
    by_address: tokio::sync::Mutex<HashMap<String, Signed>>,
}

impl Channels {
    pub(crate) fn new(dialer: Dialer) -> Self {
        Self { dialer, by_address: tokio::sync::Mutex::default() }
    }

    async fn to(&self, address: &str) -> Result<Signed, Error> {
        let known = self.by_address.lock().await.get(address).cloned();
        if let Some(channel) = known {
            return Ok(channel);
        }
        let channel = self.dialer.to(address).await;
        let channel = channel.map_err(Unreachable::into_error)?;
        let mut channels = self.by_address.lock().await;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    async fn forget(&self, address: &str) {
        self.by_address.lock().await.remove(address);
    }
}

/// The state of one reduce's fetches.
#[derive(Clone, Debug)]
pub(crate) struct Fetcher {
    pub(crate) me: WorkerId,
    pub(crate) job: String,
    pub(crate) attempt: AttemptId,
    pub(crate) partition: u32,
    pub(crate) maps: u32,
    pub(crate) dir: PathBuf,
    /// The parent of this worker's directory. Other workers on this host may share it.
    pub(crate) root: PathBuf,
    pub(crate) sources: Arc<Sources>,
    pub(crate) channels: Arc<Channels>,
    pub(crate) outputs: Arc<Outputs>,
    pub(crate) cancel: Cancel,
    pub(crate) news: mpsc::Sender<FromAttempt>,
}

/// A fetched extent.
#[derive(Debug)]
pub(crate) enum Delivery {
    Extent { map: u32, extent: Extent, body: Kept },
    Failed { map: u32, error: Error },
    End,
}

#[derive(Debug)]
pub(crate) enum Kept {
    Memory(Vec<u8>),
    /// With the extent's offset.
    File(File, u64),
}

impl Fetcher {
    /// Starts fetching, and returns the source that yields the extents as they arrive.
    pub(crate) fn start(self, runtime: &tokio::runtime::Handle) -> Extents {
        let (sender, receiver) = mpsc::channel(limits::FETCHES_MAX);
        runtime.spawn(self.fetch_all(sender));
        Extents { receiver }
    }

    async fn fetch_all(self, sender: mpsc::Sender<Delivery>) {
        let slots = Arc::new(Semaphore::new(limits::FETCHES_MAX));
        let mut tasks = tokio::task::JoinSet::new();
        for map in 0..self.maps {
            let empty = self.sources.get(map).is_some_and(|(source, _)| source.tally.records == 0);
            if empty {
                continue;
            }
            // Acquired here and released once the data is passed on, which bounds memory.
            let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
                return;
            };
            if self.cancel.is_cancelled() || sender.is_closed() {
                return;
            }
            let (fetcher, sender) = (self.clone(), sender.clone());
            tasks.spawn(async move {
                if let Some(delivery) = fetcher.fetch_one(map).await {
                    // The reduce ended early if the receiver is gone.
                    let _gone = sender.send(delivery).await;
                }
                drop(slot);
            });
        }
        while tasks.join_next().await.is_some() {}
        if !self.cancel.is_cancelled() {
            let _gone = sender.send(Delivery::End).await;
        }
    }

    /// Fetches one extent from its worker, retrying until it succeeds or the attempt is cancelled.
    async fn fetch_one(&self, map: u32) -> Option<Delivery> {
        let mut backoff = Backoff::new(limits::FETCH_BACKOFF.0, limits::FETCH_BACKOFF.1);
        while !self.cancel.is_cancelled() {
            let changed = self.sources.changed.notified();
            if let Some((source, address)) = self.sources.get(map) {
                if source.tally.records == 0 {
                    return None;
                }
                let tried = tokio::select! {
                    tried = self.try_fetch(&source, &address) => tried,
                    // The old source may be hung: stop waiting for it.
                    () = self.sources.replaced(map, source.attempt) => continue,
                };
                match tried {
                    Ok((extent, body)) => return Some(Delivery::Extent { map, extent, body }),
                    Err(FetchFailure::Here(error)) => return Some(Delivery::Failed { map, error }),
                    Err(FetchFailure::There(error)) => {
                        tracing::info!(map, %address, "cannot fetch: {}", error.line());
                        self.channels.forget(&address).await;
                        let news = FromAttempt::FetchFailed {
                            key: (self.job.clone(), self.attempt),
                            map,
                            source: source.attempt,
                        };
                        // If the channel is full, this is reported again after the next attempt.
                        let _full = self.news.try_send(news);
                    }
                }
            }
            // Wake early if another source is announced.
            let _elapsed = timeout(backoff.advance(), changed).await;
        }
        None
    }

    async fn try_fetch(
        &self,
        source: &Source,
        address: &str,
    ) -> Result<(Extent, Kept), FetchFailure> {
        if source.worker == self.me {
            return self.open_own(source);
        }
        let channel = self.channels.to(address).await.map_err(FetchFailure::There)?;
        let mut client =
            ShuffleClient::new(channel).max_decoding_message_size(limits::MESSAGE_BYTES_MAX);
        let host_local = self.open_host_local(source, address);
        let request = FetchRequest {
            omit_data: host_local.is_some(),
            job: self.job.clone(),
            attempt: source.attempt.to_string(),
            partition: self.partition,
        };
        let mut chunks = with_timeout(client.fetch(request)).await?.into_inner();
        let first = with_timeout(chunks.message()).await?;
        let extent: Extent = first
            .ok_or_else(|| Error::new("the response is empty"))
            .and_then(|chunk| wire::decode(&chunk.extent))
            .map_err(FetchFailure::There)?;
        if extent.records != source.tally.records
            || extent.digest.to_u128() != source.tally.digest.0
        {
            return Err(FetchFailure::There(Error::new(
                "its extent differs from the one the map reported",
            )));
        }
        if let Some(file) = host_local {
            return Ok((extent, Kept::File(file, extent.offset)));
        }
        let mut spool = Spool::new(&extent, || self.dir.join(format!("fetch-{}", source.map)))
            .map_err(FetchFailure::Here)?;
        while let Some(chunk) = with_timeout(chunks.message()).await? {
            spool.write(&chunk.data).map_err(FetchFailure::Here)?;
            if self.cancel.is_cancelled() {
                return Err(FetchFailure::Here(Error::new("cancelled")));
            }
        }
        let body = spool.finish(&extent)?;
        Ok((extent, body))
    }

    /// The file of a large map output, if its worker is on this host and has the same parent
    /// directory, as those of `run` do. Otherwise it is fetched, so a failure here is no error.
    fn open_host_local(&self, source: &Source, address: &str) -> Option<File> {
        let is_near = address.parse::<SocketAddr>().ok()?.ip().is_loopback();
        if !is_near || source.tally.bytes < limits::HOST_LOCAL_BYTES_MIN {
            return None;
        }
        let key = (self.job.clone(), source.attempt);
        let dir = attempt_dir(&worker_dir(&self.root, source.worker), &key);
        File::open(dir.join(MAP_OUTPUT_FILE)).ok()
    }

    /// Opens this worker's own output, without the network.
    fn open_own(&self, source: &Source) -> Result<(Extent, Kept), FetchFailure> {
        let key = (self.job.clone(), source.attempt);
        match self.outputs.open(&key, self.partition) {
            Ok(Some((file, extent))) => Ok((extent, Kept::File(file, extent.offset))),
            Ok(None) => {
                Err(FetchFailure::There(Error::new("this worker no longer has the map output")))
            }
            Err(error) => {
                Err(FetchFailure::There(Error::new("cannot open the output").because(error)))
            }
        }
    }
}

/// The side on which a fetch failed.
enum FetchFailure {
    /// This worker.
    Here(Error),
    /// The remote worker or the network.
    There(Error),
}

/// Waits for a message for a bounded time.
async fn with_timeout<T>(
    answer: impl Future<Output = Result<T, tonic::Status>>,
) -> Result<T, FetchFailure> {
    let late = |_| FetchFailure::There(Error::new("timed out"));
    timeout(limits::FETCH_TIMEOUT, answer)
        .await
        .map_err(late)?
        .map_err(|status| FetchFailure::There(Error::new(status.message())))
}

/// The buffer of an extent that is being received.
enum Spool {
    Memory(Vec<u8>),
    File(File, u64),
}

impl Spool {
    fn new(extent: &Extent, path: impl FnOnce() -> PathBuf) -> Result<Self, Error> {
        if extent.len <= limits::FETCH_MEMORY_MAX {
            let size = usize::try_from(extent.len).unwrap_or(0);
            return Ok(Self::Memory(Vec::with_capacity(size)));
        }
        let path = path();
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(&path)
            .context(format!("cannot create {}", path.display()))?;
        // Unlink the open file, so that nothing is left behind even after a crash.
        std::fs::remove_file(&path).context(format!("cannot remove {}", path.display()))?;
        Ok(Self::File(file, 0))
    }

    fn write(&mut self, data: &[u8]) -> Result<(), Error> {
        match self {
            Self::Memory(bytes) => bytes.extend_from_slice(data),
            Self::File(file, written) => {
                file.write_all(data).context("cannot write fetched map output")?;
                *written += data.len() as u64;
            }
        }
        Ok(())
    }

    fn finish(self, extent: &Extent) -> Result<Kept, FetchFailure> {
        let short = || FetchFailure::There(Error::new("the response has the wrong length"));
        match self {
            Self::Memory(bytes) if bytes.len() as u64 == extent.len => Ok(Kept::Memory(bytes)),
            Self::File(file, written) if written == extent.len => Ok(Kept::File(file, 0)),
            Self::Memory(_) | Self::File(..) => Err(short()),
        }
    }
}

/// The extents of one reduce as they arrive.
#[derive(Debug)]
pub(crate) struct Extents {
    receiver: mpsc::Receiver<Delivery>,
}

impl ShuffleSource for Extents {
    fn next(&mut self) -> Result<Option<Fetched<'_>>, (u32, SourceError)> {
        self.next_located()?.map(Located::into_fetched).transpose()
    }

    fn next_located(&mut self) -> Result<Option<Located<'_>>, (u32, SourceError)> {
        match self.receiver.blocking_recv() {
            Some(Delivery::Extent { map: map_task, extent, body }) => Ok(Some(match body {
                Kept::Memory(bytes) => {
                    Located::Fetched(Fetched { map_task, extent, body: Body::Whole(bytes) })
                }
                Kept::File(file, start) => Located::InFile { map_task, extent, file, start },
            })),
            Some(Delivery::Failed { map, error }) => {
                Err((map, SourceError::Io(io::Error::other(error.line()))))
            }
            Some(Delivery::End) => Ok(None),
            None => Err((0, SourceError::Io(io::ErrorKind::Interrupted.into()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use mapreduce_core::{Epoch, Tally};
    use tokio::net::TcpListener;
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;

    use super::*;
    use crate::wire::v1::shuffle_server::ShuffleServer;
    use crate::worker::outputs::Output;
    use crate::worker::shuffle::Service;

    fn source(number: u64, records: u64) -> Source {
        Source {
            map: 0,
            attempt: AttemptId { epoch: Epoch(1), number },
            worker: WorkerId(2),
            tally: Tally { records, ..Tally::default() },
        }
    }

    fn fetcher(root: PathBuf, sources: &Arc<Sources>) -> Fetcher {
        Fetcher {
            me: WorkerId(1),
            job: "j".to_owned(),
            attempt: source(9, 0).attempt,
            partition: 0,
            maps: 1,
            dir: root.clone(),
            root,
            sources: Arc::clone(sources),
            channels: Arc::new(Channels::new(Dialer::default())),
            outputs: Arc::default(),
            cancel: Cancel::new(),
            news: mpsc::channel(1).0,
        }
    }

    #[tokio::test]
    async fn a_large_extent_is_read_in_place_only_below_the_same_directory() {
        let (shared, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let bytes: Vec<u8> = (0..251).collect();
        let bytes = bytes.repeat(usize::try_from(limits::FETCH_MEMORY_MAX).unwrap() / 250);
        let (offset, len) = (7, bytes.len() as u64 - 7);
        let mut source = source(1, 1);
        source.tally.bytes = len;
        let key = ("j".to_owned(), source.attempt);
        let dir = attempt_dir(&worker_dir(shared.path(), source.worker), &key);
        std::fs::create_dir_all(&dir).unwrap();
        let file = dir.join(MAP_OUTPUT_FILE);
        std::fs::write(&file, &bytes).unwrap();
        let outputs = Arc::new(Outputs::default());
        let extents = vec![Extent { offset, len, records: 1, ..Extent::default() }];
        outputs.insert(key, Output { file, extents });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = Server::builder().add_service(ShuffleServer::new(Service::new(outputs)));
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        let sources = Arc::new(Sources::default());
        sources.put(source, address);
        for (root, expected) in [(&shared, offset), (&other, 0)] {
            let fetched = fetcher(root.path().to_owned(), &sources).fetch_one(0).await;
            let Some(Delivery::Extent { body: Kept::File(file, start), .. }) = fetched else {
                panic!("{fetched:?}");
            };
            let mut found = vec![0; bytes.len() - 7];
            file.read_exact_at(&mut found, start).unwrap();
            assert!(start == expected && found == bytes[7..]);
        }
    }

    /// A stopped process: its kernel accepts connections, but it never replies.
    #[tokio::test]
    async fn a_frozen_worker_is_left_as_soon_as_another_has_the_output() {
        let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = frozen.local_addr().unwrap().to_string();
        let sources = Arc::new(Sources::default());
        sources.put(source(1, 1), address.clone());
        let fetcher = fetcher(PathBuf::new(), &sources);
        testkit::clock::go_virtual();
        let since = tokio::time::Instant::now();
        let replace = async {
            let connection = frozen.accept().await.unwrap();
            // An empty extent, so the fetcher finishes once it switches to this source.
            sources.put(source(2, 0), address);
            connection
        };
        let (fetched, _connection) = tokio::join!(fetcher.fetch_one(0), replace);
        assert!(fetched.is_none());
        assert!(since.elapsed() < limits::FETCH_TIMEOUT / 2);
    }
}
