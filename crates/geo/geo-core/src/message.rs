//! Messages between the actors of a region, packets between regions, and session tokens.

use std::sync::Arc;

use bytes::Bytes;

use crate::change::{Change, Entry, KEY_BYTES_MAX, Key, VALUE_BYTES_MAX};
use crate::codec::{Malformed, Reader, Writer};
use crate::marks::{HAS_TRAILER, Marks};
use crate::stamp::{Incarnation, Origin, Stamp, Time};
use crate::vector::Vector;

/// The version of the replication protocol.
pub(crate) const PACKET_VERSION: u8 = 1;

/// The longest name of a region, and the longest address.
pub const NAME_BYTES_MAX: usize = 255;

/// A query actor's report to its hub.
#[derive(Clone, Debug, Default)]
pub struct Up {
    /// The incarnation of the actor.
    pub start: u64,
    /// The origin of its changes.
    pub origin: Origin,
    /// The sender has just started, with an empty replica.
    pub joins: bool,
    /// Its own writes that are durable, in their order.
    pub changes: Vec<Change>,
    /// Its low-water mark: it will write nothing older.
    pub clear: Time,
    /// The last [`Down`] that it has merged.
    pub taken: u64,
}

/// A hub's update for one of its query actors.
#[derive(Clone, Debug, Default)]
pub struct Down {
    /// The incarnation of the actor. A restarted actor ignores messages for its predecessor.
    pub start: u64,
    /// Counted from 1 for each start of the actor.
    pub number: u64,
    /// Changes of other writers.
    pub changes: Vec<Change>,
    /// Tombstones to collect.
    pub drops: Vec<(Key, Stamp)>,
    /// The version vector after these changes. `None` if more changes follow.
    pub known: Option<Arc<Vector>>,
    /// The offset to add to the wall clock.
    pub correction_ms: i64,
    /// The region may spend: no other region knows of payments that it lacks.
    pub confirmed: bool,
}

/// A replication message from one region to another.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Packet {
    /// The sending region.
    pub from: Box<str>,
    /// The sender's incarnation.
    pub life: Incarnation,
    /// The receiver's incarnation, as far as the sender knows.
    pub to: Incarnation,
    /// The sender's wall clock.
    pub wall_ms: u64,
    /// The receiver's wall clock in its last packet, and the milliseconds since that arrived.
    pub echo: Option<(u64, u64)>,
    /// The acknowledgement: a session, and its last packet that is durable at the sender.
    pub ack: (u64, u64),
    /// Requests a greeting.
    pub asks: bool,
    /// The sender's greeting.
    pub hello: Option<Hello>,
    /// The incarnations from which the sender receives directly.
    pub hears: Vec<Incarnation>,
    /// The number of changes that the receiver has not acknowledged, and their age in milliseconds.
    pub behind: (u64, u64),
    /// The root of the sender's Merkle tree.
    pub root: u64,
    /// The payload, which is delivered reliably and in order.
    pub data: Option<Data>,
}

/// A region's greeting.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hello {
    /// Its advertised address.
    pub address: Box<str>,
    /// The `--join` address to which this greeting was sent.
    pub dialed: Box<str>,
    /// The address that the receiver dialled to reach the sender.
    pub reached: Box<str>,
    /// Its version vector.
    pub known: Vector,
}

/// The part of a packet that is numbered and acknowledged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Data {
    /// The session's number, which only increases. Its first packet has number 1.
    pub session: u64,
    /// Counted from 1.
    pub number: u64,
    /// The session is a full resync: a key that it lacks was deleted.
    pub full: bool,
    /// The sender's version vector entries that changed since the session's previous packet.
    pub knows: Vector,
    /// The receiver can then adopt the sender's vector, except for these incarnations, which send
    /// their writes directly.
    pub gives: Option<Vec<Incarnation>>,
    /// Changes from the feed.
    pub changes: Vec<Change>,
    /// Changes found by anti-entropy.
    pub repairs: Vec<Change>,
    /// Resolved conflicts.
    pub notes: Vec<Note>,
    /// The leaves of the sender's Merkle tree.
    pub leaves: Vec<u64>,
    /// The sender's stamps under some of the leaves.
    pub listings: Vec<Listing>,
}

/// The keys under one leaf of the Merkle tree.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Listing {
    /// The leaf's index.
    pub leaf: u32,
    /// It is the reply to a listing, and gets no reply itself.
    pub answers: bool,
    /// Hashes of keys, and their stamps.
    pub items: Vec<(u64, Stamp)>,
}

/// A conflict: two concurrent writes to one key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Note {
    /// The key.
    pub key: Key,
    /// The winning entry.
    pub winner: Entry,
    /// The losing entry.
    pub loser: Entry,
}

impl Note {
    /// The size of its key and both values.
    pub(crate) fn bytes(&self) -> usize {
        let length = |entry: &Entry| entry.value.as_ref().map_or(0, Bytes::len);
        self.key.name.len() + length(&self.winner) + length(&self.loser)
    }

    fn write(&self, writer: &mut Writer) {
        let change = |entry: &Entry| Change::new(self.key.clone(), entry.clone());
        writer.changes(&[change(&self.winner), change(&self.loser)]);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let place = "a note";
        let changes: [Change; 2] = reader.changes()?.try_into().map_err(|_| Malformed { place })?;
        let [winner, loser] = changes;
        Ok(Self {
            key: winner.key.clone(),
            winner: winner.entry.clone(),
            loser: loser.entry.clone(),
        })
    }
}

impl Packet {
    /// Encodes the packet without marks, so a region would refuse it.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.encode_marked(None)
    }

    pub(crate) fn encode_marked(&self, marks: Option<Marks>) -> Bytes {
        let mut writer = Writer::framed(PACKET_VERSION);
        writer.bytes(self.from.as_bytes());
        writer.fixed(self.life.raw());
        writer.fixed(self.to.raw());
        writer.number(self.wall_ms);
        let (at, held) = self.echo.unwrap_or_default();
        writer.number(at);
        writer.number(held);
        writer.number(self.ack.0);
        writer.number(self.ack.1);
        writer.number(self.behind.0);
        writer.number(self.behind.1);
        writer.fixed(self.root);
        writer.number(self.hears.len() as u64);
        for incarnation in &self.hears {
            writer.fixed(incarnation.raw());
        }
        let flags = u64::from(self.asks)
            | u64::from(self.hello.is_some()) << 1
            | u64::from(self.data.is_some()) << 2
            | marks.map_or(0, Marks::flags);
        writer.number(flags);
        if let Some(hello) = &self.hello {
            writer.bytes(hello.address.as_bytes());
            writer.bytes(hello.dialed.as_bytes());
            writer.bytes(hello.reached.as_bytes());
            writer.vector(&hello.known);
        }
        if let Some(data) = &self.data {
            data.write(&mut writer);
        }
        writer.finish()
    }

    /// Decodes a packet.
    ///
    /// # Errors
    ///
    /// If the bytes are not a valid packet.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Self::decode_marked(bytes).map(|(packet, _)| packet)
    }

    pub(crate) fn decode_marked(bytes: &[u8]) -> Result<(Self, Option<Marks>), Malformed> {
        let mut reader = Reader::framed(bytes, PACKET_VERSION)?;
        let from = reader.text(NAME_BYTES_MAX, "a region's name")?;
        let incarnation = Incarnation::new(reader.fixed("an incarnation")?);
        let to = Incarnation::new(reader.fixed("an incarnation")?);
        let wall_ms = reader.number("a clock")?;
        let echo = (reader.number("an echo")?, reader.number("an echo")?);
        let ack = (reader.number("a receipt")?, reader.number("a receipt")?);
        let behind = (reader.number("a lag")?, reader.number("a lag")?);
        let root = reader.fixed("a root")?;
        let hears = (0..reader.count("incarnations")?)
            .map(|_| reader.fixed("an incarnation").map(Incarnation::new));
        let hears = hears.collect::<Result<_, _>>()?;
        let flags = reader.number("flags")?;
        let hello = if flags & 2 == 0 {
            None
        } else {
            Some(Hello {
                address: reader.text(NAME_BYTES_MAX, "an address")?,
                dialed: reader.text(NAME_BYTES_MAX, "an address")?,
                reached: reader.text(NAME_BYTES_MAX, "an address")?,
                known: reader.vector()?,
            })
        };
        let data = if flags & 4 == 0 { None } else { Some(Data::read(&mut reader)?) };
        let marks = Marks::of_flags(flags);
        if flags & HAS_TRAILER != 0 {
            reader.signed("a trailer")?;
        }
        reader.end()?;
        let packet = Self {
            from,
            life: incarnation,
            to,
            wall_ms,
            echo: Some(echo).filter(|(at, _)| *at > 0),
            ack,
            asks: flags & 1 == 1,
            hello,
            hears,
            behind,
            root,
            data,
        };
        Ok((packet, marks))
    }
}

impl Data {
    /// Whether it carries no information.
    pub(crate) fn says_nothing(&self) -> bool {
        self.changes.is_empty()
            && self.knows.is_empty()
            && self.repairs.is_empty()
            && self.notes.is_empty()
            && self.leaves.is_empty()
            && self.listings.is_empty()
    }

    fn write(&self, writer: &mut Writer) {
        writer.number(self.session);
        writer.number(self.number);
        writer.number(u64::from(self.full) | u64::from(self.gives.is_some()) << 1);
        writer.vector(&self.knows);
        if let Some(except) = &self.gives {
            writer.number(except.len() as u64);
            for incarnation in except {
                writer.fixed(incarnation.raw());
            }
        }
        writer.changes(&self.changes);
        writer.changes(&self.repairs);
        writer.number(self.notes.len() as u64);
        for note in &self.notes {
            note.write(writer);
        }
        writer.number(self.leaves.len() as u64);
        for &leaf in &self.leaves {
            writer.fixed(leaf);
        }
        writer.number(self.listings.len() as u64);
        for listing in &self.listings {
            writer.number(listing.leaf.into());
            writer.number(listing.answers.into());
            writer.number(listing.items.len() as u64);
            for &(key, stamp) in &listing.items {
                writer.fixed(key);
                writer.stamp(stamp);
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (session, number) = (reader.number("a session")?, reader.number("a number")?);
        let flags = reader.number("flags")?;
        let knows = reader.vector()?;
        let gives = if flags & 2 == 0 {
            None
        } else {
            let incarnations = (0..reader.count("incarnations")?)
                .map(|_| reader.fixed("an incarnation").map(Incarnation::new));
            Some(incarnations.collect::<Result<_, _>>()?)
        };
        let changes = reader.changes()?;
        let repairs = reader.changes()?;
        let notes = (0..reader.count("notes")?).map(|_| Note::read(reader));
        let notes = notes.collect::<Result<_, _>>()?;
        let leaves = (0..reader.count("leaves")?).map(|_| reader.fixed("a leaf"));
        let leaves = leaves.collect::<Result<_, _>>()?;
        let listings = (0..reader.count("listings")?).map(|_| Listing::read(reader));
        Ok(Self {
            session,
            number,
            full: flags & 1 == 1,
            knows,
            gives,
            changes,
            repairs,
            notes,
            leaves,
            listings: listings.collect::<Result<_, _>>()?,
        })
    }
}

impl Listing {
    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let place = "a listing";
        let leaf = u32::try_from(reader.number(place)?).map_err(|_| Malformed { place })?;
        let answers = reader.number(place)? == 1;
        let count = reader.count(place)?;
        let item = |_| Ok((reader.fixed(place)?, reader.stamp(place)?));
        Ok(Self { leaf, answers, items: (0..count).map(item).collect::<Result<_, _>>()? })
    }
}

/// The writes that a client has seen. Any actor of any region answers with these or newer ones.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Session {
    /// The writes that it has seen.
    pub seen: Vector,
}

/// The most writers in one session token.
const SESSION_ORIGINS_MAX: usize = 4_096;

impl Session {
    /// Encodes the session token.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        if self.seen.is_empty() {
            return Bytes::new();
        }
        let mut writer = Writer::framed(1);
        writer.vector(&self.seen);
        writer.finish()
    }

    /// Decodes a client's token. An empty one starts a new session.
    ///
    /// # Errors
    ///
    /// If the bytes are not a valid token.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut reader = Reader::framed(bytes, 1)?;
        let seen = reader.vector()?;
        reader.end()?;
        if seen.iter().len() > SESSION_ORIGINS_MAX {
            return Err(Malformed { place: "a session that is too long" });
        }
        Ok(Self { seen })
    }

    /// Its latest timestamp.
    #[must_use]
    pub fn latest(&self) -> Time {
        self.seen.iter().map(|(_, time)| time).max().unwrap_or_default()
    }
}

const _: () = assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX < PACKET_BYTES_MAX, "a change fits a packet");

/// The limit on bytes of changes in one packet. A single change may exceed it.
pub(crate) const PACKET_BYTES_MAX: usize = 4 << 20;
