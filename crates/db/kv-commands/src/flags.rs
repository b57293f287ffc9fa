//! Command flags and key positions, as `COMMAND` reports them.

use core::ops::BitOr;

use resp::Request;

/// Properties that clients route and retry by; the names are Redis's. `COMMAND` shows none of
/// those after [`Self::PUBSUB`], which are for frontends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Flags(u32);

impl Flags {
    /// No flag.
    pub const NONE: Self = Self(0);
    /// May change data.
    pub const WRITE: Self = Self(1);
    /// Reads data and changes none.
    pub const READONLY: Self = Self(1 << 1);
    /// May need more memory.
    pub const DENYOOM: Self = Self(1 << 2);
    /// An administrative command.
    pub const ADMIN: Self = Self(1 << 3);
    /// Not allowed in scripts.
    pub const NOSCRIPT: Self = Self(1 << 4);
    /// May block the client.
    pub const BLOCKING: Self = Self(1 << 5);
    /// Allowed while data is loaded.
    pub const LOADING: Self = Self(1 << 6);
    /// Allowed on a stale replica.
    pub const STALE: Self = Self(1 << 7);
    /// Takes constant or logarithmic time.
    pub const FAST: Self = Self(1 << 8);
    /// Allowed before authentication.
    pub const NO_AUTH: Self = Self(1 << 9);
    /// The positions of the keys depend on the arguments: clients ask `COMMAND GETKEYS`.
    pub const MOVABLE_KEYS: Self = Self(1 << 10);
    /// Runs at once inside `MULTI` instead of being queued. `COMMAND` does not show this flag.
    pub const IMMEDIATE: Self = Self(1 << 11);
    /// Belongs to pub/sub.
    pub const PUBSUB: Self = Self(1 << 15);
    /// Allowed while a RESP2 connection is subscribed.
    pub const WHILE_SUBSCRIBED: Self = Self(1 << 16);
    /// A local command that scripts may call. A retry of the script may repeat it without harm.
    pub const REPEATABLE: Self = Self(1 << 17);
    /// A local command that a transaction may run while it holds a view.
    pub const UNDER_VIEW: Self = Self(1 << 18);
    /// Does not end the effect of `CLIENT CACHING`.
    pub const KEEPS_CACHING: Self = Self(1 << 19);
    /// Its keys are not qualified by the selected database.
    pub(crate) const UNQUALIFIED: Self = Self(1 << 20);
    /// It, or one of its subcommands, may carry a password.
    pub const SECRET: Self = Self(1 << 21);
    /// It runs in the log, and its reply has stored values: see [`crate::ReplyWindow`].
    pub(crate) const FETCHES: Self = Self(1 << 22);
    /// It reads only metadata, which does not protect a key from eviction.
    pub const NO_TOUCH: Self = Self(1 << 28);
    /// It reads the accesses to its key, which all nodes record.
    pub const READS_ACCESSES: Self = Self(1 << 29);

    const NAMES: [(Self, &'static str); 12] = [
        (Self::WRITE, "write"),
        (Self::READONLY, "readonly"),
        (Self::DENYOOM, "denyoom"),
        (Self::ADMIN, "admin"),
        (Self::PUBSUB, "pubsub"),
        (Self::NOSCRIPT, "noscript"),
        (Self::BLOCKING, "blocking"),
        (Self::LOADING, "loading"),
        (Self::STALE, "stale"),
        (Self::FAST, "fast"),
        (Self::NO_AUTH, "no_auth"),
        (Self::MOVABLE_KEYS, "movablekeys"),
    ];

    /// The union.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns true if any flag of `other` is set.
    #[must_use]
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The names that `COMMAND` shows.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Self::NAMES.into_iter().filter(move |&(flag, _)| self.has(flag)).map(|(_, name)| name)
    }
}

impl BitOr for Flags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.with(other)
    }
}

/// The positions of the keys among the arguments of a command. All zero: there are none.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Keys {
    /// The first key.
    pub first: i32,
    /// The last key; if negative, counted from the end.
    pub last: i32,
    /// The distance between two keys.
    pub step: i32,
}

impl Keys {
    /// No keys.
    pub const NONE: Self = Self { first: 0, last: 0, step: 0 };
    /// The first argument.
    pub const ONE: Self = Self { first: 1, last: 1, step: 1 };
    /// The first two arguments.
    pub const TWO: Self = Self { first: 1, last: 2, step: 1 };
    /// All arguments.
    pub const ALL: Self = Self { first: 1, last: -1, step: 1 };
    /// Every other argument.
    pub const PAIRS: Self = Self { first: 1, last: -1, step: 2 };
    /// The argument after the subcommand.
    pub const SECOND: Self = Self { first: 2, last: 2, step: 1 };

    /// The positions in a request with this many arguments, the name included.
    #[inline]
    pub fn positions(self, arguments: usize) -> impl Iterator<Item = usize> {
        let index = |at: i32| usize::try_from(at).unwrap_or(0);
        let end = if self.last < 0 {
            (arguments + 1).saturating_sub(index(-self.last))
        } else {
            index(self.last) + 1
        };
        let end = if self.step == 0 { 0 } else { end };
        (index(self.first)..end.min(arguments)).step_by(index(self.step).max(1))
    }

    /// The keys of a request.
    #[inline]
    pub fn of<'a>(self, request: &Request<'a>) -> impl Iterator<Item = &'a [u8]> {
        let positions = self.positions(request.len());
        positions.filter_map(|at| request.get(at))
    }
}
