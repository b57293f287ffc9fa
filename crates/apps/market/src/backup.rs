//! Streams a backup of a running market: its records, accounts and pictures at one revision.
//!
//! The stream is the database's snapshot format, restricted to the market's keys. Pictures that are
//! in an object store are appended as database records, so a backup is complete by itself.

use std::collections::BTreeSet;
use std::io::{self, Read};

use bytes::Bytes;
use engine::Excerpt;
use kv::client::Backup;
use kv::store::{Names, Service};
use market_core::picture::{GALLERIES, Gallery, Picture};
use market_core::settings::Restored;
use market_core::{Entity as _, decode};
use market_proto::v1::BackupPiece;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::spawn_blocking;
use tonic::Status;

use crate::pictures::{FILE_KIND, PictureStore, file_key};
use crate::site::Site;

/// The key prefixes of a market's records and of its accounts.
const PREFIXES: [&str; 2] = ["market/", "accounts/market/"];

/// Bytes of one message, and messages that wait for the client.
const PIECE_BYTES_MAX: usize = 256 << 10;
const PIECES_MAX: usize = 8;

/// Concurrent backups of this process. Each keeps old data on the disk.
static BACKUPS: Semaphore = Semaphore::const_new(2);

type Piece = Result<BackupPiece, Status>;

/// Takes a snapshot and starts to send it.
pub(crate) async fn begin(site: &Site) -> Result<mpsc::Receiver<Piece>, Status> {
    let permit = BACKUPS.try_acquire();
    let permit = permit.map_err(|_| Status::resource_exhausted("too many backups are running"))?;
    let records = &site.shop.records;
    let names = records.store.names();
    let source = match &records.cluster {
        None => records.store.snapshot().await.map_err(failed)?,
        Some(cluster) => Box::new(ClusterSnapshot {
            backup: cluster.backup(false).await.map_err(failed)?,
            piece: Bytes::new(),
            runtime: Handle::current(),
        }),
    };
    let pictures = site.services.pictures.external.clone();
    let (sender, pieces) = mpsc::channel(PIECES_MAX);
    let mut client =
        Client { sender, closing: site.shop.closing.clone(), runtime: Handle::current() };
    spawn_blocking(move || {
        let _permit = permit;
        if let Err(status) = copy(source, names, pictures.as_deref(), &mut client) {
            // The client may be gone.
            drop(client.send(Err(status)));
        }
    });
    Ok(pieces)
}

fn copy(
    source: Box<dyn Read + Send>,
    names: Names,
    pictures: Option<&dyn PictureStore>,
    client: &mut Client,
) -> Result<(), Status> {
    let mut excerpt = Excerpt::open(source).map_err(failed)?;
    let mut files = Files::default();
    let mut keep = |key: &[u8], value: &[u8]| {
        // The records may have begun to move since `names` was read.
        let name = Names::Services.name(key).or_else(|| names.name(key))?;
        files.visit(name, value).then(|| name.to_vec())
    };
    while let Some(bytes) = excerpt.copy(&mut keep).map_err(failed)? {
        client.send_data(&bytes)?;
    }
    for name in files.listed.difference(&files.stored) {
        let content = pictures.map_or(Ok(None), |pictures| pictures.get(name));
        if let Some(content) = content.map_err(failed)? {
            client.send_data(&excerpt.add(file_key(name).as_str().as_bytes(), &content))?;
        } else {
            // One lost picture must not prevent the backup of all orders.
            let (data, missing_picture) = (Vec::new(), name.clone());
            client.send(Ok(BackupPiece { data, missing_picture }))?;
        }
    }
    // The mark is part of the backup, so that every way of restoring it has the mark.
    client.send_data(&excerpt.add(Restored::key(&()).as_str().as_bytes(), Restored::RECORD))?;
    client.send_data(&excerpt.finish())
}

/// The receiver of a backup, for a blocking sender.
struct Client {
    sender: mpsc::Sender<Piece>,
    closing: watch::Receiver<bool>,
    runtime: Handle,
}

impl Client {
    /// Fails when the server stops, so that a stalled client does not keep the store open.
    fn send(&mut self, piece: Piece) -> Result<(), Status> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                sent = self.sender.send(piece) => sent.map_err(|_| failed("the client has disconnected")),
                _ = self.closing.wait_for(|closing| *closing) => Err(failed("it is stopping")),
            }
        })
    }

    fn send_data(&mut self, bytes: &[u8]) -> Result<(), Status> {
        for data in bytes.chunks(PIECE_BYTES_MAX).map(<[u8]>::to_vec) {
            let missing_picture = String::new();
            self.send(Ok(BackupPiece { data, missing_picture }))?;
        }
        Ok(())
    }
}

/// The picture files that a snapshot refers to, and those that it contains.
#[derive(Default)]
struct Files {
    listed: BTreeSet<String>,
    stored: BTreeSet<String>,
}

impl Files {
    /// Returns whether a record belongs to the market.
    fn visit(&mut self, key: &[u8], value: &[u8]) -> bool {
        let key = String::from_utf8_lossy(key);
        // A damaged gallery is copied as it is, like every other record.
        if key.starts_with(GALLERIES)
            && let Ok(Gallery { pictures }) = decode(&key, value)
        {
            self.listed.extend(pictures.iter().flat_map(Picture::files));
        }
        let kind = key.strip_prefix("market/{").unwrap_or_default();
        if kind.starts_with(FILE_KIND) {
            self.stored.extend(key.rsplit('/').next().map(str::to_owned));
        }
        PREFIXES.iter().any(|prefix| key.starts_with(prefix))
            && key != Restored::key(&()).as_str()
            && key != Service::MARKET.marker
    }
}

/// A cluster's snapshot stream, for a blocking reader.
struct ClusterSnapshot {
    backup: Backup,
    piece: Bytes,
    runtime: Handle,
}

impl Read for ClusterSnapshot {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let next = self.runtime.block_on(self.backup.next());
            match next.map_err(|failed| io::Error::other(failed.to_string()))? {
                Some(piece) => self.piece = piece,
                None => return Ok(0),
            }
        }
        let count = self.piece.len().min(into.len());
        into[..count].copy_from_slice(&self.piece.split_to(count));
        Ok(count)
    }
}

fn failed(error: impl core::fmt::Display) -> Status {
    Status::failed_precondition(format!("cannot back up the market: {error}"))
}
