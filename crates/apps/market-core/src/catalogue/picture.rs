//! The pictures of items. The records name them; the shell stores their bytes.
//!
//! Bytes and records cannot change in one transaction, so an [`Unused`] record covers every picture
//! that no [`Gallery`] lists: it is written before the bytes are stored, and again when the picture
//! is removed. The shell deletes the bytes once that record is due, so a crash leaks nothing.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::goods::{log_edit, own_item};
use crate::key::{Key, digits};
use crate::settings::SETTINGS_EDIT;
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Moment, Party, Refusal};

/// Pictures of one item.
pub const PICTURES_MAX: usize = 8;

/// How long unused bytes are kept. A backup that began before a removal still finds them.
pub const GRACE: Duration = Duration::from_hours(24);

/// The key prefix of all [`Unused`] records.
pub const UNUSED: &str = "market/{unused-picture}/";

/// The key prefix of all [`Gallery`] records.
pub const GALLERIES: &str = "market/{gallery.";

/// The file format of a stored picture.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// An upload, encoded again.
    Jpeg,
    /// Built-in artwork. Uploads never have this format, because SVG can contain scripts.
    Svg,
}

/// A stored picture.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Picture {
    /// A random id in hexadecimal digits.
    pub id: Box<str>,
    /// The digest of the uploaded file, which identifies a repeated upload.
    pub source: Box<str>,
    /// The format of its files.
    pub format: Format,
}

impl Picture {
    /// Returns the file name of the full-size picture.
    #[must_use]
    pub fn full(&self) -> String {
        match self.format {
            Format::Jpeg => format!("{}.jpg", self.id),
            Format::Svg => format!("{}.svg", self.id),
        }
    }

    /// Returns the file name of the thumbnail.
    #[must_use]
    pub fn thumbnail(&self) -> String {
        match self.format {
            Format::Jpeg => format!("{}-small.jpg", self.id),
            Format::Svg => self.full(),
        }
    }

    /// Returns the names of its files, each once.
    #[must_use]
    pub fn files(&self) -> Vec<String> {
        let mut files = vec![self.full(), self.thumbnail()];
        files.dedup();
        files
    }
}

/// The pictures of an item.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Gallery {
    /// In display order; lists show the first one.
    pub pictures: Vec<Picture>,
}

impl Entity for Gallery {
    /// The item.
    type Id = u64;

    fn key(item: &u64) -> Key {
        Key::of("gallery", &[&digits(*item)])
    }
}

/// A picture that no gallery lists: a task to delete its files.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Unused {
    /// The picture.
    pub picture: Picture,
    /// When its files can be deleted.
    pub due: Moment,
}

impl Entity for Unused {
    /// The picture's id.
    type Id = str;

    fn key(id: &str) -> Key {
        Key::among("unused-picture", &[id])
    }
}

/// Announces a picture whose files are about to be stored. Returns false if the item already has
/// this upload, so that nothing needs to be stored.
///
/// # Errors
///
/// When the item is not the seller's, or has [`PICTURES_MAX`] pictures.
pub fn prepare(
    txn: &mut Transaction<'_>,
    seller: &Party,
    item: u64,
    picture: &Picture,
) -> Result<bool, Halt> {
    let is_new = with_room(txn, seller, item, picture)?.is_some();
    if is_new {
        discard(txn, picture.clone());
    }
    Ok(is_new)
}

/// Appends a [prepared](prepare) picture whose files are stored.
///
/// # Errors
///
/// As [`prepare`], and when the files may have been deleted meanwhile.
pub fn attach(
    txn: &mut Transaction<'_>,
    seller: &Party,
    item: u64,
    picture: &Picture,
) -> Result<(), Halt> {
    let Some(mut gallery) = with_room(txn, seller, item, picture)? else {
        return Ok(());
    };
    claim(txn, picture)?;
    gallery.pictures.push(picture.clone());
    txn.put(&item, gallery);
    Ok(())
}

/// Keeps a prepared picture's files from being deleted.
fn claim(txn: &mut Transaction<'_>, picture: &Picture) -> Result<(), Halt> {
    let unused = txn.get::<Unused>(&picture.id)?;
    // Half the grace period is left as a margin for the clocks of other servers.
    if unused.is_none_or(|unused| unused.due < txn.now().after(GRACE / 2)) {
        return Err(Refusal::State("the upload took too long: try again".into()).into());
    }
    txn.remove::<Unused>(&picture.id);
    Ok(())
}

/// The item whose [`Gallery`] holds the shop's logo. No real item has this id.
pub const LOGO: u64 = SETTINGS_EDIT;

/// Announces a logo whose files are about to be stored.
pub fn prepare_logo(txn: &mut Transaction<'_>, picture: &Picture) {
    discard(txn, picture.clone());
}

/// Replaces the shop's logo with a [prepared](prepare_logo) one, or removes it.
///
/// # Errors
///
/// When the files may have been deleted meanwhile.
pub fn set_logo(txn: &mut Transaction<'_>, picture: Option<&Picture>) -> Result<(), Halt> {
    clear(txn, LOGO)?;
    if let Some(picture) = picture {
        claim(txn, picture)?;
        txn.put(&LOGO, Gallery { pictures: vec![picture.clone()] });
    }
    log_edit(txn, SETTINGS_EDIT).map(drop)
}

/// Removes a picture, if the item still has it.
///
/// # Errors
///
/// When the item is not the seller's.
pub fn detach(txn: &mut Transaction<'_>, seller: &Party, item: u64, id: &str) -> Result<(), Halt> {
    let mut gallery = own_gallery(txn, seller, item)?;
    if let Some(at) = gallery.pictures.iter().position(|it| *it.id == *id) {
        discard(txn, gallery.pictures.remove(at));
        txn.put(&item, gallery);
    }
    Ok(())
}

/// Moves a picture to the front.
///
/// # Errors
///
/// When the item is not the seller's, or no longer has the picture.
pub fn promote(txn: &mut Transaction<'_>, seller: &Party, item: u64, id: &str) -> Result<(), Halt> {
    let mut gallery = own_gallery(txn, seller, item)?;
    let at = gallery.pictures.iter().position(|it| *it.id == *id);
    let at = at.ok_or_else(|| Refusal::State("this picture was removed meanwhile".into()))?;
    gallery.pictures[..=at].rotate_right(1);
    txn.put(&item, gallery);
    Ok(())
}

/// Moves an item's pictures to the first of `variants` that has none of its own (and therefore
/// displays this item's).
///
/// # Errors
///
/// When the item is not the seller's.
pub fn pass_on(
    txn: &mut Transaction<'_>,
    seller: &Party,
    item: u64,
    variants: &[u64],
) -> Result<(), Halt> {
    let gallery = own_gallery(txn, seller, item)?;
    if gallery.pictures.is_empty() {
        return Ok(());
    }
    for variant in variants.iter().filter(|variant| **variant != item) {
        match own_gallery(txn, seller, *variant) {
            Ok(own) if own.pictures.is_empty() => {
                txn.put(variant, gallery);
                txn.remove::<Gallery>(&item);
                break;
            }
            // It has pictures of its own, or was withdrawn meanwhile.
            Ok(_) | Err(Halt::Refused(_)) => {}
            Err(halt) => return Err(halt),
        }
    }
    Ok(())
}

/// Removes all pictures of an item that is withdrawn.
pub(crate) fn clear(txn: &mut Transaction<'_>, item: u64) -> Result<(), Halt> {
    if let Some(gallery) = txn.get::<Gallery>(&item)? {
        for picture in &gallery.pictures {
            discard(txn, picture.clone());
        }
        txn.remove::<Gallery>(&item);
    }
    Ok(())
}

fn discard(txn: &mut Transaction<'_>, picture: Picture) {
    let (id, due) = (picture.id.clone(), txn.now().after(GRACE));
    // The id is new, or the gallery that was read lists it.
    txn.put_counted(&*id, Unused { picture, due });
}

fn own_gallery(txn: &mut Transaction<'_>, seller: &Party, item: u64) -> Result<Gallery, Halt> {
    own_item(txn, seller, item)?;
    Ok(Gallery::clone(&*txn.get(&item)?.unwrap_or_default()))
}

/// Returns the gallery if the picture can be added, or `None` if it has the same upload.
fn with_room(
    txn: &mut Transaction<'_>,
    seller: &Party,
    item: u64,
    picture: &Picture,
) -> Result<Option<Gallery>, Halt> {
    let gallery = own_gallery(txn, seller, item)?;
    if gallery.pictures.iter().any(|it| it.source == picture.source) {
        return Ok(None);
    }
    if gallery.pictures.len() >= PICTURES_MAX {
        let why = format!("an item has at most {PICTURES_MAX} pictures: remove one first");
        return Err(Refusal::invalid(why).into());
    }
    Ok(Some(gallery))
}
