//! A server without a node: the command table, and a state machine on a `MapTable`.

use std::convert::Infallible;

use bytes::BytesMut;
use kv_commands::{
    CommandError, CommandTable, Context, Handler, Lookup, Source, Spec, write_reply,
};
use kv_core::{
    Batch, Effect, ListPage, ListQuery, MapTable, Meta, Record, Reply, SlotSet, StateMachine,
    Table, begin_payload,
};
use resp::{Decoder, Encoder, Limits, Protocol, Request, encode_request};

pub(crate) struct Server {
    /// The time of the next log entry.
    pub(crate) now_ms: u64,
    /// The time by which the node's estimate is ahead of the log, as on an idle cluster.
    pub(crate) idle_ms: u64,
    pub(crate) protocol: Protocol,
    pub(crate) storage: Observed,
    machine: StateMachine,
    commands: CommandTable,
}

/// A table that records what the last request did.
#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) records: MapTable,
    /// The records that were read, written or removed.
    pub(crate) touched: usize,
    /// The name and the key of each keyspace event.
    pub(crate) events: Vec<(String, Vec<u8>)>,
}

impl Default for Server {
    fn default() -> Self {
        Self {
            now_ms: 1_700_000_000_000,
            idle_ms: 0,
            protocol: Protocol::Resp2,
            storage: Observed::default(),
            machine: StateMachine::default(),
            commands: CommandTable::new(),
        }
    }
}

impl Server {
    /// Runs a read or a write through the log, and returns its encoded reply.
    pub(crate) fn call<A: AsRef<[u8]>>(&mut self, words: &[A]) -> BytesMut {
        let (mut bytes, mut reply) = (BytesMut::new(), BytesMut::new());
        encode_request(&mut bytes, words);
        let mut decoder = Decoder::new(Limits::default());
        let request = decoder.decode(&bytes).expect("it was encoded here");
        let request = request.expect("it is complete");
        let Lookup::Known(command) = self.commands.lookup(&request) else {
            unreachable!("{request:?} is in the table");
        };
        (self.storage.touched, self.storage.events) = (0, Vec::new());
        let mut out = Encoder::new(&mut reply, self.protocol);
        if let Err(error) = self.run(command.spec, &request, &mut out) {
            out.error(error.text());
        }
        reply
    }

    /// Runs a space-separated command. The reply has spaces in place of line ends, and omits the
    /// lengths of bulk strings: `*2 a $-1`.
    pub(crate) fn text(&mut self, request: &str) -> String {
        let reply = self.call(&request.split(' ').collect::<Vec<_>>());
        let reply = String::from_utf8_lossy(&reply);
        let lines = reply.split_terminator("\r\n");
        let lines = lines.filter(|line| !line.starts_with('$') || *line == "$-1");
        lines.collect::<Vec<_>>().join(" ")
    }

    /// Asserts the reply to each line, which has the form `request => reply`.
    #[track_caller]
    pub(crate) fn expect(&mut self, script: &str) {
        for line in script.lines().map(str::trim).filter(|it| !it.is_empty()) {
            let (request, reply) = line.split_once(" => ").expect("a request and a reply");
            assert_eq!(self.text(request), reply, "{request}");
        }
    }

    fn run(
        &mut self,
        spec: &Spec,
        request: &Request<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), CommandError> {
        if !spec.accepts(request.len()) {
            return Err(CommandError::wrong_arity(spec.name));
        }
        let mut batch = Batch::new();
        match spec.handler {
            Handler::Write(parse) => {
                let shape = parse(request, &mut batch)?;
                write_reply(&self.apply(&batch)[0], spec.name, shape, out);
                Ok(())
            }
            Handler::Read(read) => {
                let commands = read.commands(spec, request)?;
                commands.iter().for_each(|command| batch.push(command));
                let (replies, now_ms) = (self.apply(&batch), || self.now_ms + self.idle_ms);
                let source = Source::Replies(&replies);
                read.answer(spec, request, source, &mut Context::new(&now_ms), out)
            }
            _ => unreachable!("{} needs a node", spec.name),
        }
    }

    fn apply(&mut self, batch: &Batch) -> Vec<Reply> {
        let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
        begin_payload(&mut entry, self.now_ms);
        entry.extend_from_slice(batch.bytes());
        let applied = self.machine.apply_entry(&mut self.storage, &entry, Some(&mut replies));
        applied.expect("it was encoded here");
        let decode = |reply: &Reply| Reply::decode(&mut reply.encoded()).expect("so were they");
        replies.iter().map(decode).collect()
    }
}

impl Table for Observed {
    type Key<'k> = &'k [u8];
    type Error = Infallible;

    fn key<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        key
    }

    fn slot(key: &[u8]) -> u16 {
        MapTable::slot(key)
    }

    fn bytes<'k>(key: Self::Key<'k>) -> &'k [u8] {
        key
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Record<'_>>, Infallible> {
        self.touched += 1;
        self.records.get(key)
    }

    fn put(&mut self, key: &[u8], meta: Meta, value: &[u8]) -> Result<(), Infallible> {
        self.touched += 1;
        self.records.put(key, meta, value)
    }

    fn remove(&mut self, key: &[u8]) -> Result<Option<u64>, Infallible> {
        self.touched += 1;
        self.records.remove(key)
    }

    fn emit(&mut self, effect: Effect<'_>) {
        if let Effect::Keyspace { name, key, .. } = effect {
            self.events.push((name.to_owned(), key.to_vec()));
        }
    }

    fn overwrite(
        &mut self,
        key: &[u8],
        value: &[u8],
        first: impl FnOnce() -> u64,
    ) -> Result<u64, Infallible> {
        self.records.overwrite(key, value, first)
    }

    fn version_max(&self) -> Result<u64, Infallible> {
        self.records.version_max()
    }

    fn list(&mut self, query: &ListQuery<'_>) -> Result<ListPage, Infallible> {
        self.records.list(query)
    }

    fn count(&self) -> u64 {
        self.records.count()
    }

    fn answers(&self) -> (u64, u64) {
        self.records.answers()
    }

    fn remove_slots(&mut self, slots: &SlotSet, count_max: usize) -> Result<usize, Infallible> {
        self.records.remove_slots(slots, count_max)
    }

    fn clear(&mut self) -> Result<(), Infallible> {
        self.records.clear()
    }

    fn first_due(&mut self, now_ms: u64) -> Result<Option<Box<[u8]>>, Infallible> {
        self.records.first_due(now_ms)
    }

    fn expire(
        &mut self,
        now_ms: u64,
        count_max: usize,
        removed: &mut dyn FnMut(&[u8], u16, u64),
    ) -> Result<usize, Infallible> {
        self.records.expire(now_ms, count_max, removed)
    }
}
