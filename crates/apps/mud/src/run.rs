//! One instance of the game: its stores and its event loop, without the listeners.

use std::os::unix::net::UnixStream;
use std::sync::Arc;

use geo::actors::Refusal;
use listen::{Boxed, Reach};
use mud_core::Game;

use crate::accounts::Accounts;
use crate::event_loop::EventLoop;
use crate::link::{GameMessage, ends};
use crate::server::Options;
use crate::store::WorldStore;
use crate::supervisor::StartError;

/// Runs the game until the other end of `link` stops it or closes.
///
/// # Errors
///
/// When a store cannot be opened or closed, or fails.
///
/// # Panics
///
/// When the options name no directory.
#[must_use]
pub fn run(options: Options, link: UnixStream) -> Boxed<'static, Result<(), StartError>> {
    Box::pin(async move {
        link.set_nonblocking(true)?;
        let (inbox, mut outbox) = ends(tokio::net::UnixStream::from_std(link)?);
        let dir = options.data_dir.expect("the caller sets the data directory");
        let is_first_start = !dir.join("world").exists();
        let accounts = Arc::new(Accounts::open(options.accounts, &dir, is_first_start).await?);

        let mut game = Game::new(options.world, &options.region, &options.admins, crate::random()?);
        let code = format!("{:016x}", crate::random()?);
        game.require_admin_code(&code);
        if !options.joins.is_empty() {
            game.expect_other_regions();
        }
        if !accounts.are_shared() {
            game.use_local_accounts();
        }

        let region = format!("{}-mud", options.region);
        let mut geo_options = geo::Options::new(&region, options.geo_port, 1);
        geo_options.host = options.geo_host;
        geo_options.advertise = options.geo_advertise;
        // No region stays joined to a game whose port changes at each start.
        geo_options.is_only_region = options.joins.is_empty() && options.geo_port == 0;
        geo_options.joins = options.joins;
        geo_options.data_dir = Some(dir.join("world"));
        let is_open = options.reach == Reach::Anybody;
        geo_options.reach = Reach::of_flags(is_open, options.geo_tls.is_some());
        geo_options.is_private = true;
        geo_options.tls = options.geo_tls;
        let mut geo = geo::Server::start(geo_options).await?;

        let store = WorldStore::new(geo.local());
        outbox.put(&GameMessage::Ready(geo.address().to_string()));
        let event_loop =
            EventLoop::new(game, store, Arc::clone(&accounts), (inbox, outbox)).await?;
        for name in event_loop.game().unregistered_admins() {
            (options.tell_operator)(&format!(
                "To register the administrator {name}, type the code {code}"
            ));
        }
        let migrated = accounts.migrate(&dir, event_loop.game()).await;
        let played = match migrated {
            Ok(()) => tokio::select! {
                played = event_loop.run() => played.map_err(StartError::from),
                () = geo.failed() => Err(Refusal::Gone.into()),
            },
            Err(error) => Err(error),
        };
        geo.stop().await;
        accounts.close().await?;
        played
    })
}
