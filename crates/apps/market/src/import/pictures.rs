//! Finds the pictures of imported items in folders, and uploads them.
//!
//! A table may come from anywhere, and what it names is published. So it can reach only files below
//! its own folder, and a link or a SKU only files in a folder for pictures: `1.jpg` beside a table
//! in the downloads is probably not the picture of `https://shop.example/1.jpg`.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};

use market_core::import::{Row, comparable};
use market_core::picture::PICTURES_MAX;
use market_proto::v1::{ImportReply, PicturePiece};
use percent_encoding::percent_decode_str;
use tokio::task::{JoinSet, spawn_blocking};
use tonic::{Code, Status};

use super::{NO_PANIC, Report, is_outage};
use crate::client::Office;
use crate::pictures::convert::FILE_BYTES_MAX;

/// The folders beside a table that are searched unless the user names one.
const FOLDERS: [&str; 3] = ["pictures", "images", "photos"];

const EXTENSIONS: [&str; 4] = ["jpg", "jpeg", "png", "webp"];

/// Well below gRPC's limit of 4 MiB per message.
const PIECE_BYTES: usize = 1 << 20;

/// Items whose pictures are uploaded at the same time. The server converts two at a time.
const IN_FLIGHT_MAX: usize = 4;

/// Examples that one note lists.
const EXAMPLES_MAX: usize = 3;

const NOTE_LINK: &str = "linked pictures are not downloaded (put their files into a folder \
                         \"pictures\" beside the table, or name one with --pictures)";
const NOTE_MISSING: &str = "pictures were not found (--pictures names their folder)";
const NOTE_SURPLUS: &str = "pictures are left out, because their items have enough";

/// The places in which pictures are looked up.
#[derive(Debug)]
pub struct Folders {
    /// The folders against which relative paths are resolved.
    roots: Vec<PathBuf>,
    /// The files of the folders for pictures, by their comparable names.
    files: BTreeMap<String, PathBuf>,
}

/// The pictures of an import.
#[derive(Debug, Default)]
pub struct Found {
    items: Vec<ItemFiles>,
    /// What was left out.
    pub notes: Vec<String>,
}

#[derive(Debug)]
struct ItemFiles {
    item: u64,
    /// The position and the name of its row.
    row: (usize, String),
    files: Vec<PathBuf>,
}

/// The entries of a folder, by their comparable names.
fn list(folder: &Path) -> io::Result<BTreeMap<String, PathBuf>> {
    let entry = |entry: io::Result<std::fs::DirEntry>| {
        entry.map(|it| (comparable(&it.file_name().to_string_lossy()), it.path()))
    };
    let entries = std::fs::read_dir(folder).and_then(|entries| entries.map(entry).collect());
    entries.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", folder.display())))
}

fn is_link(name: &str) -> bool {
    name.contains("://") || name.starts_with("//")
}

impl Folders {
    /// Lists the folder `chosen`, or else the usual ones in `beside`, the folder of the table.
    ///
    /// # Errors
    ///
    /// When a folder for pictures cannot be read.
    pub fn open(beside: Option<&Path>, chosen: Option<&Path>) -> io::Result<Self> {
        let beside = beside.map(|it| Path::new(".").join(it));
        let mut folders = Vec::from_iter(chosen.map(Path::to_owned));
        if let (None, Some(beside)) = (chosen, &beside) {
            // The table may be a pipe, or in a folder that cannot be listed.
            let mut entries = list(beside).unwrap_or_default();
            folders.extend(FOLDERS.iter().filter_map(|it| entries.remove(*it)));
            folders.retain(|it| it.is_dir());
        }
        let mut files = BTreeMap::new();
        for folder in folders.iter().rev() {
            files.extend(list(folder)?);
        }
        folders.extend(beside);
        Ok(Self { roots: folders, files })
    }

    /// The file that a table's cell means.
    fn resolve(&self, name: &str) -> Option<PathBuf> {
        if is_link(name) {
            let last = name.split(['?', '#']).next()?.rsplit('/').next()?;
            let last = percent_decode_str(last).decode_utf8_lossy();
            return self.files.get(&comparable(&last)).cloned();
        }
        let path = PathBuf::from(name.replace('\\', "/"));
        let is_below =
            path.components().all(|it| matches!(it, Component::Normal(_) | Component::CurDir));
        let mut paths = self.roots.iter().filter(|_| is_below).map(|root| root.join(&path));
        let by_name = || self.files.get(&comparable(path.file_name()?.to_str()?)).cloned();
        paths.find(|it| it.is_file()).or_else(by_name)
    }

    /// The file that is named after an item's SKU, or else after its handle.
    fn named_after(&self, row: &Row, reply: &ImportReply) -> Option<PathBuf> {
        let sku = reply.goods.as_ref().map(|goods| goods.sku.as_str());
        let stems = sku.into_iter().chain(row.handle()).filter(|stem| !stem.is_empty());
        let mut names = stems.flat_map(|stem| EXTENSIONS.map(|it| format!("{stem}.{it}")));
        names.find_map(|name| self.files.get(&comparable(&name))).cloned()
    }

    /// Finds the pictures of the rows that were imported.
    #[must_use]
    pub fn find(&self, report: &Report) -> Found {
        let (mut items, mut left_out) = (Vec::new(), BTreeMap::<_, Vec<&str>>::new());
        for (row, reply) in &report.imported {
            let mut files = Vec::new();
            for name in row.pictures() {
                let note = match self.resolve(name) {
                    Some(file) if files.contains(&file) => continue,
                    Some(file) if files.len() < PICTURES_MAX => {
                        files.push(file);
                        continue;
                    }
                    Some(_) => NOTE_SURPLUS,
                    None if is_link(name) => NOTE_LINK,
                    None => NOTE_MISSING,
                };
                left_out.entry(note).or_default().push(name);
            }
            if files.is_empty() {
                files.extend(self.named_after(row, reply));
            }
            if !files.is_empty() {
                let row = (row.place(), row.name());
                items.push(ItemFiles { item: reply.item_id, row, files });
            }
        }
        let notes = left_out.into_iter().map(|(note, names)| {
            let examples = names[..names.len().min(EXAMPLES_MAX)].join(", ");
            match names.len().saturating_sub(EXAMPLES_MAX) {
                0 => format!("{note}: {examples}"),
                more => format!("{note}: {examples} and {more} more"),
            }
        });
        Found { items, notes: notes.collect() }
    }
}

impl Found {
    /// The number of pictures.
    #[must_use]
    pub fn count(&self) -> usize {
        self.items.iter().map(|it| it.files.len()).sum()
    }
}

/// Adds pictures to their items. Returns the reason for each that was refused, in the table's order.
///
/// # Errors
///
/// After an outage, and when the market is too old.
///
/// # Panics
///
/// When a request's task panics.
pub async fn upload(office: &Office, seller: &str, found: Found) -> Result<Vec<String>, Status> {
    let (mut calls, mut refused) = (JoinSet::new(), Vec::new());
    let mut items = found.items.into_iter();
    loop {
        for item in items.by_ref().take(IN_FLIGHT_MAX - calls.len()) {
            calls.spawn(upload_item(office.clone(), seller.to_owned(), item));
        }
        let Some(done) = calls.join_next().await else {
            break;
        };
        refused.extend(done.expect(NO_PANIC)?);
    }
    refused.sort_by_key(|(place, _)| *place);
    Ok(refused.into_iter().map(|(_, reason)| reason).collect())
}

/// Uploads in turn, so that the pictures keep their order.
async fn upload_item(
    mut office: Office,
    seller: String,
    ItemFiles { item, row: (place, row), files }: ItemFiles,
) -> Result<Vec<(usize, String)>, Status> {
    let mut refused = Vec::new();
    for file in files {
        let path = file.clone();
        let why = match spawn_blocking(move || read(&path)).await.expect(NO_PANIC) {
            Ok(content) => {
                let first =
                    PicturePiece { seller: seller.clone(), item_id: item, data: Vec::new() };
                let piece =
                    |data: &[u8]| PicturePiece { data: data.to_vec(), ..PicturePiece::default() };
                let pieces: Vec<_> =
                    [first].into_iter().chain(content.chunks(PIECE_BYTES).map(piece)).collect();
                match office.add_picture(tokio_stream::iter(pieces)).await {
                    Ok(_) => continue,
                    Err(status) if is_outage(&status) || status.code() == Code::Unimplemented => {
                        return Err(status);
                    }
                    Err(status) => status.message().to_owned(),
                }
            }
            Err(error) => error.to_string(),
        };
        refused.push((place, format!("{row}, picture {}: {why}", file.display())));
    }
    Ok(refused)
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("a file has at most {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(content)
}
