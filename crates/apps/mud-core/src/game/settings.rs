//! A player's description and preferences.

use crate::game::{Game, Shown};
use crate::paint::{exit, title};
use crate::words::first;

/// The maximum length of a player's description, in characters.
const ABOUT_MAX: usize = 300;

/// `about`
pub(crate) fn about(game: &mut Game, who: &str, text: &str) {
    if text.is_empty() {
        return game.tell(
            who,
            format!("What do others see? {}", exit("about A tall person with ink on the hands.")),
        );
    }
    let text: String = text.chars().take(ABOUT_MAX).collect();
    if let Some(character) = game.character_mut(who) {
        character.about.clone_from(&text);
    }
    game.save(who);
    game.tell(who, format!("Who looks at you sees: {text}"));
}

/// `settings`
pub(crate) fn settings(game: &mut Game, who: &str, rest: &str) {
    let (name, value) = first(rest);
    let on = match value {
        "on" | "yes" => Some(true),
        "off" | "no" => Some(false),
        _ => None,
    };
    let Some(character) = game.character_mut(who) else {
        return;
    };
    let settings = &mut character.settings;
    let place = match name {
        "reader" => Some(&mut settings.reader),
        "brief" => Some(&mut settings.brief),
        "quiet" => Some(&mut settings.quiet),
        _ => None,
    };
    if let (Some(place), Some(on)) = (place, on) {
        *place = on;
        let reader = settings.reader;
        game.save(who);
        if let Some(id) = game.people.get(who).and_then(|it| it.session) {
            game.show(id, Shown::Reader(reader));
        }
    }
    let Some(settings) = game.character(who).map(|it| it.settings) else {
        return;
    };
    let line = |name: &str, on: bool, text: &str| {
        format!("\n{} is {}: {text}", exit(name), if on { "on" } else { "off" })
    };
    let mut text = title("Settings");
    text += &line("reader", settings.reader, "plain lines for a screen reader");
    text += &line("brief", settings.brief, "rooms without their description when you come in");
    text += &line("quiet", settings.quiet, "nothing of the chat");
    text += &format!("\nChange one with {}.", exit("settings brief on"));
    game.tell(who, text);
}
