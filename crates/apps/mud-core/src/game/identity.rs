//! Character ids, and which character a typed name refers to.
//!
//! A region that may have peers gives new characters the id `name@region`; otherwise the id is the
//! folded name. So two players who register one name on both sides of a partition get separate
//! characters, coins and things. The earlier one holds the plain name afterwards; the other is
//! shown and addressed by the full id.
//!
//! When regions move their accounts to one cluster, only one account can keep a name. The other is
//! stored under a name that belongs to its character: see [`own_account`].

use crate::game::state::Stage;
use crate::game::{Game, Person, SessionId};
use crate::names::skeletons;
use crate::paint::{bad, exit};
use crate::records::Role;
use crate::words::{keywords, normalized, only};

/// The longest name of an account, in characters.
const ACCOUNT_CHARS_MAX: usize = 64;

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
        registered(self, name).is_some_and(|who| has_other_home(self, &who))
    }

    /// The [`own_account`] of the character that this region has created under a name.
    ///
    /// Internal: it may change in any release.
    #[must_use]
    pub fn own_account_of_name(&self, name: &str) -> Option<String> {
        own_account(self, &local_character(self, name).filter(|it| !has_other_home(self, it))?)
    }

    /// The [`own_account`] of the character whose password a connection checks or changes. If that
    /// account exists, it takes the place of the one in the request.
    ///
    /// Internal: it may change in any release.
    #[must_use]
    pub fn own_account_of_session(&self, id: SessionId) -> Option<String> {
        match self.sessions.get(&id).map(|it| &it.stage) {
            Some(Stage::Password(who, _)) => own_account(self, who),
            _ => own_account(self, self.changing.get(&id)?),
        }
    }

    /// A character's name as it is shown.
    pub(super) fn name_of(&self, who: &str) -> String {
        let region = &handle(self, who)[base(who).len()..];
        self.character(who).map_or_else(|| who.to_owned(), |it| format!("{}{region}", it.name))
    }
}

/// The name of a shared account that opens only this character. It has the time of creation,
/// because separate games may share a cluster and a region's name.
fn own_account(game: &Game, who: &str) -> Option<String> {
    let character = game.character(who).filter(|_| is_registered(game, who))?;
    let name = format!("{}@{}@{}", base(who), character.made_ms, character.home);
    Some(name.chars().take(ACCOUNT_CHARS_MAX).collect::<String>().trim_end().to_owned())
}

/// Whether a character needs its [`own_account`]: the shared account of a name belongs to the
/// name's holder, and never opens a namesake.
pub(super) fn is_shared_namesake(game: &Game, who: &str) -> bool {
    !game.topology.has_local_accounts && holder(game, base(who)).is_some_and(|it| it != who)
}

/// The account that a sign-in as this character asks for.
pub(super) fn account_for(game: &Game, who: &str) -> String {
    let own = own_account(game, who).filter(|_| is_shared_namesake(game, who));
    own.unwrap_or_else(|| base(who).to_owned())
}

/// The character of this region that has lost a name to the character `who`.
pub(super) fn local_namesake(game: &Game, who: &str) -> Option<String> {
    let local = local_id(game, base(who));
    (local != who && is_registered(game, &local) && is_shared_namesake(game, &local))
        .then_some(local)
}

/// The id for a character created now.
pub(super) fn new_character_id(game: &Game, name: &str) -> String {
    if game.topology.joins || !game.regions.is_empty() {
        local_id(game, name)
    } else {
        name.to_owned()
    }
}

fn local_id(game: &Game, name: &str) -> String {
    format!("{name}@{}", game.region.to_lowercase())
}

pub(super) fn is_registered(game: &Game, who: &str) -> bool {
    game.people.get(who).is_some_and(Person::is_registered)
}

/// The character that holds a plain name.
fn holder(game: &Game, name: &str) -> Option<String> {
    if is_registered(game, name) {
        return Some(name.to_owned());
    }
    // `A` follows `@`.
    let namesakes = game.people.range(format!("{name}@")..format!("{name}A"));
    let namesakes = namesakes.filter(|(_, it)| it.is_registered());
    let first = namesakes.min_by_key(|(_, it)| it.character.made_ms);
    first.map(|(who, _)| who.clone())
}

/// The character with exactly this name or id, online or not.
pub(super) fn registered(game: &Game, typed: &str) -> Option<String> {
    // Names that predate normalization were only lower-cased.
    holder(game, &typed.to_lowercase()).or_else(|| holder(game, &normalized(typed)))
}

/// Picks a character by its whole name, or by an unambiguous prefix. The whole name of a
/// character that is not a candidate is never taken for a prefix.
pub(super) fn pick<'a>(
    game: &Game,
    typed: &str,
    mut candidates: impl Iterator<Item = &'a String>,
) -> Option<String> {
    if let Some(who) = registered(game, typed) {
        return candidates.any(|it| *it == who).then_some(who);
    }
    let prefix = normalized(typed);
    only(candidates.filter(|it| it.starts_with(&prefix))).cloned()
}

/// The character that signing in under a name leads to in this region.
pub(super) fn character_for(game: &Game, typed: &str) -> Option<String> {
    if game.topology.has_local_accounts {
        return local_character(game, typed);
    }
    registered(game, typed).or_else(|| registered(game, base(typed)))
}

/// The character that this region has created under a name, or else the name's holder.
fn local_character(game: &Game, typed: &str) -> Option<String> {
    let name = normalized(typed);
    let local = local_id(game, &name);
    let is_own = |id: &String| game.character(id).is_some_and(|it| it.home == game.region);
    // Both exist only if this region lost its accounts and the name was registered again.
    let own = [name, local].into_iter().find(is_own);
    own.or_else(|| registered(game, typed))
}

/// Whether the account of a character is known to be in another region.
pub(super) fn is_foreign(game: &Game, who: &str) -> bool {
    game.topology.has_local_accounts && has_other_home(game, who)
}

fn has_other_home(game: &Game, who: &str) -> bool {
    let home = game.character(who).map_or("", |it| &it.home);
    !home.is_empty() && home != game.region
}

/// What other players type to address a character.
pub(super) fn handle<'a>(game: &Game, who: &'a str) -> &'a str {
    let name = base(who);
    if name == who || holder(game, name).is_some_and(|it| it == who) { name } else { who }
}

pub(super) fn is_admin(game: &Game, who: &str) -> bool {
    game.admins.contains(handle(game, who))
}

/// Adds a character to the index of confusable names.
pub(super) fn index_name(game: &mut Game, who: &str) {
    for skeleton in skeletons(base(who)) {
        game.skeletons.entry(skeleton).or_insert_with(|| base(who).to_owned());
    }
}

/// The shown name of an NPC or another player for whom a new name could be mistaken.
pub(super) fn lookalike(game: &Game, name: &str) -> Option<String> {
    let own = skeletons(name);
    let mut players = own.iter().filter_map(|it| game.skeletons.get(it));
    if let Some(other) = players.find(|other| *other != name) {
        return Some(crate::names::shown(other));
    }
    let is_alike = |word: &String| skeletons(word).iter().any(|it| own.contains(it));
    let mut folk = game.world.folk.iter();
    let folk =
        folk.find(|it| is_alike(&normalized(&it.id)) || keywords(&it.name).iter().any(is_alike));
    folk.map(|it| it.name.clone())
}

/// Whether a player has a role. Administrators have all.
pub(super) fn has_role(game: &Game, who: &str, role: Role) -> bool {
    let has = |it: &Person| it.standing.has(role);
    is_admin(game, who) || game.people.get(who).is_some_and(has)
}

/// Finds a player by full name, online or not; otherwise tells `who`.
pub(super) fn known(game: &mut Game, who: &str, name: &str, usage: &str) -> Option<String> {
    let found = registered(game, name);
    if found.is_none() {
        let text = if name.is_empty() {
            format!("Whom? {}", exit(usage))
        } else {
            bad(&format!("Nobody is called {name}."))
        };
        game.tell(who, text);
    }
    found
}

/// What a resume token for a character is issued for.
pub(super) fn subject_of(game: &Game, who: &str) -> String {
    match game.people.get(who).map_or(0, |it| it.password_ms) {
        0 => who.to_owned(),
        changed_ms => format!("{who} {changed_ms}"),
    }
}

/// The character of a token's subject, unless the token has been revoked.
pub(super) fn bearer<'a>(game: &Game, subject: &'a str) -> Option<&'a str> {
    let who = subject.split_once(' ').map_or(subject, |(who, _)| who);
    (is_registered(game, who) && subject_of(game, who) == subject).then_some(who)
}
