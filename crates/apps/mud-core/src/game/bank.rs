//! Requests on coin accounts and problem counters, which the store replicates between regions.

use stdx::Instant;

use crate::game::state::Pending;
use crate::game::{Deal, Game, Refused, SessionId, Ticket, Write};
use crate::paint::{bad, coins, good, person};
use crate::records::Audience;

impl Game {
    /// Requests a deal. `writes` are stored atomically with it, and only if it succeeds.
    pub(super) fn ask(&mut self, pending: Pending, deal: Deal, writes: Vec<Write>) {
        self.tickets += 1;
        for (key, _) in &writes {
            *self.unheard.entry(key.clone()).or_default() += 1;
        }
        let note = (pending, writes.clone());
        self.pending.insert(self.tickets, note);
        self.output.bank.push((self.tickets, deal, writes));
    }

    pub(super) fn refresh_balance(&mut self, who: &str) {
        let deal = Deal::Look(who.to_owned());
        self.ask(Pending::Known(who.to_owned()), deal, Vec::new());
    }

    /// Reads the balances of all connected players, if a region has just returned.
    pub(super) fn refresh_balances(&mut self) {
        let Some(left) = self.refreshes.checked_sub(1) else {
            return;
        };
        self.refreshes = left;
        let connected = self.people.iter().filter(|(_, it)| it.session.is_some());
        for who in connected.map(|(who, _)| who.clone()).collect::<Vec<_>>() {
            self.refresh_balance(&who);
        }
    }

    /// Reads a player's balance and, optionally, their problem. Commands typed ahead wait for the
    /// answers, or they would see zeros.
    pub(super) fn load(&mut self, id: SessionId, who: &str, with_problem: bool) {
        let first = self.tickets + 1;
        self.refresh_balance(who);
        if with_problem {
            self.ask_problem(who, 0);
        }
        if let Some(session) = self.sessions.get_mut(&id) {
            session.loading = (first..=self.tickets).collect();
        }
    }

    /// Handles the result of the request `ticket`.
    pub fn on_banked(&mut self, now: Instant, ticket: Ticket, answer: Result<u64, Refused>) {
        self.now = now;
        let Some((pending, writes)) = self.pending.remove(&ticket) else {
            return;
        };
        if answer.is_err() {
            if let Pending::Traded(offer) = &pending {
                self.end_escrow(offer);
            }
            // The store will report no change for these keys. Commands that were typed ahead must
            // see what other regions have written to them.
            for (key, _) in &writes {
                self.heard(key);
                self.apply_ignored(key);
            }
        }
        let loading = match &pending {
            Pending::Known(who) | Pending::Worked(who, ..) => {
                self.people.get(who).and_then(|it| it.session)
            }
            _ => None,
        };
        match (pending, answer) {
            (Pending::Reward(claim), answer) => self.claim_settled(claim, answer.ok()),
            (Pending::Worked(who, level, steps), Ok(done)) => {
                self.worked(&who, level, steps, done);
            }
            (Pending::Worked(who, ..), Err(refused)) => {
                self.stop_work(&who);
                self.explain(&who, &refused);
            }
            (pending, Ok(balance)) => self.done(pending, balance),
            (Pending::Known(who) | Pending::Mined(who, _), Err(refused)) => {
                self.explain(&who, &refused);
            }
            (Pending::Bought(who, ..) | Pending::Paid { from: who, .. }, Err(refused)) => {
                self.explain(&who, &refused);
                self.release(&who);
            }
            (Pending::Traded(offer), Err(refused)) => {
                self.explain(&offer.buyer, &refused);
                self.untrade(&offer);
            }
        }
        if let Some(id) = loading
            && let Some(session) = self.sessions.get_mut(&id)
            && session.loading.contains(&ticket)
        {
            session.loading.retain(|it| *it != ticket);
            self.serve(id);
        }
    }

    fn done(&mut self, pending: Pending, balance: u64) {
        let who = match &pending {
            Pending::Known(who)
            | Pending::Mined(who, _)
            | Pending::Bought(who, ..)
            | Pending::Paid { from: who, .. }
            | Pending::Worked(who, ..) => who.clone(),
            Pending::Traded(offer) => offer.buyer.clone(),
            Pending::Reward(claim) => claim.who.clone(),
        };
        if let Some(person) = self.people.get_mut(&who) {
            person.coins = balance;
        }
        match pending {
            Pending::Known(_) | Pending::Worked(..) | Pending::Reward(_) => {}
            Pending::Mined(who, found) => self.mined(&who, found, balance),
            Pending::Bought(who, purchase) => self.bought(&who, &purchase, balance),
            Pending::Paid { from, to, amount } => {
                let (payer, name) = (self.name_of(&from), self.name_of(&to));
                self.receive(&to, amount);
                self.tell(&from, format!("You give {} {}.", person(&name), coins(amount)));
                let text = format!("{} gives you {}.", person(&payer), coins(amount));
                self.spread(&from, Audience::Person(to), &text);
                self.release(&from);
            }
            Pending::Traded(offer) => self.traded(&offer),
        }
        self.update(&who);
    }

    /// Tells a player in any region about a payment. An empty `what` keeps it silent.
    pub(super) fn announce_prize(&mut self, who: &str, amount: u64, what: &str) {
        if !what.is_empty() {
            let text = good(&format!("{what} brings you {}.", coins_plain(amount)));
            self.spread("", Audience::Person(who.to_owned()), &text);
        }
    }

    /// Updates the cached balance of a player who has received coins.
    pub(super) fn receive(&mut self, who: &str, amount: u64) {
        if let Some(person) = self.people.get_mut(who) {
            person.coins = person.coins.saturating_add(amount);
        }
        self.update(who);
    }

    fn explain(&mut self, who: &str, refused: &Refused) {
        let text = match refused {
            Refused::TooLittle(coins) => {
                format!("You have only {}.", coins_plain(*coins))
            }
            Refused::Elsewhere(coins) => format!(
                "Only {} of yours can be spent here now: the others are in a region that isn't reached.",
                coins_plain(*coins)
            ),
            Refused::Later(why) => format!("The bank is closed for a moment ({why}). Try again."),
        };
        self.tell(who, bad(&text));
    }
}

/// Formats coins without a style, for use inside styled text.
fn coins_plain(count: u64) -> String {
    crate::paint::plain(&coins(count))
}
