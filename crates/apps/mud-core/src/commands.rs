//! The command table: names, help texts and handlers.

use std::fmt::Write as _;

use crate::game::{
    Game, building, contests, input, items, looking, mail, map, moderation, moving, password,
    presence, quests, ranking, settings, talking, things, trading, working,
};
use crate::paint::{exit, title};
use crate::records::Role;
use crate::words::closest;

/// A command handler. `who` is the player's id, and `rest` the text after the command.
type Run = fn(&mut Game, who: &str, rest: &str);

/// A player command.
pub(crate) struct Command {
    /// The name, then its aliases. A prefix of the name selects the first match in the table.
    pub(crate) names: &'static [&'static str],
    /// The syntax, with arguments.
    usage: &'static str,
    help: &'static str,
    topic: Topic,
    pub(crate) run: Run,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Topic {
    Around,
    Talk,
    Things,
    Coins,
    Tasks,
    You,
    Build,
    Order,
}

impl Topic {
    const ALL: [(Self, &'static str); 8] = [
        (Self::Around, "Looking and going"),
        (Self::Talk, "Talking"),
        (Self::Things, "Things"),
        (Self::Coins, "Coins and equipment"),
        (Self::Tasks, "Problems, quests and contests"),
        (Self::You, "You"),
        (Self::Build, "Building"),
        (Self::Order, "Moderation"),
    ];

    /// The role required for its commands, if any.
    const fn role(self) -> Option<Role> {
        match self {
            Self::Build => Some(Role::Builder),
            Self::Order => Some(Role::Moderator),
            _ => None,
        }
    }
}

impl Command {
    pub(crate) const fn role(&self) -> Option<Role> {
        self.topic.role()
    }
}

const fn command(
    names: &'static [&'static str],
    usage: &'static str,
    help: &'static str,
    topic: Topic,
    run: Run,
) -> Command {
    Command { names, usage, help, topic, run }
}

/// Commands that an exit of the same name cannot hide: players and builders need a way out.
pub(crate) const ESSENTIAL: [&str; 5] = ["help", "home", "look", "quit", "undo"];

/// All commands. An ambiguous prefix selects the first match.
pub(crate) const COMMANDS: &[Command] = &[
    command(
        &["look", "l", "examine", "x", "read"],
        "look [SOMETHING]",
        "See where you are, or look at something or somebody.",
        Topic::Around,
        looking::look,
    ),
    command(
        &["go", "move", "walk", "enter"],
        "go EXIT",
        "Go somewhere. The exit alone is enough: west, or w.",
        Topic::Around,
        moving::go,
    ),
    command(&["exits"], "exits", "List the ways out.", Topic::Around, looking::exits),
    command(&["map"], "map", "Draw what is around you.", Topic::Around, map::map),
    command(&["home"], "home", "Go back to where everybody begins.", Topic::Around, moving::home),
    command(
        &["say", "'", "\""],
        "say TEXT",
        "Say something to everybody in the room. 'hello is short for it.",
        Topic::Talk,
        talking::speak,
    ),
    command(
        &["tell", "t", "whisper"],
        "tell WHO TEXT",
        "Say something to one person, wherever they are.",
        Topic::Talk,
        talking::tell_one,
    ),
    command(
        &["reply", "r"],
        "reply TEXT",
        "Answer who told you something last.",
        Topic::Talk,
        talking::reply,
    ),
    command(
        &["emote", ":", "me"],
        "emote TEXT",
        "Do something that everybody in the room sees. :smiles is short for it.",
        Topic::Talk,
        talking::emote,
    ),
    command(
        &["chat"],
        "chat TEXT",
        "Say something to everybody in the game. settings quiet on turns it off.",
        Topic::Talk,
        talking::chat,
    ),
    command(&["who"], "who", "List who is here.", Topic::Talk, looking::who),
    command(
        &["friend", "friends"],
        "friend [WHO]",
        "List your friends, or make somebody a friend; the same again ends it.",
        Topic::Talk,
        talking::friend,
    ),
    command(
        &["ignore"],
        "ignore [WHO]",
        "Hear nothing of somebody; the same again ends it.",
        Topic::Talk,
        talking::ignore,
    ),
    command(
        &["report"],
        "report TEXT",
        "Tell the moderators what is wrong.",
        Topic::Talk,
        talking::report,
    ),
    command(
        &["get", "take", "pick"],
        "get THING",
        "Take something, or pick it up. get all takes everything.",
        Topic::Things,
        things::get,
    ),
    command(&["drop"], "drop THING", "Put something down.", Topic::Things, things::put_down),
    command(
        &["give"],
        "give THING to WHO",
        "Give something away: a thing, or coins as in give 5 to ann.",
        Topic::Things,
        things::give,
    ),
    command(
        &["inventory", "inv", "i"],
        "inventory",
        "List what you have.",
        Topic::Things,
        things::inventory,
    ),
    command(
        &["offer"],
        "offer THING to WHO for COINS",
        "Sell something to somebody who is connected to your region.",
        Topic::Things,
        trading::offer,
    ),
    command(
        &["accept"],
        "accept WHO",
        "Buy what somebody offers you.",
        Topic::Things,
        trading::accept,
    ),
    command(
        &["decline"],
        "decline WHO",
        "Don't buy it, or take your own offer back.",
        Topic::Things,
        trading::decline,
    ),
    command(
        &["mine"],
        "mine [TIMES]",
        "Look for coins. Better equipment finds more. mine 1000 goes on while you do other things.",
        Topic::Coins,
        working::mine,
    ),
    command(
        &["stop", "resign"],
        "stop",
        "Stop mining, or give a problem up.",
        Topic::Coins,
        working::stop,
    ),
    command(
        &["shop"],
        "shop",
        "List the equipment that is sold to your level.",
        Topic::Coins,
        working::shop,
    ),
    command(
        &["buy"],
        "buy EQUIPMENT [COUNT]",
        "Buy equipment: as many as you can pay, if you don't say how many.",
        Topic::Coins,
        working::buy,
    ),
    command(
        &["solve"],
        "solve",
        "Work on the problem of your level, with everybody else who has it, wherever you go.",
        Topic::Tasks,
        working::solve,
    ),
    command(
        &["ask", "talk"],
        "ask WHO about TOPIC",
        "Ask a character of the world, who may have a quest for you.",
        Topic::Tasks,
        quests::ask_folk,
    ),
    command(&["quests"], "quests", "List what you have to do.", Topic::Tasks, quests::quests),
    command(
        &["contests"],
        "contests",
        "List the contests, and when they begin.",
        Topic::Tasks,
        contests::contests,
    ),
    command(&["stats", "score"], "stats", "See how far you have come.", Topic::You, looking::stats),
    command(
        &["about"],
        "about TEXT",
        "Say what others see who look at you.",
        Topic::You,
        settings::about,
    ),
    command(
        &["settings"],
        "settings [NAME on|off]",
        "Change how the game talks to you.",
        Topic::You,
        settings::settings,
    ),
    command(
        &["help", "?", "commands"],
        "help [COMMAND]",
        "This, or more about one command.",
        Topic::You,
        input::help,
    ),
    command(
        &["quit", "exit", "logout"],
        "quit",
        "Leave. Everything you have stays yours.",
        Topic::You,
        presence::quit,
    ),
    command(
        &["use"],
        "use THING [on TARGET]",
        "Use something that you carry, or that is here.",
        Topic::Things,
        items::use_thing,
    ),
    command(
        &["open"],
        "open THING",
        "Open something, or try whether an exit is locked.",
        Topic::Things,
        items::open_thing,
    ),
    command(
        &["wear"],
        "wear THING",
        "Put something on. Some things add to your power.",
        Topic::Things,
        items::wear,
    ),
    command(&["remove"], "remove THING", "Take something off.", Topic::Things, items::take_off),
    command(&["sell"], "sell THING", "Sell something to a shop.", Topic::Coins, items::sell),
    command(
        &["mail"],
        "mail [WHO TEXT]",
        "Read your mail, or write to a player, online or not. mail clear deletes what you have read.",
        Topic::Talk,
        mail::mail,
    ),
    command(&["top", "leaderboard"], "top", "List the best players.", Topic::You, ranking::top),
    command(&["password"], "password", "Change your password.", Topic::You, password::password),
    command(
        &["put"],
        "put THING in TARGET",
        "Put something where it fits. put on wears it, and put down drops it.",
        Topic::Things,
        items::put_thing,
    ),
    command(
        &["dig"],
        "dig EXIT to NAME",
        "Build a room behind a new exit, with a way back.",
        Topic::Build,
        building::dig,
    ),
    command(
        &["link"],
        "link EXIT to ROOM",
        "Make an exit to a room that is there, by its id.",
        Topic::Build,
        building::link,
    ),
    command(&["unlink"], "unlink EXIT", "Take an exit away.", Topic::Build, building::unlink),
    command(
        &["rename"],
        "rename NAME",
        "Give this room another name.",
        Topic::Build,
        building::rename,
    ),
    command(
        &["describe"],
        "describe [THING =] TEXT",
        "Say what this room looks like, or a thing, as in describe hat = It is blue.",
        Topic::Build,
        building::describe,
    ),
    command(
        &["create"],
        "create NAME [= TEXT]",
        "Make a thing, as in create a red hat = It is red.",
        Topic::Build,
        building::create,
    ),
    command(
        &["destroy"],
        "destroy THING",
        "Take a thing out of the world.",
        Topic::Build,
        building::destroy,
    ),
    command(
        &["changes"],
        "changes [NUMBER]",
        "List ten changes of the world, from the last or from that number.",
        Topic::Build,
        building::changes,
    ),
    command(
        &["undo"],
        "undo [NUMBER]",
        "Take a change back: your last one, if you don't say which.",
        Topic::Build,
        building::undo,
    ),
    command(
        &["mute"],
        "mute WHO MINUTES WHY",
        "Mute a player; 0 minutes lifts the mute.",
        Topic::Order,
        moderation::mute,
    ),
    command(
        &["kick"],
        "kick WHO WHY",
        "Disconnect a player, who can sign in again.",
        Topic::Order,
        moderation::kick,
    ),
    command(
        &["ban"],
        "ban WHO MINUTES WHY",
        "Disconnect and ban a player; 0 minutes lifts the ban.",
        Topic::Order,
        moderation::ban,
    ),
    command(
        &["reports"],
        "reports [done]",
        "Read what was reported, or mark all of it as done.",
        Topic::Order,
        moderation::reports,
    ),
    command(
        &["role"],
        "role WHO builder|moderator on|off",
        "Grant or revoke a role.",
        Topic::Order,
        moderation::role,
    ),
    command(
        &["announce"],
        "announce TEXT",
        "Send an announcement to all players.",
        Topic::Order,
        moderation::proclaim,
    ),
    command(
        &["restart"],
        "restart",
        "Restart with the binary and the world file on disk. Players stay connected.",
        Topic::Order,
        moderation::restart,
    ),
];

/// The names of all commands that need no role, for completion in clients.
pub fn names() -> impl Iterator<Item = &'static str> {
    let all = COMMANDS.iter().filter(|command| command.role().is_none());
    all.map(|command| command.names[0])
}

/// Finds a command by name, alias or prefix.
pub(crate) fn find(word: &str, may: impl Fn(&Command) -> bool) -> Option<&'static Command> {
    let word = word.to_lowercase();
    let exact = |command: &&Command| command.names.contains(&word.as_str());
    let begins = |command: &&Command| {
        // A restart affects every player, so it has no abbreviation.
        command.names[0] != "restart" && command.names[0].starts_with(&word)
    };
    let mut all = COMMANDS.iter().filter(|command| may(command));
    all.clone().find(exact).or_else(|| all.find(begins))
}

/// Suggests a command for a misspelled word. Those that need a role are left out: they are one
/// letter away from many verbs (`lick`, `wink`), and act on other players or on the world.
pub(crate) fn meant(word: &str) -> Option<&'static str> {
    let all = COMMANDS.iter().filter(|command| command.role().is_none());
    closest(word, all.flat_map(|command| command.names).copied())
}

/// Lists the commands that a player may use.
pub(crate) fn overview(may: impl Fn(&Command) -> bool) -> String {
    let mut text = title("What you can type");
    for (topic, name) in Topic::ALL {
        let commands = COMMANDS.iter().filter(|it| it.topic == topic && may(it));
        let names: Vec<String> = commands.map(|command| exit(command.names[0])).collect();
        if !names.is_empty() {
            write!(text, "\n{name}: {}", names.join(", ")).expect("a string takes everything");
        }
    }
    text += "\nThe beginning of a word is enough. ";
    text += &format!("{} tells more about one.", exit("help buy"));
    text
}

/// The help page of a command.
pub(crate) fn page(command: &Command) -> String {
    let mut text = format!("{}\n{}", title(command.usage), command.help);
    if let [_, others @ ..] = command.names
        && !others.is_empty()
    {
        let others: Vec<String> = others.iter().map(|name| exit(name)).collect();
        text += &format!("\nAlso: {}", others.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_name_means_one_command() {
        let names: Vec<&str> = COMMANDS.iter().flat_map(|it| it.names).copied().collect();
        let unique: BTreeSet<&str> = names.iter().copied().collect();
        assert_eq!(names.len(), unique.len());
        let find = |word| find(word, |_| true).map(|command| command.names[0]);
        assert_eq!(find("L"), Some("look"));
        assert_eq!(find("inve"), Some("inventory"));
        assert_eq!(find("sto"), Some("stop"));
        assert_eq!(find("dance"), None);
        assert_eq!(meant("slove"), Some("solve"));
    }

    #[test]
    fn usages_begin_with_the_name() {
        for command in COMMANDS {
            assert!(command.usage.starts_with(command.names[0]), "{}", command.usage);
            assert!(command.help.ends_with('.'), "{}", command.help);
        }
    }
}
