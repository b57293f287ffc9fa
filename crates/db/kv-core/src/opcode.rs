//! The vocabulary in which a data type describes its opcodes.
//!
//! One row of `opcodes!` gives an opcode's number, fields, [`Description`] and execution. The
//! codec, routing, permission checks and the text forms of the log all derive from it. Opcodes are
//! never reused.

use std::borrow::Cow;
use std::convert::Infallible;

use crate::reply::Seen;
use crate::time::ClusterTime;
use crate::value::Meta;

// The opcodes of composite and protocol commands, which belong to no data type.
pub(crate) const TRANSACTION: u8 = 18;
pub(crate) const ONCE: u8 = 22;
pub(crate) const FENCED: u8 = 26;
pub(crate) const SYSTEM: u8 = 30;
pub(crate) const MIGRATION: u8 = 31;
pub(crate) const PART: u8 = 32;
pub(crate) const READ: u8 = 35;
pub(crate) const RESTORE: u8 = 40;
/// All collection commands. 65 to 79 are for blocking and publishing, 80 to 95 for scripts.
pub(crate) const CALL: u8 = 64;

/// The properties of a data command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Description<'c, 'a> {
    /// Its name in a text log: that of the closest Redis command.
    pub name: &'static str,
    /// Its name in a log dump.
    pub label: &'static str,
    /// Its effect on stored data.
    pub effect: Effect,
    /// The keys that it uses.
    pub keys: Keys<'c, 'a>,
    /// The argument that the text forms show after the keys.
    pub shown: Shown<'a>,
    /// The permission that a user needs for it.
    pub permission: Permission<'a>,
}

/// A command's effect on stored data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Effect {
    /// None: a view can answer it, and it may be repeated freely.
    Reads,
    /// A write that needs no space, and so is admitted on a full disk.
    Frees,
    /// Any other write.
    Writes,
}

/// The keys that a command uses.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Keys<'c, 'a> {
    /// None.
    None,
    /// One key.
    One(&'a [u8]),
    /// Data goes from one key to another.
    Transfer {
        /// The key that is read.
        source: &'a [u8],
        /// The key that is only written, and needs only that permission.
        target: &'a [u8],
    },
    /// Several keys.
    List(&'c [&'a [u8]]),
    /// Several keys, each with a value.
    Pairs(&'c [(&'a [u8], &'a [u8])]),
    /// The whole keyspace, without naming any key.
    All,
}

/// The argument that the text forms of a command show after its keys.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Shown<'a> {
    /// None.
    Nothing,
    /// A value, which may contain spaces.
    Value(&'a [u8]),
    /// Bytes that are escaped to one word.
    Word(&'a [u8]),
    /// A number.
    Number(i64),
}

/// The ACL permission that a command needs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Permission<'a> {
    /// None.
    None,
    /// Permission for a Redis command, and this access to the keys.
    Command(&'static str, KeyAccess),
    /// Permission for a Redis command, and full access to the key with the lock's name.
    Lock {
        /// The Redis command.
        command: &'static str,
        /// The lock.
        name: &'a [u8],
    },
    /// Permission to list every key with a prefix.
    Prefix {
        /// The prefix.
        prefix: &'a [u8],
        /// Values are not read.
        keys_only: bool,
    },
    /// A user without any restriction. This is the default.
    Unrestricted,
}

/// A command's access to a key, as ACL key patterns distinguish it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum KeyAccess {
    /// It reveals only whether and how the key exists.
    Metadata,
    /// It reveals the value.
    Read,
    /// It changes the key and does not reveal the value.
    Write,
    /// It changes the key and reveals the value.
    ReadWrite,
}

/// A record's metadata and its value, borrowed if it is in memory.
pub type Found<'r> = (Meta, Cow<'r, [u8]>);

/// The records that a read sees: a table while an entry is applied, or a view.
pub trait Records {
    /// Why storage could not be read.
    type Error;

    /// The replicated time of the records.
    fn time(&self) -> ClusterTime;

    /// The record of a key.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Self::Error>;

    /// A record of [`crate::Kind::Page`], which [`Self::get`] may hide.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Self::Error> {
        self.get(key)
    }

    /// See [`crate::Table::peek_pages`].
    fn peek_pages(&self, _keys: &[&[u8]], _visit: &mut dyn FnMut(Option<&[u8]>)) {}

    /// A number that differs each time that an absent key is created. Only writes need it.
    fn id_salt(&self, _key: &[u8]) -> u64 {
        0
    }

    /// The version floor of a missing key's slot, unless the key may have been removed with a
    /// version above `since`.
    fn floor_if_missing_since(&self, _key: &[u8], _since: u64) -> Option<u64> {
        Some(0)
    }

    /// The bytes that a write may still create: see [`crate::limits::CREATED_BYTES_MAX`].
    fn allowance(&self) -> usize {
        usize::MAX
    }

    /// The largest reply of one command.
    fn output_bytes_max(&self) -> usize {
        crate::limits::OUTPUT_BYTES_MAX
    }

    /// Whether a long value must be copied into its reply.
    fn is_reply_wanted(&self) -> bool {
        true
    }

    /// The rules that commands follow.
    fn rules(&self) -> crate::batch::Rules {
        crate::batch::Rules::NEWEST
    }
}

/// A fetched record can stand in for storage in a read of that one key.
impl Records for &Seen {
    type Error = Infallible;

    fn time(&self) -> ClusterTime {
        self.time
    }

    fn get(&mut self, _key: &[u8]) -> Result<Option<Found<'_>>, Infallible> {
        let record = self.record.as_ref();
        Ok(record.map(|(meta, value)| (*meta, Cow::Borrowed(&value[..]))))
    }
}

impl<'c, 'a> Description<'c, 'a> {
    pub(crate) const fn reads(name: &'static str, label: &'static str) -> Self {
        Self {
            name,
            label,
            effect: Effect::Reads,
            keys: Keys::None,
            shown: Shown::Nothing,
            permission: Permission::Unrestricted,
        }
    }

    pub(crate) const fn frees(name: &'static str, label: &'static str) -> Self {
        Self { effect: Effect::Frees, ..Self::reads(name, label) }
    }

    pub(crate) const fn writes(name: &'static str, label: &'static str) -> Self {
        Self { effect: Effect::Writes, ..Self::reads(name, label) }
    }

    pub(crate) const fn key(self, key: &'a [u8]) -> Self {
        self.keys(Keys::One(key))
    }

    pub(crate) const fn keys(self, keys: Keys<'c, 'a>) -> Self {
        Self { keys, ..self }
    }

    pub(crate) const fn value(self, value: &'a [u8]) -> Self {
        self.shown(Shown::Value(value))
    }

    pub(crate) const fn number(self, number: i64) -> Self {
        self.shown(Shown::Number(number))
    }

    pub(crate) const fn shown(self, shown: Shown<'a>) -> Self {
        Self { shown, ..self }
    }

    pub(crate) const fn needs(self, command: &'static str, access: KeyAccess) -> Self {
        self.permission(Permission::Command(command, access))
    }

    pub(crate) const fn permission(self, permission: Permission<'a>) -> Self {
        Self { permission, ..self }
    }
}

impl<'a> Keys<'_, 'a> {
    /// The first key.
    #[must_use]
    pub fn first(self) -> Option<&'a [u8]> {
        match self {
            Self::None | Self::All => None,
            Self::One(key) | Self::Transfer { source: key, .. } => Some(key),
            Self::List(keys) => keys.first().copied(),
            Self::Pairs(pairs) => pairs.first().map(|(key, _)| *key),
        }
    }

    /// Calls back for every key, in order.
    pub fn for_each(self, mut see: impl FnMut(&'a [u8])) {
        match self {
            Self::None | Self::All => {}
            Self::One(key) => see(key),
            Self::Transfer { source, target } => [source, target].into_iter().for_each(see),
            Self::List(keys) => keys.iter().copied().for_each(see),
            Self::Pairs(pairs) => pairs.iter().for_each(|(key, _)| see(key)),
        }
    }
}

/// Defines a data type's `describe`, `encode`, `decode`, `read` and `execute` from its rows:
///
/// ```text
/// opcode => [command] (field: codec, ..), description, execution;
/// ```
///
/// `command` serves as both pattern and constructor, so a field cannot be left out of the codec.
/// The fields are listed in wire order, and are bound by reference in the two expressions. Rows
/// `on records` are reads, which run against any [`Records`]; rows `on execution` run in the log.
/// The calling module imports `Command`, `Execution`, `Reply` and `Table`.
macro_rules! opcodes {
    (
        on $records:ident {$(
            $read_code:literal => [$($read:tt)+] ($($read_field:ident: $read_codec:expr),*),
            $read_description:expr, $evaluate:expr;
        )+}
        on $execution:ident {$(
            $code:literal => [$($command:tt)+] ($($field:ident: $codec:expr),*),
            $description:expr, $run:expr;
        )+}
    ) => {
        opcodes!(@codec
            $($read_code [$($read)+] ($($read_field: $read_codec),*) $read_description;)+
            $($code [$($command)+] ($($field: $codec),*) $description;)+
        );
        opcodes!(@execute $execution $([$($command)+] ($($field)*) $run;)+);

        pub(super) fn read<R: $crate::opcode::Records + ?Sized>(
            command: &Command<'_>,
            $records: &mut R,
        ) -> Option<Result<Reply, R::Error>> {
            match command {
                $($($read)+ => Some($evaluate),)+
                _ => None,
            }
        }
    };
    (
        on $execution:ident {$(
            $code:literal => [$($command:tt)+] ($($field:ident: $codec:expr),*),
            $description:expr, $run:expr;
        )+}
    ) => {
        opcodes!(@codec $($code [$($command)+] ($($field: $codec),*) $description;)+);
        opcodes!(@execute $execution $([$($command)+] ($($field)*) $run;)+);
    };
    (@codec $(
        $code:literal [$($command:tt)+] ($($field:ident: $codec:expr),*) $description:expr;
    )+) => {
        #[inline]
        pub(super) const fn describe<'c, 'a>(
            command: &'c Command<'a>,
        ) -> Option<$crate::opcode::Description<'c, 'a>> {
            match command {
                $($($command)+ => {
                    $(let _ = $field;)*
                    Some($description)
                })+
                _ => None,
            }
        }

        pub(super) fn encode(command: &Command<'_>, buf: &mut ::bytes::BytesMut) -> Option<()> {
            match command {
                $($($command)+ => {
                    ::bytes::BufMut::put_u8(buf, $code);
                    $($crate::wire::Field::put(&$codec, buf, $field);)*
                })+
                _ => return None,
            }
            Some(())
        }

        pub(super) fn decode<'a>(
            opcode: u8,
            input: &mut &'a [u8],
        ) -> Result<Option<Command<'a>>, $crate::wire::DecodeError> {
            Ok(match opcode {
                $($code => {
                    $(let $field = $crate::wire::Field::take(&$codec, input)?;)*
                    Some($($command)+)
                })+
                _ => None,
            })
        }
    };
    (@execute $execution:ident $([$($command:tt)+] ($($field:ident)*) $run:expr;)+) => {
        pub(super) fn execute<T: Table>(
            command: &Command<'_>,
            $execution: &mut Execution<'_, T>,
        ) -> Option<Result<Reply, T::Error>> {
            match command {
                $($($command)+ => {
                    $(let _ = $field;)*
                    Some($run)
                })+
                _ => None,
            }
        }
    };
}
pub(crate) use opcodes;
