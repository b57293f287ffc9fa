//! Scripts and function libraries in backups.

use kv::client::{RestoreOutcome, RestoreStep};
use kv_resp::Options;

use super::Client;
use crate::shard_backups::{Served, back_up, step};
use crate::topology::listen;

/// Loads a library with one function of the same name, which uses Valkey's name for the API.
async fn load(client: &mut Client, name: &str, text: &str) {
    let source = format!(
        "#!lua name={name}
        server.register_function('{name}', function() return server.call('echo', '{text}') end)"
    );
    client.send_words(&["FUNCTION", "LOAD", &source]).await;
    client.expect(&[name]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_adds_the_backups_code_to_the_clusters() {
    let (old, new) = (Served::start(1, 1).await, Served::start(1, 1).await);
    let servers = [&old, &new].map(|it| listen(it.handle(), Options::default()));
    let mut source = Client::connect(servers[0].local_addr()).await;
    let mut target = Client::connect(servers[1].local_addr()).await;
    load(&mut source, "both", "backup").await;
    load(&mut source, "moved", "backup").await;
    let script = ["SCRIPT", "LOAD", "return server.call('get', 'k')"];
    source.send_words(&script).await;
    let sha = source.next().await;
    source.write("SET k v").await;
    load(&mut target, "both", "cluster").await;
    load(&mut target, "own", "cluster").await;
    let clash = "#!lua name=first\nredis.register_function('moved', function() return 1 end)";
    target.send_words(&["FUNCTION", "LOAD", clash]).await;
    target.expect(&["first"]).await;
    assert_eq!(target.retry("FCALL both 0").await, "cluster");

    let backup = back_up(&old.client).await;
    backup.begin(&new.client, 1).await;
    let end = RestoreStep::End(backup.count);
    assert_eq!(step(&new.client, 1, end).await.0, RestoreOutcome::Done);
    assert_eq!(target.retry("FCALL both 0").await, "backup");
    assert_eq!(target.retry("FCALL moved 0").await, "backup");
    assert_eq!(target.retry("FUNCTION LIST LIBRARYNAME first").await, "[]");
    assert_eq!(target.retry("FCALL own 0").await, "cluster");
    assert_eq!(target.retry(&format!("EVALSHA {sha} 0")).await, "v");
}
