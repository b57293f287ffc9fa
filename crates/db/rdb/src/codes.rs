//! The numbers of the format: versions, value types and opcodes.

/// Redis and Valkey assign different meanings to the numbers that they added after their fork.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Dialect {
    Redis,
    Valkey,
}

impl Dialect {
    /// `None` for an unknown version.
    pub(crate) const fn of(version: u16) -> Option<Self> {
        match version {
            1..=15 => Some(Self::Redis),
            80 => Some(Self::Valkey),
            _ => None,
        }
    }
}

// The versions that these releases of Redis write.
pub(crate) const REDIS_5: u16 = 9;
pub(crate) const REDIS_7_0: u16 = 10;
pub(crate) const REDIS_7_2: u16 = 11;
pub(crate) const REDIS_7_4: u16 = 12;
pub(crate) const REDIS_8_8: u16 = 14;

pub(crate) const STRING: u8 = 0;
pub(crate) const LIST: u8 = 1;
pub(crate) const SET: u8 = 2;
pub(crate) const SORTED_SET_TEXT: u8 = 3;
pub(crate) const HASH: u8 = 4;
pub(crate) const SORTED_SET: u8 = 5;
pub(crate) const MODULE: u8 = 7;
pub(crate) const HASH_ZIPMAP: u8 = 9;
pub(crate) const LIST_ZIPLIST: u8 = 10;
pub(crate) const SET_INTSET: u8 = 11;
pub(crate) const SORTED_SET_ZIPLIST: u8 = 12;
pub(crate) const HASH_ZIPLIST: u8 = 13;
pub(crate) const LIST_QUICKLIST: u8 = 14;
pub(crate) const STREAM: u8 = 15;
pub(crate) const HASH_LISTPACK: u8 = 16;
pub(crate) const SORTED_SET_LISTPACK: u8 = 17;
pub(crate) const LIST_QUICKLIST_2: u8 = 18;
/// Adds the counters behind a group's lag.
pub(crate) const STREAM_2: u8 = 19;
pub(crate) const SET_LISTPACK: u8 = 20;
/// Adds a consumer's active time. The last type that both dialects have.
pub(crate) const STREAM_3: u8 = 21;

pub(crate) const VALKEY_HASH_EXPIRING: u8 = 22;

pub(crate) const HASH_EXPIRING_PRERELEASE: u8 = 22;
pub(crate) const HASH_LISTPACK_EXPIRING_PRERELEASE: u8 = 23;
pub(crate) const HASH_EXPIRING: u8 = 24;
pub(crate) const HASH_LISTPACK_EXPIRING: u8 = 25;
/// Adds idempotent producers.
pub(crate) const STREAM_4: u8 = 26;
/// Adds pending entries that `XNACK` has released.
pub(crate) const STREAM_5: u8 = 27;
pub(crate) const ARRAY: u8 = 28;
pub(crate) const HASH_TEMPLATE_LISTPACK: u8 = 29;
pub(crate) const HASH_TEMPLATE_LISTPACK_REFERENCE: u8 = 30;
pub(crate) const HASH_TEMPLATE: u8 = 31;
pub(crate) const HASH_TEMPLATE_REFERENCE: u8 = 32;

pub(crate) const TEMPLATE: u8 = 242;
pub(crate) const KEY_METADATA: u8 = 243;
pub(crate) const VALKEY_SLOT_IMPORT: u8 = 243;
pub(crate) const SLOT_SIZES: u8 = 244;
pub(crate) const FUNCTION: u8 = 245;
pub(crate) const MODULE_DATA: u8 = 247;
pub(crate) const IDLE_TIME: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const AUXILIARY: u8 = 250;
pub(crate) const TABLE_SIZES: u8 = 251;
pub(crate) const EXPIRES_MS: u8 = 252;
pub(crate) const EXPIRES_SECONDS: u8 = 253;
pub(crate) const SELECT: u8 = 254;
pub(crate) const END: u8 = 255;

// The flags of a stream entry.
pub(crate) const DELETED: i64 = 1;
pub(crate) const SAME_FIELDS: i64 = 2;
