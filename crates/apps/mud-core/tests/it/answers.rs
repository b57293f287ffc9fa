//! The messages that players see when accounts or coins are unavailable.

use std::time::Duration;

use mud_core::{Account, Deal, Game, NotSigned, Output, Refused, SessionId, Shown, World, paint};
use stdx::Instant;

const ID: SessionId = SessionId(1);

struct Alone {
    game: Game,
    now: Instant,
}

/// What is shown, without colours.
fn texts(output: &Output) -> Vec<String> {
    let text = |(_, shown): &(SessionId, Shown)| match shown {
        Shown::Text(text) => Some(paint::plain(text)),
        Shown::End => Some("(the end)".to_owned()),
        _ => None,
    };
    output.show.iter().filter_map(text).collect()
}

impl Alone {
    /// A player who is connected, but not signed in.
    fn new() -> Self {
        Self::in_world(World::parse(crate::stage::OLD_GATES).unwrap())
    }

    fn in_world(world: World) -> Self {
        let now = Instant::EPOCH.after(Duration::from_secs(1_700_000_000));
        let mut game = Game::new(world, "eu", &[], 7);
        game.open(now);
        game.on_connect(now, ID, false);
        game.take();
        Self { game, now }
    }

    fn types(&mut self, line: &str) -> Output {
        self.game.on_line(self.now, ID, line);
        self.game.take()
    }

    fn signed(&mut self, answer: Result<(), NotSigned>) -> Vec<String> {
        self.game.on_signed(self.now, ID, answer);
        texts(&self.game.take())
    }

    fn sign_up(&mut self) {
        for line in ["bob", "yes", "secret1"] {
            assert!(self.types(line).sign.is_empty());
        }
        let asked = self.types("secret1").sign;
        let [(ID, Account::SignUp { name, password })] = &asked[..] else { panic!("{asked:?}") };
        assert_eq!((name.as_str(), password.as_str()), ("bob", "secret1"));
    }
}

#[test]
fn who_cannot_come_in_is_told_why() {
    let later = NotSigned::Later("no majority".to_owned());
    for (answer, text) in [
        (NotSigned::Taken, "This name has an account already. If it is yours, type its password."),
        (
            NotSigned::Elsewhere,
            "This name belongs to somebody whose account is in another region. Connect there.",
        ),
        (later, "Nobody can come in for a moment (no majority)."),
    ] {
        let mut alone = Alone::new();
        alone.sign_up();
        assert_eq!(alone.signed(Err(answer)), [text]);
    }
}

#[test]
fn the_third_wrong_password_ends_the_connection() {
    let mut alone = Alone::new();
    alone.sign_up();
    alone.signed(Err(NotSigned::Taken));
    for _ in 0..2 {
        let asked = alone.types("guess").sign;
        assert!(matches!(&asked[..], [(ID, Account::SignIn { .. })]));
        let said = alone.signed(Err(NotSigned::Wrong));
        assert_eq!(said, ["That is not the password."]);
    }
    alone.types("guess");
    let said = alone.signed(Err(NotSigned::Wrong));
    let last = "That is not the password either. Come back when you remember it.";
    assert_eq!(said, [last, "(the end)"]);
}

#[test]
fn while_an_answer_is_awaited_the_next_line_waits_and_the_game_does_not_end() {
    let mut alone = Alone::new();
    assert!(!alone.game.is_busy());
    alone.sign_up();
    assert!(alone.game.is_busy());
    assert!(alone.types("no").is_empty());
    // The queued line answers the next prompt.
    let said = alone.signed(Ok(()));
    assert_eq!(said[0].lines().next(), Some("Welcome, Bob."));
}

#[test]
fn coins_that_cannot_be_had_are_explained() {
    let few = "Only 3 coins of yours can be spent here now: the others are in a region that isn't reached.";
    for (refused, text) in [
        (Refused::TooLittle(1), "You have only 1 coin."),
        (Refused::Elsewhere(3), few),
        (
            Refused::Later("no majority".to_owned()),
            "The bank is closed for a moment (no majority). Try again.",
        ),
    ] {
        let mut alone = Alone::new();
        alone.sign_up();
        alone.signed(Ok(()));
        let output = alone.types("no");
        for (ticket, deal, _) in output.bank {
            let answer = if matches!(deal, Deal::Look(_)) { 10 } else { 0 };
            alone.game.on_banked(alone.now, ticket, Ok(answer));
        }
        assert!(!alone.game.is_busy());
        for line in ["down", "down"] {
            alone.types(line);
        }
        let bought = alone.types("buy cpu 2").bank;
        let [(ticket, Deal::Pay(who, 2), writes)] = &bought[..] else { panic!("{bought:?}") };
        assert_eq!((who.as_str(), writes.len()), ("bob", 1));
        assert!(alone.types("stop").is_empty(), "it waits");
        alone.game.on_banked(alone.now, *ticket, Err(refused));
        let said = texts(&alone.game.take());
        let next = "You are doing nothing that could be stopped.";
        assert_eq!(said, [text, next]);
    }
}

#[test]
fn a_line_typed_ahead_of_the_sign_in_sees_the_balance() {
    let mut alone = Alone::new();
    alone.sign_up();
    alone.signed(Ok(()));
    let reads = alone.types("no").bank;
    assert!(alone.types("stats").is_empty());
    for (ticket, ..) in reads.into_iter().rev() {
        alone.game.on_banked(alone.now, ticket, Ok(7));
    }
    let said = texts(&alone.game.take()).concat();
    assert!(said.contains("You have 7 coins.") && said.contains("93 of 100"), "{said}");
}

#[test]
fn some_worlds_give_every_player_coins() {
    for (coins, earned) in [(0, None), (5, Some(5))] {
        let text = World::GATES.replacen("coins = 0", &format!("coins = {coins}"), 1);
        let mut alone = Alone::in_world(World::parse(&text).unwrap());
        alone.sign_up();
        alone.signed(Ok(()));
        let mut bank = alone.types("no").bank.into_iter();
        let found = bank.find_map(|(_, deal, _)| match deal {
            Deal::Earn(_, coins) => Some(coins),
            _ => None,
        });
        assert_eq!(found, earned);
    }
}

#[test]
fn a_connection_that_comes_back_takes_the_place_of_the_one_before() {
    let mut alone = Alone::new();
    alone.game.on_return(alone.now, SessionId(2), "bob");
    let said = texts(&alone.game.take());
    assert!(said[0].starts_with("Gates: "), "nobody knows bob yet");
    alone.sign_up();
    alone.signed(Ok(()));
    alone.types("no");
    alone.game.on_return(alone.now, SessionId(3), "bob");
    let output = alone.game.take();
    let said = texts(&output);
    assert_eq!(
        said[..3],
        [
            "You have come in from somewhere else, and go on there.",
            "(the end)",
            "Welcome back, Bob."
        ]
    );
    alone.game.announce(alone.now, "The game ends.");
    assert_eq!(texts(&alone.game.take()), ["The game ends."]);
}

#[test]
fn passwords_are_not_printed() {
    let [name, password] = ["bob", "secret1"].map(str::to_owned);
    let account = Account::SignIn { name, password };
    assert_eq!(format!("{account:?}"), "bob signs in");
}
