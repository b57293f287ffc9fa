//! Which names are accepted, and whom a typed name refers to.

use mud_core::folded;

use crate::crowd::{sign_in, sign_up};
use crate::partitions::{expect, play};
use crate::stage::{OLD_GATES, Stage};

fn with(names: &[&str]) -> Stage {
    let mut stage = Stage::new(&["eu"]);
    for name in names {
        stage.accounts.insert((*name).to_owned(), 100);
        sign_up(&mut stage, name);
    }
    stage
}

#[test]
fn names_follow_uts_39() {
    for name in [
        "\u{932}\u{915}\u{94d}\u{937}\u{94d}\u{92e}\u{940}", // Hindi, with viramas
        "\u{e19}\u{e49}\u{e33}\u{e1d}\u{e19}",               // Thai, with a tone mark and AM
        "\u{5c71}\u{7530}\u{3055}\u{304f}\u{3089}",          // Han and Hiragana
        "\u{bbfc}\u{c900}",                                  // Hangul
        "\u{645}\u{631}\u{64a}\u{645}",                      // Arabic
        "Nguye\u{302}\u{303}n",                              // two decomposed accents
    ] {
        assert!(folded(name).is_ok(), "{name}");
    }
    assert_eq!(folded("Jose\u{301}").unwrap(), "jos\u{e9}");
    for name in [
        "\u{410}nn",        // Cyrillic and Latin
        "\u{3164}\u{3164}", // blank letters
        "ann\u{115f}",
        "ann\u{34f}", // invisible marks
        "ann\u{fe0f}",
        "\u{ff41}\u{ff4e}\u{ff4e}", // full width
        "\u{1d41a}\u{1d427}",       // mathematical bold
        "jos\u{e9}\u{301}",         // the same accent twice
        "\u{301}ann",
    ] {
        assert!(folded(name).is_err(), "{name:?}");
    }
}

#[test]
fn lookalikes_of_players_and_npcs_are_refused() {
    let mut stage = with(&["pay", "tom"]);
    stage.restart(0);
    stage.connect("new", 0);
    for (name, other) in
        [("\u{420}\u{430}\u{443}", "Pay"), ("Torn", "Tom"), ("Librarian", "the librarian")]
    {
        expect(&mut stage, "new", name, &format!("could be mistaken for {other}."));
    }
}

#[test]
fn a_stored_name_that_would_be_refused_today_still_signs_in() {
    let (mut stage, name) = (with(&["bob"]), "\u{430}nn");
    let record =
        format!(r#"{{"name":"{name}","room":"cafe","level":"PhD","computers":[1,2,0,0,0]}}"#);
    stage.regions[0].store.insert(format!("mud/person/{name}"), (1, Some(record)));
    stage.passwords.insert(name.to_owned(), "secret1".to_owned());
    stage.restart(0);
    stage.connect("old", 0);
    expect(&mut stage, "old", &format!("{name};secret1;i"), "1 cpu and 2 gpu");
}

#[test]
fn the_name_of_an_offline_player_is_not_a_prefix() {
    let mut stage = with(&["ann", "annabel", "bob"]);
    play(&mut stage, "ann", "role bob moderator on;quit");
    play(&mut stage, "bob", "east;get coffee;west");
    let seen = stage.sees("annabel", |stage| {
        play(
            stage,
            "bob",
            "tell ann psst;give 5 to ann;give cup to ann;offer cup to ann for 1;kick ann",
        );
    });
    assert_eq!(seen, [""; 0]);
    assert_eq!(stage.accounts["annabel"], 100);
    expect(&mut stage, "bob", "tell anna hi", "You tell Annabel");
    sign_in(&mut stage, "ann", 0);
    expect(&mut stage, "bob", "give 5 to an", "an is not here");
}

#[test]
fn a_player_named_after_an_npc_gets_no_quest_items() {
    // They registered before the NPC was added.
    let mut stage = Stage::in_world(&OLD_GATES.replace("librarian", "keeper"), &["eu"]);
    for name in ["librarian", "lib", "bob", "cid"] {
        sign_up(&mut stage, name);
        play(&mut stage, name, "up;up;up;up;get thesis;down;down;down");
    }
    stage.world = mud_core::World::parse(OLD_GATES).unwrap();
    stage.hand_over(0, true);
    expect(&mut stage, "bob", "ask librarian;give thesis to librarian", "You have done it");
    expect(&mut stage, "cid", "give thesis to lib", "You have done it");
}

#[test]
fn padding_does_not_survive_in_an_emote() {
    let mut stage = with(&["ann", "bob"]);
    for blank in [" ", "\u{a0}", "\u{3000}", "\u{2800}", "\u{3164}"] {
        let line = format!(":waves.{}You find 5 coins.", blank.repeat(70));
        let seen = stage.sees("ann", |stage| stage.type_line("bob", &line));
        assert_eq!(seen, ["Bob waves. You find 5 coins."]);
    }
}

#[test]
fn an_offer_that_changed_is_not_accepted_unseen() {
    for change in [
        "offer cup to bob for 90",
        "offer paint to bob for 1",
        "decline bob;offer cup to bob for 90",
        "offer cup to bob for 90;offer cup to bob for 90",
    ] {
        let mut stage = with(&["ann", "bob"]);
        play(&mut stage, "ann", "east;get cup;west;west;west;get paint;home");
        play(&mut stage, "ann", &format!("offer cup to bob for 1;{change}"));
        expect(&mut stage, "bob", "accept ann", "Ann has changed the offer");
        play(&mut stage, "ann", "offer cup to bob for 50");
        expect(
            &mut stage,
            "bob",
            "accept ann",
            "a cup of coffee for 50 coins. Type accept ann again",
        );
        assert_eq!(stage.accounts["bob"], 100);
        expect(&mut stage, "bob", "accept ann", "You buy a cup of coffee from Ann for 50 coins.");
    }
}
