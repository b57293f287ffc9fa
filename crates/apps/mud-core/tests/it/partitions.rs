//! Rewards and registrations on both sides of a partition.

use std::time::Duration;

use crate::crowd::{sign_in, sign_up};
use crate::stage::{OLD_GATES, Stage};

const SECOND: Duration = Duration::from_secs(1);
const ROBOT: &str = "east;ask barista;west;down;down;down;say hello world";

/// Types lines separated by semicolons, a second apart, and returns what the player saw.
pub(crate) fn play(stage: &mut Stage, name: &str, lines: &str) -> String {
    let seen = stage.sees(name, |stage| {
        for line in lines.split(';') {
            stage.type_line(name, line);
            stage.pass(SECOND);
        }
    });
    seen.join("\n")
}

#[track_caller]
pub(crate) fn expect(stage: &mut Stage, name: &str, lines: &str, text: &str) {
    let seen = play(stage, name, lines);
    assert!(seen.contains(text), "{lines:?} shows no {text:?}:\n{seen}");
}

fn coins(stage: &Stage) -> u64 {
    stage.accounts.values().sum()
}

fn partitioned(world: &str, before: &str) -> Stage {
    let mut stage = Stage::in_world(world, &["eu", "us"]);
    sign_up(&mut stage, "bob");
    play(&mut stage, "bob", before);
    stage.direct("the regions are cut off");
    stage.pass(60 * SECOND);
    stage
}

#[test]
fn a_quest_finished_on_both_sides_pays_once() {
    for order in [[0, 1], [1, 0]] {
        let mut stage = partitioned(OLD_GATES, "quit");
        for at in order {
            sign_in(&mut stage, "bob", at);
            expect(&mut stage, "bob", &format!("{ROBOT};quit"), "You have done it");
        }
        stage.heal();
        stage.pass(10 * SECOND);
        assert_eq!(coins(&stage), 15);
    }
}

#[test]
fn a_quest_lost_in_the_merge_does_not_pay_again() {
    let mut stage = partitioned(OLD_GATES, "look");
    play(&mut stage, "bob", &format!("{ROBOT};quit"));
    sign_in(&mut stage, "bob", 1);
    play(&mut stage, "bob", "east;west;settings brief on");
    stage.heal();
    expect(&mut stage, "bob", ROBOT, "You have been paid for this before.");
    assert_eq!(coins(&stage), 15);
}

#[test]
fn a_reward_earned_away_from_home_survives_restarts_and_arrives_after_the_partition() {
    let mut stage = partitioned(OLD_GATES, "quit");
    sign_in(&mut stage, "bob", 1);
    expect(&mut stage, "bob", ROBOT, "when the region eu can be reached");
    stage.restart(0);
    stage.hand_over(1, false);
    assert_eq!(coins(&stage), 0);
    stage.heal();
    expect(&mut stage, "bob", ";;", "Half of a robot brings you 15 coins.");
    expect(&mut stage, "bob", "stats", "You have 15 coins.");
}

#[test]
fn a_region_that_stays_away_for_a_week_does_not_hold_rewards_back() {
    let mut stage = partitioned(OLD_GATES, "quit");
    sign_in(&mut stage, "bob", 1);
    play(&mut stage, "bob", ROBOT);
    for (days, paid) in [(6, 0), (1, 15)] {
        stage.now = stage.now.after(days * 86_400 * SECOND);
        stage.pass(5 * SECOND);
        assert_eq!(coins(&stage), paid);
    }
    stage.heal();
    stage.pass(5 * SECOND);
    assert_eq!(coins(&stage), 15);
}

#[test]
fn a_thing_sold_on_both_sides_pays_once_and_again_after_it_respawns() {
    let paint = "room = \"fence\"\n";
    let world = OLD_GATES.replace(paint, &format!("{paint}value = 7\nrespawn_minutes = 10\n"));
    let fetch = "home;west;west;get paint;home;down;down";
    let mut stage = partitioned(&world, &format!("{fetch};quit"));
    for at in [0, 1] {
        sign_in(&mut stage, "bob", at);
        expect(&mut stage, "bob", "sell paint", "You sell");
    }
    stage.heal();
    expect(&mut stage, "bob", fetch, "There is no paint here.");
    assert_eq!(coins(&stage), 7);
    stage.hand_over(1, true);
    stage.pass(600 * SECOND);
    expect(&mut stage, "bob", &format!("{fetch};sell paint;;"), "brings you 7 coins");
    assert_eq!(coins(&stage), 14);
}

#[test]
fn a_name_registered_on_both_sides_makes_two_characters() {
    let mut stage = Stage::new(&["eu", "us"]);
    stage.use_local_accounts();
    stage.direct("the regions are cut off");
    for (at, player) in ["first", "second"].into_iter().enumerate() {
        stage.connect(player, at);
        play(&mut stage, player, &format!("ann;yes;{player}-pw;{player}-pw;no"));
    }
    play(&mut stage, "first", &format!("{ROBOT};quit"));
    play(&mut stage, "second", "east;get coffee;quit");
    stage.heal();

    stage.connect("first", 0);
    expect(&mut stage, "first", "ann;second-pw", "That is not the password.");
    expect(&mut stage, "first", "first-pw;i", "You have 15 coins.");
    stage.connect("second", 1);
    expect(&mut stage, "second", "ann@eu", "account is in another region");
    expect(&mut stage, "second", "ann;second-pw", "Others see you as Ann@us.");
    expect(&mut stage, "second", "i", "You have 0 coins.\nComputers: 1 cpu.\nYou carry a cup");
    expect(&mut stage, "second", "tell ann hello", "You tell Ann,");
    expect(&mut stage, "first", "tell ann@us hello", "You tell Ann@us,");
    // Only the first is the administrator called ann.
    expect(&mut stage, "second", "dig north to Cave", "There is no dig");
    expect(&mut stage, "first", "dig north to Cave", "Done:");
}

#[test]
fn a_new_account_does_not_open_a_character_that_appeared_meanwhile() {
    let mut stage = Stage::new(&["eu", "us"]);
    stage.use_local_accounts();
    stage.connect("late", 1);
    play(&mut stage, "late", "bob;yes;other-pw");
    sign_up(&mut stage, "bob");
    expect(&mut stage, "late", "other-pw;no", "Others see you as Bob@us.");
    expect(&mut stage, "bob", "look", "Bob@us is here.");
}

#[test]
fn a_lost_account_is_not_said_to_be_in_another_region() {
    let mut stage = partitioned(OLD_GATES, "quit");
    stage.passwords.clear();
    for (at, text) in [(0, "has lost the account"), (1, "in another region")] {
        stage.connect("bob", at);
        expect(&mut stage, "bob", "bob;secret1", text);
        assert_eq!(stage.regions[at].game.is_name_held_elsewhere("Bob"), at == 1);
    }
}

#[test]
fn a_ban_disconnects_a_player_in_another_region_when_it_arrives() {
    for arrives_during_restart in [false, true] {
        let mut stage = partitioned(OLD_GATES, "quit");
        sign_up(&mut stage, "ann");
        sign_in(&mut stage, "bob", 1);
        play(&mut stage, "ann", "ban bob 60 spam");
        assert!(stage.regions[1].game.is_connected("bob"));
        if arrives_during_restart {
            let mut records = stage.regions[0].store.clone();
            records.retain(|key, _| key.contains("ban/"));
            stage.regions[1].store.extend(records);
            stage.hand_over(1, true);
        } else {
            stage.heal();
        }
        assert!(!stage.regions[1].game.is_connected("bob"));
        assert!(stage.log().contains("for 59 minutes: spam"), "{}", stage.log());
    }
}

#[test]
fn an_administrator_cannot_be_banned() {
    let mut stage = Stage::new(&["eu", "us"]);
    sign_up(&mut stage, "ann");
    sign_up(&mut stage, "bob");
    play(&mut stage, "ann", "role bob moderator on;ban bob 0");
    expect(&mut stage, "bob", "ban ann 5 coup", "An administrator cannot be banned.");

    // A region with other administrators can store such a ban.
    play(&mut stage, "ann", "ban bob 5 coup");
    let mut records = stage.regions[0].store.iter();
    let (key, (_, ban)) = records.find(|(key, _)| key.contains("ban/bob")).unwrap();
    let (key, ban) = (key.replace("bob", "ann"), ban.clone().unwrap());
    stage.regions[0].game.on_record(stage.now, &key, Some(ban.as_bytes()), false);
    play(&mut stage, "ann", "quit");
    sign_in(&mut stage, "ann", 0);
    assert!(stage.regions[0].game.is_connected("ann"));
}

#[test]
fn a_visit_across_a_partition_keeps_the_goods_that_were_bought() {
    for quits in [false, true] {
        let mut stage = partitioned(OLD_GATES, "look");
        stage.accounts.insert("bob@eu".to_owned(), 100);
        play(&mut stage, "bob", "quit");
        sign_in(&mut stage, "bob", 0);
        expect(&mut stage, "bob", "down;down;buy cpu 2;quit", "You buy 2");
        sign_in(&mut stage, "bob", 1);
        if quits {
            play(&mut stage, "bob", "quit");
        }
        stage.heal();
        if quits {
            sign_in(&mut stage, "bob", 1);
        }
        expect(&mut stage, "bob", "up;i", "Computers: 3 cpu.");
    }
}

#[test]
fn a_region_stops_acting_for_a_player_who_has_moved_on() {
    let mut stage = Stage::new(&["eu", "us"]);
    sign_up(&mut stage, "bob");
    play(&mut stage, "bob", "mine 1000");
    stage.lose("bob");
    sign_in(&mut stage, "bob", 1);
    let mined = coins(&stage);
    stage.pass(700 * SECOND);
    assert!(stage.regions[1].game.is_connected("bob"));
    assert_eq!(coins(&stage), mined);
}

#[test]
fn a_region_that_returns_does_not_disconnect_a_player_who_has_failed_over() {
    for downtime in [1, 700] {
        let mut stage = partitioned(OLD_GATES, "look");
        sign_in(&mut stage, "bob", 1);
        stage.restart(0);
        stage.pass(downtime * SECOND);
        stage.heal();
        stage.pass(700 * SECOND);
        assert!(stage.regions[1].game.is_connected("bob"));
        assert!(stage.regions[0].game.place_of("bob").is_some());
    }
}

#[test]
fn chat_in_a_partition_outlasts_movement_and_a_restart() {
    let mut stage = partitioned(OLD_GATES, "look");
    sign_up(&mut stage, "ann");
    sign_in(&mut stage, "bob", 1);
    play(&mut stage, "ann", "chat first");
    play(&mut stage, "ann", &"east;west;".repeat(80));
    stage.hand_over(0, true);
    play(&mut stage, "ann", "chat second");
    let received = stage.sees("bob", Stage::heal).join("\n");
    assert!(received.contains("first") && received.contains("second"), "{received}");
}

#[test]
fn a_shared_account_does_not_open_a_namesake() {
    let mut stage = Stage::new(&["eu", "us"]);
    stage.direct("the regions are cut off");
    for (at, player) in ["first", "second"].into_iter().enumerate() {
        // As after a migration, only one of the two accounts remains.
        stage.passwords.clear();
        stage.connect(player, at);
        play(&mut stage, player, "eve;yes;secret1;secret1;no;quit");
    }
    stage.heal();
    stage.connect("first", 1);
    expect(&mut stage, "first", "eve@us;secret1", "has lost the account");
    expect(&mut stage, "first", "eve;secret2", "If you are Eve@us, connect again");
    play(&mut stage, "first", "secret1");
    assert!(stage.regions[1].game.is_connected("eve@eu"));
    assert!(!stage.regions[1].game.is_connected("eve@us"));

    // The namesake's own account opens it from any region.
    let own = stage.regions[1].game.own_account_of_name("Eve").unwrap();
    assert_ne!(stage.regions[0].game.own_account_of_name("Eve").unwrap(), own);
    let key = stage.account_key(1, &own);
    stage.passwords.insert(key, "secret2".to_owned());
    stage.connect("second", 0);
    expect(&mut stage, "second", "Eve@us;secret1", "That is not the password.");
    expect(&mut stage, "second", "secret2", "Others see you as Eve@us.");
}

#[test]
fn a_move_across_a_partition_keeps_the_goods_that_were_bought() {
    for quits in [false, true] {
        let mut stage = partitioned(OLD_GATES, "quit");
        stage.accounts.insert("bob@eu".to_owned(), 100);
        sign_in(&mut stage, "bob", 0);
        expect(&mut stage, "bob", "down;down;buy cpu 2;quit", "You buy 2");
        sign_in(&mut stage, "bob", 1);
        play(&mut stage, "bob", "east");
        let room = stage.regions[1].game.place_of("bob").map(str::to_owned);
        if quits {
            play(&mut stage, "bob", "quit");
        }
        stage.heal();
        if quits {
            sign_in(&mut stage, "bob", 1);
        }
        expect(&mut stage, "bob", "i", "Computers: 3 cpu.");
        for region in &stage.regions {
            assert_eq!(region.game.place_of("bob"), room.as_deref());
        }
    }
}

#[test]
fn a_mute_across_a_partition_does_not_undo_a_ban() {
    let mut stage = Stage::new(&["eu", "us"]);
    sign_up(&mut stage, "ann");
    sign_up(&mut stage, "bob");
    play(&mut stage, "bob", "quit");
    stage.direct("the regions are cut off");
    play(&mut stage, "ann", "ban bob 60 cheating;quit");
    sign_in(&mut stage, "ann", 1);
    play(&mut stage, "ann", "mute bob 5 shouting");
    stage.heal();
    for at in [0, 1] {
        stage.connect("bob", at);
        expect(&mut stage, "bob", "bob;secret1", ": cheating");
    }
}

#[test]
fn a_purchase_during_which_the_connection_is_lost_is_delivered_once() {
    let mut stage = partitioned(OLD_GATES, "down;down;quit");
    stage.accounts.insert("bob@eu".to_owned(), 100);
    sign_in(&mut stage, "bob", 0);
    stage.begin_line("bob", "buy cpu 2");
    stage.lose("bob");
    sign_in(&mut stage, "bob", 0);
    expect(&mut stage, "bob", "i", "Computers: 3 cpu.");
}

#[test]
fn a_refused_purchase_keeps_the_progress_that_arrives_during_or_after_it() {
    for is_pending in [false, true] {
        let mut stage = partitioned(OLD_GATES, "down;down;quit");
        stage.accounts.insert("bob@eu".to_owned(), 100);
        sign_in(&mut stage, "bob", 0);
        expect(&mut stage, "bob", "buy cpu 2;quit", "You buy 2");
        sign_in(&mut stage, "bob", 1);
        stage.accounts.clear();
        stage.begin_line("bob", "buy cpu 1");
        if !is_pending {
            stage.settle();
        }
        stage.heal();
        assert!(stage.log().contains("You have only 0"), "{}", stage.log());
        expect(&mut stage, "bob", "i", "Computers: 3 cpu.");
    }
}

#[test]
fn balances_are_read_again_after_a_partition() {
    let mut stage = partitioned(OLD_GATES, "look");
    stage.accounts.insert("bob@eu".to_owned(), 100);
    stage.heal();
    expect(&mut stage, "bob", ";;;stats", "You have 100 coins.");
}

#[test]
fn a_disconnected_character_does_not_solve_over_progress_in_another_region() {
    let mut stage = partitioned(OLD_GATES, "look");
    play(&mut stage, "bob", "solve");
    stage.lose("bob");
    sign_in(&mut stage, "bob", 1);
    expect(&mut stage, "bob", ROBOT, "You have done it");
    let saved = |stage: &Stage| {
        let mut records = stage.regions[0].store.iter();
        let found = records.find(|(key, _)| key.ends_with("person/bob@eu"));
        found.unwrap().1.clone()
    };
    let before = (saved(&stage), stage.problems.clone());
    stage.pass(500 * SECOND);
    assert_eq!((saved(&stage), stage.problems.clone()), before);
    let quests = play(&mut stage, "bob", "quests");
    stage.heal();
    assert_eq!(play(&mut stage, "bob", "quests"), quests);
}

#[test]
fn a_restart_with_an_idle_connection_is_not_a_later_sign_in() {
    let mut stage = partitioned(OLD_GATES, "look");
    stage.connect("second", 1);
    play(&mut stage, "second", "bob;secret1");
    stage.hand_over(0, true);
    stage.heal();
    let connected = [0, 1].map(|at| stage.regions[at].game.is_connected("bob"));
    assert_eq!(connected, [false, true]);
}

#[test]
fn a_region_that_returns_leaves_a_disconnected_player_where_they_signed_in_last() {
    let mut stage = Stage::new(&["eu", "us"]);
    sign_up(&mut stage, "ann");
    sign_up(&mut stage, "bob");
    sign_in(&mut stage, "ann", 1);
    stage.direct("the regions are cut off");
    stage.pass(60 * SECOND);
    sign_in(&mut stage, "bob", 1);
    stage.lose("bob");
    play(&mut stage, "ann", "tell bob for later");
    stage.restart(0);
    stage.heal();
    stage.connect("bob", 1);
    expect(&mut stage, "bob", "bob;secret1", "for later");
}

#[test]
fn chat_arrives_in_order_after_a_partition() {
    let mut stage = partitioned(OLD_GATES, "look");
    sign_up(&mut stage, "ann");
    sign_in(&mut stage, "bob", 1);
    let sent: Vec<_> = (0..14).map(|at| format!("msg{at:02}")).collect();
    for text in &sent {
        play(&mut stage, "ann", &format!("chat {text}"));
    }
    let received = stage.sees("bob", Stage::heal).join("\n");
    let positions = sent.iter().map(|text| received.find(text).unwrap());
    assert!(positions.is_sorted(), "{received}");
}

#[test]
fn a_report_notifies_a_moderator_in_any_region_once() {
    for at in [0, 1] {
        let mut stage = Stage::new(&["eu", "us"]);
        sign_up(&mut stage, "ann");
        sign_up(&mut stage, "bob");
        sign_in(&mut stage, "bob", at);
        let seen = stage.sees("ann", |stage| stage.type_line("bob", "report noise"));
        assert_eq!(seen, ["Bob reports: noise"]);
    }
}

#[test]
fn a_thing_dropped_in_a_room_that_another_region_has_removed_returns() {
    let mut stage = Stage::new(&["eu", "us"]);
    sign_up(&mut stage, "ann");
    sign_up(&mut stage, "bob");
    sign_in(&mut stage, "bob", 1);
    expect(&mut stage, "ann", "dig north to Cave", "Done:");
    play(&mut stage, "bob", "west;west;get paint;home");
    stage.direct("the regions are cut off");
    stage.pass(60 * SECOND);
    play(&mut stage, "ann", "undo");
    expect(&mut stage, "bob", "north;drop paint", "You drop");
    stage.heal();
    stage.pass(10 * SECOND);
    for region in &stage.regions {
        let things = region.game.things_by_place();
        let (_, place) = things.iter().find(|(id, _)| *id == "paint").unwrap();
        assert!(place.contains("fence"), "{place}");
    }
}

#[test]
fn an_ignored_player_can_neither_offer_nor_give() {
    let mut stage = Stage::new(&["eu"]);
    sign_up(&mut stage, "ann");
    sign_up(&mut stage, "bob");
    play(&mut stage, "ann", "west;west;get paint;home");
    play(&mut stage, "bob", "ignore ann");
    let offer = |stage: &mut Stage| expect(stage, "ann", "offer paint to bob for 1", "You offer");
    assert_eq!(stage.sees("bob", offer), [""; 0]);
    play(&mut stage, "ann", "give paint to bob");
    assert!(!play(&mut stage, "bob", "accept;i").contains("paint"));
}
