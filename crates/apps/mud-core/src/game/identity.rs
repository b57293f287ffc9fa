//! Character ids, and which character a typed name refers to.
//!
//! A region that may have peers gives new characters the id `name@region`; otherwise the id is the
//! folded name. So two players who register one name on both sides of a partition get separate
//! characters, coins and things. The earlier one holds the plain name afterwards; the other is
//! shown and addressed by the full id.

use crate::game::{Game, Person};
use crate::names::skeletons;
use crate::words::{keywords, normalized, only};

/// The name in a character id, which is also the name of its account.
pub(super) fn base(who: &str) -> &str {
    who.split_once('@').map_or(who, |(name, _)| name)
}

impl Game {
    /// Declares that this region joins others, even if it has not heard from any yet.
    pub const fn expect_other_regions(&mut self) {
        self.topology.joins = true;
    }

    /// Declares that each region has its own accounts. An account then opens only characters that
    /// this region created.
    pub const fn use_local_accounts(&mut self) {
        self.topology.has_local_accounts = true;
    }

    /// Whether a name belongs to a character that another region created.
    #[must_use]
    pub fn is_name_held_elsewhere(&self, name: &str) -> bool {
        self.registered(name).is_some_and(|who| self.has_other_home(&who))
    }

    /// The id for a character created now.
    pub(super) fn new_character_id(&self, name: &str) -> String {
        if self.topology.joins || !self.regions.is_empty() {
            self.local_id(name)
        } else {
            name.to_owned()
        }
    }

    fn local_id(&self, name: &str) -> String {
        format!("{name}@{}", self.region.to_lowercase())
    }

    pub(super) fn is_registered(&self, who: &str) -> bool {
        self.people.get(who).is_some_and(Person::is_registered)
    }

    /// The character that holds a plain name.
    fn holder(&self, name: &str) -> Option<String> {
        if self.is_registered(name) {
            return Some(name.to_owned());
        }
        // `A` follows `@`.
        let namesakes = self.people.range(format!("{name}@")..format!("{name}A"));
        let namesakes = namesakes.filter(|(_, it)| it.is_registered());
        let first = namesakes.min_by_key(|(_, it)| it.character.made_ms);
        first.map(|(who, _)| who.clone())
    }

    /// The character with exactly this name or id, online or not.
    pub(super) fn registered(&self, typed: &str) -> Option<String> {
        // Names that predate normalization were only lower-cased.
        self.holder(&typed.to_lowercase()).or_else(|| self.holder(&normalized(typed)))
    }

    /// Picks a character by its whole name, or by an unambiguous prefix. The whole name of a
    /// character that is not a candidate is never taken for a prefix.
    pub(super) fn pick<'a>(
        &self,
        typed: &str,
        mut candidates: impl Iterator<Item = &'a String>,
    ) -> Option<String> {
        if let Some(who) = self.registered(typed) {
            return candidates.any(|it| *it == who).then_some(who);
        }
        let prefix = normalized(typed);
        only(candidates.filter(|it| it.starts_with(&prefix))).cloned()
    }

    /// The character that signing in under a name leads to in this region.
    pub(super) fn character_for(&self, typed: &str) -> Option<String> {
        // A shared account belongs to the holder of its name, and never opens a namesake.
        if !self.topology.has_local_accounts {
            return self.registered(base(typed));
        }
        let name = normalized(typed);
        let local = self.local_id(&name);
        let is_own = |id: &String| self.character(id).is_some_and(|it| it.home == self.region);
        // Both exist only if this region lost its accounts and the name was registered again.
        let own = [name, local].into_iter().find(is_own);
        own.or_else(|| self.registered(typed))
    }

    /// Whether the account of a character is known to be in another region.
    pub(super) fn is_foreign(&self, who: &str) -> bool {
        self.topology.has_local_accounts && self.has_other_home(who)
    }

    fn has_other_home(&self, who: &str) -> bool {
        let home = self.character(who).map_or("", |it| &it.home);
        !home.is_empty() && home != self.region
    }

    /// What other players type to address a character.
    pub(super) fn handle<'a>(&self, who: &'a str) -> &'a str {
        let name = base(who);
        if name == who || self.holder(name).is_some_and(|it| it == who) { name } else { who }
    }

    /// A character's name as it is shown.
    pub(super) fn name_of(&self, who: &str) -> String {
        let region = &self.handle(who)[base(who).len()..];
        self.character(who).map_or_else(|| who.to_owned(), |it| format!("{}{region}", it.name))
    }

    pub(super) fn is_admin(&self, who: &str) -> bool {
        self.admins.contains(self.handle(who))
    }

    /// Adds a character to the index of confusable names.
    pub(super) fn index_name(&mut self, who: &str) {
        for skeleton in skeletons(base(who)) {
            self.skeletons.entry(skeleton).or_insert_with(|| base(who).to_owned());
        }
    }

    /// The shown name of an NPC or another player for whom a new name could be mistaken.
    pub(super) fn lookalike(&self, name: &str) -> Option<String> {
        let own = skeletons(name);
        let mut players = own.iter().filter_map(|it| self.skeletons.get(it));
        if let Some(other) = players.find(|other| *other != name) {
            return Some(crate::names::shown(other));
        }
        let is_alike = |word: &String| skeletons(word).iter().any(|it| own.contains(it));
        let mut folk = self.world.folk.iter();
        let folk = folk
            .find(|it| is_alike(&normalized(&it.id)) || keywords(&it.name).iter().any(is_alike));
        folk.map(|it| it.name.clone())
    }
}
