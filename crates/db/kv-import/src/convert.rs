//! Turns the events of a dump into commands.
//!
//! A string becomes a `SET`. A collection becomes one `RESTORE REPLACE` and, if it is large, any
//! number of `RESTORE APPEND`. The last of them sets the key's deadline.

use std::collections::BTreeSet;
use std::fmt::Display;

use bytes::Bytes;
use kv_core::database::{DATABASES, qualify};
use kv_core::limits::{ELEMENT_BYTES_MAX, KEY_BYTES_MAX, STRING_BYTES_MAX, SYSTEM_VALUE_BYTES_MAX};
use rdb::{Element, Event, Writer};

use crate::deadlines::Holds;
use crate::plan::Plan;
use crate::request::{Request, quoted};
use crate::selection::Selection;

/// The longest string or packed node that is read. No longer one has elements that fit the target.
pub(crate) const NODE_BYTES_MAX: usize = STRING_BYTES_MAX;

/// The size of a collection's chunk, and the part of it charged for each element besides its bytes.
const CHUNK_BYTES_AIM: usize = 64 << 10;
const ELEMENT_OVERHEAD_BYTES: usize = 16;

pub(crate) const NO_SUCH_DATABASE: &str = "Kontiki has only the databases 0 to 15";

pub(crate) const SHARED_LIBRARIES: &str =
    "all databases share the libraries, so load it yourself if this database needs it";

/// The treatment of deadlines.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expiry {
    /// They apply. Keys that had expired at this date are left out.
    At(u64),
    /// The source deletes what expires.
    Held(Holds),
}

#[derive(Debug)]
pub(crate) struct Converter {
    pub(crate) expiry: Expiry,
    /// For a dump, which has the source's numbers.
    pub(crate) selection: Selection,
    /// The database that is selected at the start of the replication stream after the dump.
    pub(crate) stream_database: u64,
    /// A hash field has had a deadline.
    pub(crate) has_field_deadlines: bool,
    state: State,
    /// The number of keys so far.
    keys: u64,
    /// See [`Screen::doomed`].
    pub(crate) doomed: BTreeSet<u64>,
}

/// Finds the keys of a dump that would be abandoned after their first chunk, which has replaced the
/// target's own value by then.
#[derive(Debug, Default)]
pub(crate) struct Screen {
    keys: u64,
    /// The size of the current key so far.
    bytes: usize,
    /// Their positions among the dump's keys, from 1.
    pub(crate) doomed: BTreeSet<u64>,
}

impl Screen {
    pub(crate) fn see(&mut self, event: Event<'_>) {
        let fails = match event {
            Event::Key { .. } => {
                (self.keys, self.bytes) = (self.keys + 1, 0);
                false
            }
            Event::Element(element) => {
                self.bytes += element.bytes() + ELEMENT_OVERHEAD_BYTES;
                check_size(&element).is_err()
            }
            Event::End(outcome) => outcome.is_err(),
            _ => false,
        };
        if fails && self.bytes > CHUNK_BYTES_AIM {
            self.doomed.insert(self.keys);
        }
    }
}

#[derive(Debug)]
enum State {
    Between,
    /// The rest of the current value is ignored.
    Skipping,
    Converting(Box<Key>),
}

#[derive(Debug)]
struct Key {
    database: u8,
    name: Bytes,
    expires_ms: Option<u64>,
    writer: Writer,
    /// The size of the chunk in `writer`.
    bytes: usize,
    has_chunks: bool,
    /// It is read only to find the reason for leaving it out.
    is_doomed: bool,
}

impl Converter {
    pub(crate) const fn new(expiry: Expiry) -> Self {
        Self {
            expiry,
            selection: Selection::All,
            stream_database: 0,
            has_field_deadlines: false,
            state: State::Between,
            keys: 0,
            doomed: BTreeSet::new(),
        }
    }

    pub(crate) fn convert(&mut self, event: Event<'_>, plan: &mut Plan) {
        match event {
            Event::Auxiliary(b"repl-stream-db", number) => {
                let number = resp::parse_i64(number).and_then(|it| u64::try_from(it).ok());
                self.stream_database = number.unwrap_or(0);
            }
            // Before Redis 7, the dump for a replica has the scripts that `EVALSHA` knows.
            Event::Auxiliary(b"lua", source) if self.selection == Selection::All => {
                plan.write(0, Request::of("SCRIPT LOAD").arg(source.to_vec()));
            }
            Event::Auxiliary(..) => {}
            Event::Library(source) => {
                let request = Request::of("FUNCTION LOAD REPLACE").arg(source.to_vec());
                if self.selection != Selection::All {
                    plan.losses.push(format!("{}: {SHARED_LIBRARIES}", request.summary()));
                } else if source.len() > SYSTEM_VALUE_BYTES_MAX {
                    let name = request.summary();
                    plan.losses.push(format!("{name}: a library is limited to 256 KiB"));
                } else {
                    plan.write(0, request);
                }
            }
            Event::Key { database, name, expires_ms } => {
                self.keys += 1;
                self.state = match self.selection.target_of(database) {
                    Some(database) => self.begin(database, name, expires_ms, plan),
                    None => State::Skipping,
                };
            }
            Event::Element(element) => self.add(element, plan),
            Event::Skipped(reason) => match &self.state {
                State::Between => plan.losses.push(reason.to_string()),
                State::Skipping => {}
                State::Converting(key) => plan.losses.push(format!("{reason}, of {key}")),
            },
            Event::End(outcome) => {
                if let Err(reason) = outcome {
                    self.abandon(reason, plan);
                }
                if let State::Converting(mut key) =
                    std::mem::replace(&mut self.state, State::Between)
                {
                    key.flush(key.expires_ms, plan);
                    plan.keys += 1;
                }
            }
        }
    }

    /// Converts a payload of `DUMP`. `key` is its [`Event::Key`].
    pub(crate) fn convert_payload(&mut self, key: Event<'_>, payload: &[u8], plan: &mut Plan) {
        self.convert(key, plan);
        let read = rdb::read_payload(payload, NODE_BYTES_MAX, &mut |event| {
            self.convert(event, plan);
            true
        });
        if let Err(error) = read {
            self.abandon(error, plan);
        }
    }

    /// Leaves the current key out, and deletes the chunks that it has so far.
    fn abandon(&mut self, reason: impl Display, plan: &mut Plan) {
        if let State::Converting(key) = std::mem::replace(&mut self.state, State::Skipping) {
            plan.losses.push(format!("{key}: {reason}"));
            if key.has_chunks {
                plan.write(key.database, Request::of("DEL").key(&key.name));
            }
        }
    }

    fn begin(
        &mut self,
        database: u64,
        name: &[u8],
        expires_ms: Option<u64>,
        plan: &mut Plan,
    ) -> State {
        let expires_ms = match (&mut self.expiry, expires_ms) {
            (Expiry::At(now_ms), Some(date_ms)) if date_ms <= *now_ms => {
                plan.expired += 1;
                return State::Skipping;
            }
            (Expiry::Held(holds), Some(date_ms)) => Some(holds.key(date_ms)),
            _ => expires_ms,
        };
        let reason = match database_of(database) {
            None => NO_SUCH_DATABASE.to_owned(),
            Some(database) if qualify(database, name).len() > KEY_BYTES_MAX => {
                format!("its name of {} bytes is too long", name.len())
            }
            Some(database) => {
                return State::Converting(Box::new(Key {
                    database,
                    name: Bytes::copy_from_slice(name),
                    expires_ms,
                    writer: Writer::default(),
                    bytes: 0,
                    has_chunks: false,
                    is_doomed: self.doomed.contains(&self.keys),
                }));
            }
        };
        plan.losses.push(format!("key {} in database {database}: {reason}", quoted(name)));
        State::Skipping
    }

    fn add(&mut self, mut element: Element<'_>, plan: &mut Plan) {
        let State::Converting(key) = &mut self.state else {
            return;
        };
        let bytes = match check_size(&element) {
            Ok(_) if key.is_doomed => return,
            Ok(bytes) => bytes,
            Err(reason) => return self.abandon(reason, plan),
        };
        self.has_field_deadlines |= matches!(element, Element::Field(_, _, Some(_)));
        match (&mut element, &mut self.expiry) {
            (Element::String(value), _) => {
                let mut request = Request::of("SET").key(&key.name).arg(value.to_vec());
                if let Some(date_ms) = key.expires_ms {
                    request = request.arg("PXAT").number(date_ms);
                }
                return plan.write(key.database, request);
            }
            (Element::Field(_, _, Some(date_ms)), Expiry::Held(holds)) => {
                *date_ms = holds.field(*date_ms);
            }
            _ => {}
        }
        if key.bytes + bytes > CHUNK_BYTES_AIM {
            key.flush(None, plan);
        }
        key.bytes += bytes + ELEMENT_OVERHEAD_BYTES;
        key.writer.push(element);
    }
}

impl Key {
    fn flush(&mut self, expires_ms: Option<u64>, plan: &mut Plan) {
        if let Some(payload) = self.writer.take() {
            let mode = if self.has_chunks { "APPEND" } else { "REPLACE" };
            let request = Request::of("RESTORE").key(&self.name);
            let request = request.number(expires_ms.unwrap_or(0)).arg(payload);
            plan.write(self.database, request.arg("ABSTTL").arg(mode));
            (self.has_chunks, self.bytes) = (true, 0);
        }
    }
}

impl Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "key {} in database {}", quoted(&self.name), self.database)
    }
}

/// The size of an element, or the reason why the target cannot store it.
fn check_size(element: &Element<'_>) -> Result<usize, String> {
    let (noun, limit) = match element {
        Element::String(_) => ("a string", STRING_BYTES_MAX),
        // It must fit the payload of a `RESTORE`.
        Element::Item(_) | Element::Field(..) | Element::Entry(..) => {
            ("an element", STRING_BYTES_MAX - CHUNK_BYTES_AIM)
        }
        _ => ("an element", ELEMENT_BYTES_MAX),
    };
    match element.bytes() {
        bytes if bytes > limit => {
            Err(format!("{noun} of {bytes} bytes exceeds the limit of {limit}"))
        }
        bytes => Ok(bytes),
    }
}

/// The target's database with this number, if there is one.
pub(crate) fn database_of(number: u64) -> Option<u8> {
    u8::try_from(number).ok().filter(|it| *it < DATABASES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(expires_ms: Option<u64>, items: &[Vec<u8>]) -> Plan {
        let (mut converter, mut plan) = (Converter::new(Expiry::At(10)), Plan::default());
        let (database, name) = (1, &b"k"[..]);
        converter.convert(Event::Key { database, name, expires_ms }, &mut plan);
        for item in items {
            converter.convert(Event::Element(Element::Member(item)), &mut plan);
        }
        converter.convert(Event::End(Ok(())), &mut plan);
        plan
    }

    #[test]
    fn a_library_above_the_limit_is_a_loss_without_asking_the_cluster() {
        let (mut converter, mut plan) = (Converter::new(Expiry::At(10)), Plan::default());
        for bytes in [SYSTEM_VALUE_BYTES_MAX, SYSTEM_VALUE_BYTES_MAX + 1] {
            let mut source = b"#!lua name=large\n".to_vec();
            source.resize(bytes, b' ');
            converter.convert(Event::Library(&source), &mut plan);
        }
        assert_eq!((plan.writes.len(), plan.losses.len()), (1, 1));
        assert!(plan.losses[0].contains("name=large"), "{:?}", plan.losses);
    }

    #[test]
    fn a_large_collection_goes_in_chunks_and_gets_its_deadline_last() {
        let plan = set(Some(99), &vec![vec![0; 30_000]; 5]);
        let chunks = plan.writes.iter().map(|(_, it)| (&it.0[2][..], &it.0[5][..]));
        let expected: [(&[u8], &[u8]); 3] =
            [(b"0", b"REPLACE"), (b"0", b"APPEND"), (b"99", b"APPEND")];
        assert_eq!(chunks.collect::<Vec<_>>(), expected);
        assert_eq!((plan.keys, set(Some(10), &[vec![]]).expired), (1, 1));
    }

    #[test]
    fn a_screened_key_that_cannot_be_imported_is_not_written_at_all() {
        let items = [60_000, 60_000, ELEMENT_BYTES_MAX + 1].map(|it| vec![0; it]);
        let read = |visit: &mut dyn FnMut(Event<'_>)| {
            for (name, count) in [(b"a", 2), (b"b", 3), (b"c", 1)] {
                let (database, expires_ms) = (0, None);
                visit(Event::Key { database, name, expires_ms });
                for item in &items[..count] {
                    visit(Event::Element(Element::Member(item)));
                }
                visit(Event::End(Ok(())));
            }
        };
        let (mut screen, mut plan) = (Screen::default(), Plan::default());
        read(&mut |event| screen.see(event));
        let mut converter = Converter::new(Expiry::At(10));
        converter.doomed = screen.doomed;
        read(&mut |event| converter.convert(event, &mut plan));
        let names: Vec<_> = plan.writes.iter().map(|(_, it)| it.0[1][0]).collect();
        assert_eq!(names, b"aac");
        assert!(plan.losses[0].starts_with("key \"b\" in database 0: an element of"));
        assert_eq!((plan.keys, plan.losses.len()), (2, 1));
    }

    #[test]
    fn an_oversized_element_names_its_key_and_removes_the_earlier_chunks() {
        let items = [60_000, 60_000, ELEMENT_BYTES_MAX + 1, 1].map(|it| vec![0; it]);
        let plan = set(None, &items);
        assert_eq!(plan.writes[1..], [(1, Request::of("DEL k"))]);
        assert!(plan.losses[0].starts_with("key \"k\" in database 1: an element of"));
        assert_eq!((plan.keys, plan.losses.len()), (0, 1));
    }
}
