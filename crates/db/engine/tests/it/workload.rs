//! Seeded random entries, over few keys so that commands interact.

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules, begin_payload_with_calendar};
use kv_core::collections::{Call, Op};
use kv_core::{
    AppendReturning, Batch, Claimant, Command, Condition, Deadline, ExpireCondition, Expiry, Fence,
    Fenced, LockCommand, Match, Put, Returning, Stamp, begin_payload, digest,
};
use stdx::Prng;

/// A temporary directory, on a memory file system if there is one, because hundreds of checkpoints
/// would wait for hundreds of fsyncs.
pub(crate) fn temporary() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Generates random entries.
pub(crate) struct Workload {
    pub(crate) prng: Prng,
    pub(crate) keys: u64,
    pub(crate) now_ms: u64,
    /// Whether entries may clear everything.
    pub(crate) clears: bool,
    /// Whether entries also have runs of writes to collections and bitmaps.
    pub(crate) has_collections: bool,
}

impl Workload {
    pub(crate) fn new(seed: u64, keys: u64) -> Self {
        Self {
            prng: Prng::from_seed(seed),
            keys,
            now_ms: 1_000_000,
            clears: true,
            has_collections: false,
        }
    }

    /// A key; some share a slot by a hash tag.
    pub(crate) fn key(&mut self) -> Vec<u8> {
        let number = self.prng.below(self.keys);
        let name = if number.is_multiple_of(3) {
            format!("{{t}}:{number}")
        } else {
            format!("key:{number}")
        };
        name.into_bytes()
    }

    fn value(&mut self) -> Vec<u8> {
        match self.prng.below(4) {
            0 => self.prng.below(1_000).to_string().into_bytes(),
            1 => b"1.5".to_vec(),
            _ => {
                let length = self.prng.index(200);
                let mut value = vec![0; length];
                self.prng.fill(&mut value);
                value
            }
        }
    }

    fn deadline(&mut self) -> Deadline {
        let offset = i64::try_from(self.prng.below(2_000)).unwrap() - 100;
        if self.prng.chance(1, 2) {
            Deadline::After(offset)
        } else {
            Deadline::At(i64::try_from(self.now_ms).unwrap() + offset)
        }
    }

    fn expiry(&mut self) -> Expiry {
        match self.prng.below(3) {
            0 => Expiry::Keep,
            1 => Expiry::Clear,
            _ => Expiry::Set(self.deadline()),
        }
    }

    /// A payload of one to twenty commands.
    pub(crate) fn payload(&mut self) -> BytesMut {
        if self.prng.chance(1, 3) {
            self.now_ms += self.prng.below(300);
        }
        let mut batch = Batch::new();
        for _ in 0..=self.prng.below(20) {
            self.command(&mut batch);
        }
        if self.has_collections {
            self.run(&mut batch);
        }
        let mut payload = BytesMut::new();
        if self.prng.chance(1, 20) {
            // A calendar correction: dates map to different deadlines from here on.
            let ahead_ms = i64::try_from(self.prng.below(2_000)).unwrap() - 1_000;
            begin_payload_with_calendar(&mut payload, self.now_ms, ahead_ms);
        } else {
            begin_payload(&mut payload, self.now_ms);
        }
        payload.extend_from_slice(batch.bytes());
        payload
    }

    /// A payload that adds to one collection. Long names make deep trees.
    pub(crate) fn insertions(&mut self) -> BytesMut {
        let (mut payload, rules) = (BytesMut::new(), Rules::NEWEST);
        let stamp = Stamp { now_ms: self.now_ms, calendar_ahead_ms: None };
        PayloadHeader { rules, stamp }.encode(&mut payload);
        let op = Op::named(self.prng.choose(&["hset", "zadd"]).unwrap());
        for _ in 0..100 {
            let name = format!("{:050}", self.prng.below(200_000));
            let args = [op.name, &name, &name].map(str::as_bytes);
            Command::Call(Call::new(op, args, 0)).encode(&mut payload);
        }
        payload
    }

    /// Consecutive writes to one collection or bitmap. `#` stands for a number.
    fn run(&mut self, batch: &mut Batch) {
        let patterns = [
            ["rpush list #", "lpop list"],
            ["zadd ranks # m#", "zpopmin ranks"],
            ["hset hash f# #", "hdel hash f#"],
            ["setbit bits #0 1", "bitfield bits INCRBY u9 # 5"],
        ];
        let patterns = self.prng.choose(&patterns).unwrap();
        for _ in 0..self.prng.below(40) {
            let parts = patterns[usize::from(self.prng.chance(1, 3))].split_inclusive('#');
            let parts = parts.map(|it| it.replace('#', &self.prng.below(5_000).to_string()));
            let line: String = parts.collect();
            let (name, args) = line.split_once(' ').unwrap();
            let call = Call::new(Op::named(name), args.split(' ').map(str::as_bytes), 0);
            batch.push(&Command::Call(call));
        }
    }

    /// The name of one of a few locks.
    pub(crate) fn lock_name(&mut self) -> [u8; 1] {
        [*self.prng.choose(b"lmn").unwrap()]
    }

    /// A command on a lock, or one that depends on it.
    fn lock(&mut self, batch: &mut Batch) {
        let (name, owner) = (self.lock_name(), [*self.prng.choose(b"abcd").unwrap()]);
        let (name, owner) = (&name[..], &owner[..]);
        // Often a valid token, because tokens start from the current time.
        let token = self.now_ms + self.prng.below(3);
        let fence = Fence { name, token };
        let (ttl_ms, wait_ms) = (1 + self.prng.below(1_000), self.prng.below(1_000));
        batch.push(&match self.prng.below(6) {
            0..3 => Command::Lock(LockCommand::Acquire { name, owner, ttl_ms, wait_ms }),
            3 => Command::Lock(LockCommand::Renew { fence, ttl_ms }),
            4 => Command::Lock(LockCommand::Release { name, who: Claimant::Owner(owner) }),
            _ => Command::Fenced(Box::new(Fenced {
                fence,
                command: Command::Increment { key: name, by: 1 },
            })),
        });
    }

    fn command(&mut self, batch: &mut Batch) {
        let (key, other, value) = (self.key(), self.key(), self.value());
        let (key, other, value) = (&key[..], &other[..], &value[..]);
        let expiry = self.expiry();
        let deadline = self.deadline();
        if self.prng.chance(1, 12) {
            return self.lock(batch);
        }
        let pick = self.prng.below(100);
        let command = match pick {
            0..35 => return batch.put(key, value),
            35..50 => Command::Put(Put {
                key,
                value,
                expiry,
                condition: match self.prng.below(6) {
                    0 => Condition::IfAbsent,
                    1 => Condition::IfPresent,
                    2 => Condition::IfVersion(self.prng.below(4)),
                    3 => Condition::IfValue(b"1.5"),
                    4 => Condition::IfMatches(Match::OtherDigest(digest(other))),
                    _ => Condition::Always,
                },
                returning: *self
                    .prng
                    .choose(&[Returning::Status, Returning::Old, Returning::Version])
                    .unwrap(),
            }),
            50..55 => Command::Append { key, value, returning: AppendReturning::OldLength },
            55..58 => Command::SetRange { key, offset: self.prng.below(300), value },
            58..68 => Command::Delete { keys: vec![key, other] },
            68..70 => Command::DeleteIf { key, condition: Condition::IfVersion(1) },
            70..75 => Command::Increment { key, by: 3 },
            75..78 => Command::IncrementFloat { key, by: b"0.25" },
            78..80 => Command::GetDelete { key },
            80..83 => Command::GetExpire { key, expiry },
            83..90 => Command::Expire {
                key,
                deadline,
                condition: *self
                    .prng
                    .choose(&[
                        ExpireCondition::Always,
                        ExpireCondition::IfNone,
                        ExpireCondition::IfLater,
                        ExpireCondition::IfSooner,
                    ])
                    .unwrap(),
            },
            90..92 => Command::Persist { key },
            92..95 => Command::MultiPut {
                pairs: vec![(key, value), (other, value)],
                only_if_none_exists: self.prng.chance(1, 2),
            },
            95..98 => Command::Rename {
                source: key,
                target: other,
                only_if_absent: self.prng.chance(1, 2),
            },
            98 if self.clears && self.prng.chance(1, 20) => Command::Clear,
            98 => Command::Get { key },
            _ => Command::Tick,
        };
        batch.push(&command);
    }
}
