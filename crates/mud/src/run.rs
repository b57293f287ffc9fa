//! One run of the game: its store and its loop, without the doors.

use std::os::unix::net::UnixStream;
use std::sync::Arc;

use listen::Boxed;
use mud_core::Game;

use crate::accounts::Accounts;
use crate::heart::Heart;
use crate::host::StartError;
use crate::keeper::Keeper;
use crate::link::{News, ends};
use crate::server::Options;

/// Plays until whoever is at the other end of `link` has it end, or is gone.
///
/// # Errors
///
/// When a store can't be opened or closed, or is gone.
///
/// # Panics
///
/// When the options name no directory.
#[must_use]
pub fn run(options: Options, link: UnixStream) -> Boxed<'static, Result<(), StartError>> {
    Box::pin(async move {
        link.set_nonblocking(true)?;
        let (inbox, mut outbox) = ends(tokio::net::UnixStream::from_std(link)?);
        let dir = options
            .data_dir
            .expect("whoever starts a run says where everything is kept");
        let is_first_start = !dir.join("world").exists();
        let accounts = Arc::new(Accounts::open(options.accounts, &dir, is_first_start).await?);

        let mut game = Game::new(
            options.world,
            &options.region,
            &options.admins,
            crate::random()?,
        );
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
        geo_options.joins = options.joins;
        geo_options.data_dir = Some(dir.join("world"));
        geo_options.reach = options.reach;
        let geo = geo::Server::start(geo_options).await?;

        let keeper = Keeper::new(geo.local());
        outbox.put(&News::Ready(geo.address().to_string()));
        let heart = Heart::new(game, keeper, Arc::clone(&accounts), (inbox, outbox)).await?;
        let played = heart.run().await;
        geo.stop().await;
        accounts.close().await?;
        Ok(played?)
    })
}
