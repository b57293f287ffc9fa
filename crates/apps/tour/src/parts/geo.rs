//! Two regions of the game are partitioned, and players act in both. After the link heals, the
//! regions must hold the same world, with the effects of both sides.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use cli_base::process::READY;

use crate::parts::Tour;
use crate::ports::Port;
use crate::process::Process;
use crate::relay::Relay;
use crate::report::Report;
use crate::shell::Shell;
use crate::wait::poll;

/// A world with one thing that only one player can have.
const WORLD: &str = r#"
name = "Raft"
start = "deck"
welcome = "A raft in the Pacific."
intro = "You are aboard."

[[room]]
id = "deck"
name = "The Deck"
text = "Nine balsa logs and a sail."

[[thing]]
id = "sextant"
name = "a sextant"
text = "The only one aboard."
room = "deck"
"#;

/// The prefix of the keys in which each region writes a heartbeat. They never stop changing.
const HEARTBEATS: &str = "mud/region/";

pub(super) async fn run(Tour { shell, report, plants_fault }: Tour<'_>) -> Result<()> {
    shell.write("world.toml", WORLD)?;
    let mut eu = Region::start(shell, "eu", None).await?;
    let mut us = Region::start(shell, "us", Some(&eu)).await?;
    let (mut ann, mut bob) = tokio::try_join!(
        Player::sign_up(shell, report, "ann", &eu),
        Player::sign_up(shell, report, "bob", &us)
    )?;
    ann.meet("Bob, ").await?;
    bob.meet("Ann, ").await?;
    report.step("Ann plays in the region eu, and Bob in us.");

    eu.relay.cut().await;
    us.relay.cut().await;
    report.step("Cut the link between the regions.");
    for (player, letter) in
        [(&mut ann, "mail bob Ahoy from eu"), (&mut bob, "mail ann Ahoy from us")]
    {
        player.ask("get sextant", "You take").await?;
        player.ask(letter, "is sent").await?;
    }
    ensure!(compare(shell, &eu, &us).await?.0 > 0, "the partition had no effect");
    report.step("Each player took the world's only sextant, and mailed the other.");

    eu.relay.heal()?;
    us.relay.heal()?;
    report.step("Healed the link.");
    check_players(report, &mut ann, &mut bob).await?;

    let mut comparison = (0, 0);
    let converged = poll(async || {
        comparison = compare(shell, &eu, &us).await?;
        Ok((comparison.0 == 0).then_some(()))
    });
    if converged.await?.is_some() && plants_fault {
        eu.relay.cut().await;
        us.relay.cut().await;
        ann.ask("mail bob Ahoy again", "is sent").await?;
        report.planted("cut the link again, and let Ann write.");
        comparison = compare(shell, &eu, &us).await?;
    }
    let (different, all) = comparison;
    report.check(different == 0, format!("{different} of {all} keys differ between the regions"));
    Ok(())
}

/// Waits until the players see the merged world: one sextant, and both letters.
async fn check_players<'a>(
    report: &Report,
    ann: &mut Player<'a>,
    bob: &mut Player<'a>,
) -> Result<()> {
    let (mut owners, mut letters) = (0, 0);
    let merged = poll(async || {
        (owners, letters) = (0, 0);
        for (player, letter) in [(&mut *ann, "Ahoy from us"), (&mut *bob, "Ahoy from eu")] {
            owners += u64::from(player.reply("inventory").await?.contains("You carry a sextant"));
            letters += u64::from(player.reply("mail").await?.contains(letter));
        }
        Ok((owners == 1 && letters == 2).then_some(()))
    });
    report.check(
        merged.await?.is_some(),
        format!("{owners} of 2 players kept the sextant, and {letters} of 2 letters arrived"),
    );
    Ok(())
}

/// Returns the number of keys whose values differ between the regions, and the number of all keys.
async fn compare(shell: &Shell<'_>, eu: &Region, us: &Region) -> Result<(usize, usize)> {
    let (in_eu, in_us) = (eu.entries(shell).await?, us.entries(shell).await?);
    let keys = BTreeSet::from_iter(in_eu.keys().chain(in_us.keys()));
    let different = keys.iter().filter(|key| in_eu.get(**key) != in_us.get(**key));
    Ok((different.count(), keys.len()))
}

/// A game server. The other region reaches it only through its relay.
#[derive(Debug)]
struct Region {
    _server: Process,
    /// The port for other regions, and the one for `kontiki geo`.
    ports: [Port; 2],
    relay: Relay,
    url: String,
}

impl Region {
    async fn start(shell: &Shell<'_>, name: &str, other: Option<&Self>) -> Result<Self> {
        let ports = Port::reserve_pair()?;
        let relay = Relay::start(ports[0].address())?;
        let join = other.map(|other| format!(" --geo {}", other.relay.address()));
        let mut server = shell.start(&format!(
            "mud serve --region {name} --data-dir {name} --world world.toml --telnet off \
             --web 127.0.0.1:0 --geo-port {} --advertise {}{}",
            ports[0].address().port(),
            relay.address(),
            join.unwrap_or_default()
        ))?;
        let url = server.wait_for(&format!("{READY}:")).await?;
        Ok(Self { _server: server, ports, relay, url })
    }

    /// The region's keys and values, except for the heartbeats.
    async fn entries(&self, shell: &Shell<'_>) -> Result<BTreeMap<String, String>> {
        let command = format!("geo list --endpoint {}", self.ports[1].address());
        let entry = |line: &str| {
            let (key, value) = line.split_once('\t').context("a listed key has no value")?;
            Ok((key.to_owned(), value.to_owned()))
        };
        let listing = shell.run(&command).await?;
        listing.lines().filter(|line| !line.starts_with(HEARTBEATS)).map(entry).collect()
    }
}

/// A session of `kontiki mud play`.
#[derive(Debug)]
struct Player<'a> {
    client: Process,
    name: &'static str,
    report: &'a Report,
}

impl<'a> Player<'a> {
    async fn sign_up(
        shell: &Shell<'_>,
        report: &'a Report,
        name: &'static str,
        region: &Region,
    ) -> Result<Self> {
        let mut client = shell.start(&format!("mud play {}", region.url))?;
        for (question, answer) in [
            ("What is your name?", name),
            ("new here?", "yes"),
            ("Password:", "secret1"),
            ("again:", "secret1"),
            ("screen reader?", "no"),
        ] {
            client.wait_for(question).await?;
            client.send(answer).await?;
        }
        client.wait_for("The Deck").await?;
        Ok(Self { client, name, report })
    }

    /// Waits until the list of players contains this text.
    async fn meet(&mut self, other: &str) -> Result<()> {
        let met = poll(async || Ok(self.reply("who").await?.contains(other).then_some(())));
        met.await?.context("the regions do not find each other")
    }

    /// Types a command, and waits for a line of its reply.
    async fn ask(&mut self, command: &str, reply: &str) -> Result<()> {
        self.enter(command).await?;
        self.client.wait_for(reply).await.map(drop)
    }

    /// Types a command, and returns its whole reply. The game does not mark the end of a reply, so
    /// that of `stats` follows it.
    async fn reply(&mut self, command: &str) -> Result<String> {
        let start = self.client.lines().len();
        self.enter(command).await?;
        self.client.send("stats").await?;
        self.client.wait_for("steps are left").await?;
        Ok(self.client.lines()[start..].join("\n"))
    }

    async fn enter(&mut self, command: &str) -> Result<()> {
        self.report.query(format!("{}> {command}", self.name));
        self.client.send(command).await
    }
}
