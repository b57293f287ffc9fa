//! A player's roles and sanctions.
//!
//! Each is a record of its own, so that changes on both sides of a partition all survive. Earlier
//! releases stored one record with all of them, which holds for those that have not changed since.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::records::{Role, decode};

/// The record kind of a mute.
pub(crate) const MUTE: &str = "mute";
/// The record kind of a ban.
pub(crate) const BAN: &str = "ban";
/// The record kind of [`Combined`]. That of a role is the role's name.
const COMBINED: &str = "standing";

#[derive(Clone, Debug, Default)]
pub(crate) struct Standing {
    combined: Combined,
    roles: BTreeMap<Role, bool>,
    mute: Option<Sanction>,
    ban: Option<Sanction>,
}

/// A mute or a ban.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Sanction {
    pub(crate) until_ms: u64,
    /// The moderator.
    pub(crate) by: String,
    pub(crate) why: String,
}

/// The record of earlier releases.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Combined {
    roles: BTreeSet<Role>,
    muted_until_ms: u64,
    banned_until_ms: u64,
    /// The reason of the last sanction.
    why: String,
}

impl Standing {
    /// Whether records of this kind belong to a standing.
    pub(crate) fn has_kind(kind: &str) -> bool {
        [MUTE, BAN, COMBINED].contains(&kind) || Role::named(kind).is_some()
    }

    /// Applies a record of such a kind.
    pub(crate) fn apply(&mut self, kind: &str, value: Option<&[u8]>) {
        match (kind, Role::named(kind)) {
            (_, Some(role)) => {
                self.roles.insert(role, decode(value).unwrap_or(false));
            }
            (MUTE, _) => self.mute = decode(value),
            (BAN, _) => self.ban = decode(value),
            _ => self.combined = decode(value).unwrap_or_default(),
        }
    }

    pub(crate) fn has(&self, role: Role) -> bool {
        let own = self.roles.get(&role).copied();
        own.unwrap_or_else(|| self.combined.roles.contains(&role))
    }

    /// The end of the last mute in Unix milliseconds, and its reason.
    pub(crate) fn mute(&self) -> (u64, &str) {
        let combined = (self.combined.muted_until_ms, &*self.combined.why);
        self.mute.as_ref().map_or(combined, |it| (it.until_ms, &it.why))
    }

    /// The same for the last ban.
    pub(crate) fn ban(&self) -> (u64, &str) {
        let combined = (self.combined.banned_until_ms, &*self.combined.why);
        self.ban.as_ref().map_or(combined, |it| (it.until_ms, &it.why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_an_earlier_release_holds_until_its_part_changes() {
        let old = r#"{"roles":["builder","moderator"],"muted_until_ms":5,"banned_until_ms":7,
            "by":"Ann","why":"spam"}"#;
        let lifted = r#"{"until_ms":0,"by":"Ann","why":"sorry"}"#;
        let mut records = [("standing", old), ("ban", lifted), ("builder", "false")];
        for _ in 0..records.len() {
            let mut standing = Standing::default();
            for (kind, value) in records {
                standing.apply(kind, Some(value.as_bytes()));
            }
            assert_eq!(Role::ALL.map(|role| standing.has(role)), [false, true]);
            assert_eq!((standing.mute(), standing.ban().0), ((5, "spam"), 0));
            records.rotate_left(1);
        }
    }
}
