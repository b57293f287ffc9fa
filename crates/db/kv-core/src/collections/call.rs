//! The opcode of all collection commands: its encoding, and how it runs.

mod data;

use bytes::BytesMut;

pub use self::data::Call;
use self::data::{Arguments, SHORT_MAX};
use super::failure::{Done, Failure};
use super::keyspace::{Keyspace, Writes};
use super::op::{Args, KeySpec, Op};
use super::output::{Output, refusal};
use super::spill::{Pass, Spill};
use crate::batch::Rules;
use crate::database::split;
use crate::execution::Execution;
use crate::limits::{KEY_BYTES_MAX, STRING_BYTES_MAX};
use crate::opcode::{CALL, Description, Effect, Found, KeyAccess, Keys, Records};
use crate::reply::Reply;
use crate::table::Table;
use crate::time::ClusterTime;
use crate::wire::{DecodeError, put_number, put_string, take_count, take_number, take_string};

impl<'a> Call<'a> {
    /// A call with the arguments that follow the command's name. `seed` matters only to a command
    /// that [is random](Op::is_random).
    pub fn new(op: &'static Op, arguments: impl IntoIterator<Item = &'a [u8]>, seed: u64) -> Self {
        let name = core::iter::once(op.name.as_bytes());
        let args: Vec<_> = name.chain(arguments).collect();
        Self::of(op.for_arguments(&args), args, seed)
    }

    fn of(op: &'static Op, args: Vec<&'a [u8]>, seed: u64) -> Self {
        let arguments = if !Self::has_one_key(op, &args) {
            let keys = Self::keys_in(op, &args);
            Arguments::General(args, keys)
        } else if args.len() <= SHORT_MAX {
            let short = core::array::from_fn(|at| args.get(at).copied().unwrap_or_default());
            Arguments::Short(args.len().to_le_bytes()[0], short)
        } else {
            Arguments::Long(args)
        };
        Self { op, seed, arguments }
    }

    /// Returns true if the argument after the name is the only key.
    #[inline]
    const fn has_one_key(op: &Op, args: &Args<'_>) -> bool {
        matches!((op.keys, args), (KeySpec::Range(1, 1), [_, key, ..]) if key.len() <= KEY_BYTES_MAX)
            && op.accepts(args.len())
    }

    fn keys_in(op: &Op, args: &Args<'a>) -> Vec<&'a [u8]> {
        let mut keys = Vec::new();
        op.key_positions(args, |at| {
            if args[at].len() <= KEY_BYTES_MAX {
                keys.push(args[at]);
            }
        });
        // A cross-shard read runs where its keys are, so one with invalid arguments needs a key too.
        if keys.is_empty() && op.effect == Effect::Reads {
            keys.push(b"");
        }
        keys
    }

    /// The command.
    #[must_use]
    pub const fn op(&self) -> &'static Op {
        self.op
    }

    /// The arguments, beginning with the command's name.
    #[inline]
    #[must_use]
    pub fn args(&self) -> &Args<'a> {
        self.arguments.all()
    }

    /// The keys that it names.
    #[inline]
    #[must_use]
    pub const fn keys(&self) -> &[&'a [u8]] {
        self.arguments.keys()
    }

    /// Returns true if it may read keys that it does not name.
    #[must_use]
    pub fn reads_unnamed_keys(&self) -> bool {
        self.op.accepts(self.args().len()) && (self.op.reads_unnamed_keys)(self.args())
    }

    pub(crate) const fn describe(&self) -> Description<'_, 'a> {
        let name = self.op.name;
        let (description, access) = match self.op.effect {
            Effect::Reads => (Description::reads(name, name), KeyAccess::Read),
            Effect::Frees => (Description::frees(name, name), KeyAccess::ReadWrite),
            Effect::Writes => (Description::writes(name, name), KeyAccess::ReadWrite),
        };
        let keys = Keys::List(self.arguments.keys());
        description.keys(keys).needs(name, access)
    }

    /// Appends the opcode, the command's number, the seed, and the counted arguments.
    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        Self::encode_parts(buf, self.op, self.args()[1..].iter().copied(), self.seed);
    }

    /// Encodes a call with the number of this very row.
    #[inline]
    pub(crate) fn encode_parts(
        buf: &mut BytesMut,
        op: &Op,
        arguments: impl ExactSizeIterator<Item = &'a [u8]>,
        seed: u64,
    ) {
        buf.extend_from_slice(&[CALL]);
        put_number(buf, op.number.into());
        put_number(buf, seed);
        put_number(buf, arguments.len() as u64);
        arguments.for_each(|it| put_string(buf, it));
    }

    /// Skips what follows the opcode, without allocating.
    pub(crate) fn skip(input: &mut &[u8]) -> Result<(), DecodeError> {
        take_number(input, "a command number")?;
        take_number(input, "a seed")?;
        let count = take_count(input, "arguments")?;
        (0..count).try_for_each(|_| take_string(input, "an argument", STRING_BYTES_MAX).map(drop))
    }

    /// Decodes what follows the opcode.
    #[inline]
    pub(crate) fn decode(input: &mut &'a [u8]) -> Result<Self, DecodeError> {
        let value = take_number(input, "a command number")?;
        let what = "command number";
        let op = Op::numbered(value).ok_or(DecodeError::Unknown { what, value })?;
        let seed = take_number(input, "a seed")?;
        let count = take_count(input, "arguments")?;
        if count < SHORT_MAX {
            let mut args = [op.name.as_bytes(), &[], &[], &[]];
            for arg in &mut args[1..=count] {
                *arg = take_string(input, "an argument", STRING_BYTES_MAX)?;
            }
            if !Self::has_one_key(op, &args[..=count]) {
                return Ok(Self::of(op, args[..=count].to_vec(), seed));
            }
            let arguments = Arguments::Short(count.to_le_bytes()[0] + 1, args);
            return Ok(Self { op, seed, arguments });
        }
        let mut args = Vec::with_capacity(count + 1);
        args.push(op.name.as_bytes());
        for _ in 0..count {
            args.push(take_string(input, "an argument", STRING_BYTES_MAX)?);
        }
        Ok(Self::of(op, args, seed))
    }

    /// Runs the command against any records, and discards its writes.
    pub(crate) fn read<R: Records + ?Sized>(&self, records: &mut R) -> Result<Reply, R::Error> {
        Ok(self.evaluate(records, true)?.1)
    }

    /// Runs the command only for its look-ups, without writes or a reply.
    ///
    /// # Errors
    ///
    /// The first error of `records`.
    pub fn dry_run<R: Records>(&self, records: &mut R) -> Result<(), R::Error> {
        self.evaluate(records, false).map(drop)
    }

    /// As [`Self::read`], but passes on all but the last piece of a long reply, which it returns.
    /// The records must not change meanwhile.
    pub(crate) fn stream<R: Records + ?Sized>(
        &self,
        records: &mut R,
        bytes_max: usize,
        pass: Pass,
    ) -> Result<Result<Reply, Failure>, R::Error> {
        let mut run = |spill| {
            let mut out = Output::new(true).limited(bytes_max);
            out.spill = Some(spill);
            let outcome = transact(records, &mut |keyspace| self.run(keyspace, &mut out));
            outcome.map(|it| it.map(|_| (out.finish(), out.spill)))
        };
        let outcome = match run(Box::new(Spill::new(pass)))? {
            Ok((_, Some(mut spill))) if spill.has_spilled => {
                spill.begin_second_run();
                run(spill)?
            }
            outcome => outcome,
        };
        Ok(outcome.map(|(reply, _)| reply))
    }

    pub(crate) fn execute<T: Table>(
        &self,
        execution: &mut Execution<'_, T>,
    ) -> Result<Reply, T::Error> {
        let wanted = execution.wanted;
        let (bytes, reply, writes) = self.evaluate(execution, wanted)?;
        if self.op.effect != Effect::Reads {
            execution.allowance.count_reply(bytes);
            writes.apply(execution)?;
        }
        Ok(reply)
    }

    /// The arguments as the client sent them, since replies and errors may quote keys.
    fn bare_args(&self, database: u8) -> Vec<&'a [u8]> {
        let mut args = self.args().to_vec();
        self.op.key_positions(self.args(), |at| {
            let (found, bare) = split(args[at]);
            if found == database {
                args[at] = bare;
            }
        });
        args
    }

    /// Runs the command. If it fails, the keyspace must be discarded.
    pub(super) fn run(&self, keyspace: &mut Keyspace<'_>, out: &mut Output) -> Done {
        if !self.op.accepts(self.args().len()) {
            return Err(Failure::wrong_arity(self.op.name));
        }
        let first = self.keys().first().filter(|_| !self.op.spans_databases);
        let database = first.map_or(0, |key| split(key).0);
        keyspace.begin(database, self.seed);
        if database == 0 {
            (self.op.run)(keyspace, self.args(), out)?;
        } else {
            (self.op.run)(keyspace, &self.bare_args(database), out)?;
        }
        out.check()
    }

    /// Returns the size of the reply, the reply, and the writes.
    fn evaluate<R: Records + ?Sized>(
        &self,
        records: &mut R,
        wanted: bool,
    ) -> Result<(usize, Reply, Writes), R::Error> {
        let mut out = Output::new(wanted).limited(records.output_bytes_max());
        let outcome = transact(records, &mut |keyspace| self.run(keyspace, &mut out))?;
        Ok(match outcome {
            Ok(writes) => (out.bytes(), out.finish(), writes),
            Err(failure) => (0, refusal(failure), Writes::default()),
        })
    }
}

/// Runs `work` on a keyspace, and returns its writes or its failure.
pub(crate) fn transact<R: Records + ?Sized>(
    records: &mut R,
    work: &mut dyn FnMut(&mut Keyspace<'_>) -> Result<(), Failure>,
) -> Result<Result<Writes, Failure>, R::Error> {
    let error = None;
    let mut erased = Erased { records, error };
    let outcome = run(&mut erased, work);
    erased.error.map_or(Ok(outcome), Err)
}

fn run(
    records: &mut dyn Records<Error = Failure>,
    work: &mut dyn FnMut(&mut Keyspace<'_>) -> Result<(), Failure>,
) -> Result<Writes, Failure> {
    let mut keyspace = Keyspace::new(records);
    work(&mut keyspace)?;
    keyspace.commit()
}

/// Keeps the storage's error aside, so that commands are compiled once, for all kinds of storage.
struct Erased<'r, R: Records + ?Sized> {
    records: &'r mut R,
    error: Option<R::Error>,
}

impl<R: Records + ?Sized> Records for Erased<'_, R> {
    type Error = Failure;

    fn time(&self) -> ClusterTime {
        self.records.time()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Failure> {
        self.records.get(key).map_err(|error| {
            self.error = Some(error);
            Failure::Storage
        })
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Failure> {
        self.records.page(key).map_err(|error| {
            self.error = Some(error);
            Failure::Storage
        })
    }

    fn peek_pages(&self, keys: &[&[u8]], visit: &mut dyn FnMut(Option<&[u8]>)) {
        self.records.peek_pages(keys, visit);
    }

    fn id_salt(&self, key: &[u8]) -> u64 {
        self.records.id_salt(key)
    }

    fn allowance(&self) -> usize {
        self.records.allowance()
    }

    fn rules(&self) -> Rules {
        self.records.rules()
    }
}
