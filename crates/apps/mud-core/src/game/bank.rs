//! Requests on coin accounts and problem counters, which the store replicates between regions.

use crate::game::state::Pending;
use crate::game::{Deal, Game, Write};

/// Requests a deal. `writes` are stored atomically with it, and only if it succeeds.
pub(super) fn request(game: &mut Game, pending: Pending, deal: Deal, writes: Vec<Write>) {
    game.tickets += 1;
    for (key, _) in &writes {
        game.unconfirmed.add(key);
    }
    let note = (pending, writes.clone());
    game.pending.insert(game.tickets, note);
    game.output.bank.push((game.tickets, deal, writes));
}

pub(super) fn refresh_balance(game: &mut Game, who: &str) {
    let deal = Deal::Look(who.to_owned());
    request(game, Pending::Known(who.to_owned()), deal, Vec::new());
}

/// Reads the balances of all connected players, if a region has just returned.
pub(super) fn refresh_balances(game: &mut Game) {
    let Some(left) = game.refreshes.checked_sub(1) else {
        return;
    };
    game.refreshes = left;
    let connected = game.people.iter().filter(|(_, it)| it.session.is_some());
    for who in connected.map(|(who, _)| who.clone()).collect::<Vec<_>>() {
        refresh_balance(game, &who);
    }
}
