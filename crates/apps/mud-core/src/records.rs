//! The stored records and their keys. Values are JSON.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::classic::Hardware;

/// The prefix of all of the game's keys.
pub const PREFIX: &str = "mud/";

/// A player's state, apart from coins and things. Written by the region where the player is.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Character {
    /// The display name.
    pub(crate) name: String,
    pub(crate) room: String,
    /// Name of the level in the world's rules.
    pub(crate) level: String,
    pub(crate) computers: Holdings,
    /// The region that created the character. Empty in records that predate this field.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) home: String,
    /// When the current level was reached, in Unix milliseconds.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) level_ms: u64,
    /// Flags set by triggers.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) flags: BTreeSet<String>,
    /// Kinds of things that were put on. They count only while they are carried.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) worn: BTreeSet<String>,
    /// The description shown to other players.
    pub(crate) about: String,
    pub(crate) settings: Settings,
    pub(crate) friends: BTreeSet<String>,
    pub(crate) ignored: BTreeSet<String>,
    /// Quests, and how many of their steps are done.
    pub(crate) quests: BTreeMap<String, usize>,
    /// Creation and last change, in Unix milliseconds.
    pub(crate) made_ms: u64,
    pub(crate) seen_ms: u64,
}

/// Units owned of each good, by id. No count is zero.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(from = "StoredHoldings", into = "StoredHoldings")]
pub(crate) struct Holdings(BTreeMap<String, u64>);

#[derive(Deserialize, Serialize)]
#[serde(untagged)]
enum StoredHoldings {
    /// Counts of the five classic computers: the only form before worlds had their own goods.
    Classic([u64; 5]),
    ById(BTreeMap<String, u64>),
}

impl Holdings {
    pub(crate) fn count(&self, good: &str) -> u64 {
        self.0.get(good).copied().unwrap_or(0)
    }

    pub(crate) fn set(&mut self, good: &str, count: u64) {
        if count == 0 {
            self.0.remove(good);
        } else {
            self.0.insert(good.to_owned(), count);
        }
    }

    pub(crate) fn add(&mut self, good: &str, count: u64) {
        self.set(good, self.count(good).saturating_add(count));
    }
}

impl From<StoredHoldings> for Holdings {
    fn from(stored: StoredHoldings) -> Self {
        let mut counts = match stored {
            StoredHoldings::Classic(counts) => {
                let ids = Hardware::ALL.map(|kind| kind.name().to_owned());
                ids.into_iter().zip(counts).collect()
            }
            StoredHoldings::ById(counts) => counts,
        };
        counts.retain(|_, count| *count > 0);
        Self(counts)
    }
}

impl From<Holdings> for StoredHoldings {
    fn from(holdings: Holdings) -> Self {
        let classic = Hardware::ALL.map(Hardware::name);
        if holdings.0.keys().all(|id| classic.contains(&id.as_str())) {
            Self::Classic(classic.map(|id| holdings.count(id)))
        } else {
            Self::ById(holdings.0)
        }
    }
}

/// A player's preferences.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Settings {
    /// Screen reader mode.
    pub(crate) reader: bool,
    /// Omits room descriptions.
    pub(crate) brief: bool,
    /// Mutes the chat channel.
    pub(crate) quiet: bool,
}

/// Marks a player as present in the world through a region.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Presence {
    pub(crate) region: String,
    /// The connection is lost.
    pub(crate) lost: bool,
    pub(crate) since_ms: u64,
    /// Orders the player's sign-ins; a restart keeps it. Zero if an earlier release wrote the record.
    #[serde(default)]
    pub(crate) entered_ms: u64,
}

impl Presence {
    /// Whether the player stays here, although another region has written `other` later, as it does
    /// at a restart.
    pub(crate) const fn outranks(&self, other: &Self) -> bool {
        (other.lost || !self.lost) && 0 < other.entered_ms && other.entered_ms < self.entered_ms
    }
}

/// The room in which a player is. It is stored apart from the [`Character`], whose room it overrides,
/// so that a move in a partition does not undo progress on the other side.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Location {
    pub(crate) room: String,
    pub(crate) at_ms: u64,
}

/// A set of permissions.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    /// May edit the world.
    Builder,
    /// May moderate players.
    Moderator,
}

impl Role {
    pub(crate) const ALL: [Self; 2] = [Self::Builder, Self::Moderator];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Builder => "builder",
            Self::Moderator => "moderator",
        }
    }
}

/// A message that one region publishes to the others. Each region writes to a ring of keys.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Talk {
    pub(crate) at_ms: u64,
    pub(crate) from: String,
    pub(crate) to: Audience,
    /// The whole line, as it is shown.
    pub(crate) text: String,
}

/// The recipients of a message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Audience {
    Room(String),
    Person(String),
    Channel,
    All,
}

/// A region's heartbeat.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Heartbeat {
    pub(crate) at_ms: u64,
}

/// A change of the world that can be undone.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Edit {
    pub(crate) at_ms: u64,
    pub(crate) by: String,
    pub(crate) what: String,
    /// Keys, and what they held before and after.
    pub(crate) keys: Vec<(String, Option<String>, Option<String>)>,
    #[serde(default)]
    pub(crate) undone: bool,
}

/// A report to the moderators.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Complaint {
    pub(crate) at_ms: u64,
    pub(crate) by: String,
    pub(crate) room: String,
    pub(crate) text: String,
}

/// Serializes an instant as Unix milliseconds.
pub(crate) mod moment {
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};
    use stdx::Instant;

    const NANOS: u64 = 1_000_000;

    #[expect(clippy::ref_option, reason = "serde passes it like this")]
    pub(crate) fn serialize<S: Serializer>(
        moment: &Option<Instant>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        moment.map(|moment| moment.as_nanos() / NANOS).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Instant>, D::Error> {
        let millis = Option::<u64>::deserialize(from)?;
        Ok(millis.map(|millis| Instant::from_nanos(millis.saturating_mul(NANOS))))
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(crate) const fn is_zero(number: &u64) -> bool {
    *number == 0
}

pub(crate) fn key(kind: &str, id: &str) -> String {
    format!("{PREFIX}{kind}/{id}")
}

pub(crate) fn encode(record: &impl Serialize) -> String {
    serde_json::to_string(record).expect("records are made of strings and numbers")
}

pub(crate) fn decode<T: DeserializeOwned>(value: Option<&[u8]>) -> Option<T> {
    serde_json::from_slice(value?).ok()
}
