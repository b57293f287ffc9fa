//! Selecting connections by their properties, and closing idle ones.

use std::net::SocketAddr;

use testkit::{Redis, peers};

use super::{Client, Site};
use crate::cluster::n;

/// The first request of each line sets up a connection with that name.
const CLIENTS: [&str; 4] = [
    "CLIENT SETNAME a \n CLIENT SETINFO lib-name x \n CLIENT SETINFO lib-ver 1 \n SELECT 2",
    "CLIENT SETNAME b \n CLIENT SETINFO lib-name x \n CLIENT CAPA other REDIRECT \n AUTH app x",
    "CLIENT SETNAME c \n CLIENT NO-EVICT on \n CLIENT NO-TOUCH on \n CLIENT CAPA other",
    "CLIENT SETNAME d \n SUBSCRIBE channel",
];

/// Requests of the client `e`, and the names that they list or their replies. `@a` is an id.
const CASES: &str = "LIST => abcde|LIST SKIPME yes => abcd|LIST NAME b => b|LIST NOT-NAME b => acde\
    |LIST NAME a NAME b => b|LIST LIB-NAME x => ab|LIST LIB-NAME x NOT-LIB-VER 1 => b\
    |LIST not-lib-name x => cde|LIST LIB-VER 1 => a|LIST DB 2 => a|LIST NOT-DB 0 => a\
    |LIST USER app => b|LIST NOT-USER app => acde|LIST CAPA r => b|LIST NOT-CAPA r => acde\
    |LIST FLAGS eT => c|LIST FLAGS eP => |LIST FLAGS N => abe|LIST NOT-FLAGS P => abce\
    |LIST TYPE pubsub => d|LIST NOT-TYPE normal => d|LIST TYPE primary => |LIST ID @a @c => ac\
    |LIST ID @a ID @d TYPE normal => a|LIST NOT-ID @a @b => cde|LIST IP 127.0.0.1 => abcde\
    |LIST IP 127.0.0 => |LIST NOT-IP 127.0.0.1 => |LIST ADDR x => |LIST NOT-LADDR x => abcde\
    |LIST MAXAGE 9999 => |LIST IDLE 9999 => |LIST ID 1 x => -ERR syntax error\
    |LIST ID 0 => -ERR client-id should be greater than 0|LIST NAME => -ERR syntax error\
    |LIST IDLE 0 => -ERR idle should be greater than 0|LIST NOT-IDLE 1 => -ERR syntax error\
    |LIST MAXAGE x => -ERR maxage is not an integer or out of range\
    |LIST NOT-DB 16 => -ERR NOT-DB number should be between 0 and 15\
    |LIST FLAGS Z => -ERR Unknown flags found in the provided filter: Z\
    |LIST NOT-CAPA x => -ERR Unknown capa found in the NOT-CAPA filter: x\
    |LIST NOT-USER none => -ERR No such user 'none'|LIST SKIPME x => -ERR syntax error\
    |KILL NAME e => 0|KILL LIB-NAME x DB 0 => 1|KILL ID @c @d => 2|KILL NOT-DB 0 => 1";

async fn check_filters(address: SocketAddr) {
    let mut operator = Client::connect(address).await;
    assert_eq!(operator.retry("ACL SETUSER app on nopass +@all").await, "OK");
    operator.call("CLIENT SETNAME e").await;
    let (mut clients, mut cases) = (Vec::new(), CASES.to_owned());
    for (requests, name) in CLIENTS.into_iter().zip('a'..) {
        let mut client = Client::connect(address).await;
        cases = cases.replace(&format!("@{name}"), &client.call("CLIENT ID").await);
        for request in requests.lines() {
            assert!(!client.call(request).await.starts_with('-'), "{request}");
        }
        clients.push(client);
    }
    for (request, expected) in cases.split('|').map(|it| it.split_once(" => ").unwrap()) {
        let mut reply = operator.call(&format!("CLIENT {request}")).await;
        if reply.starts_with("id=") {
            let names = reply.split(' ').filter_map(|field| field.strip_prefix("name="));
            let mut names = Vec::from_iter(names);
            names.sort_unstable();
            reply = names.concat();
        }
        assert_eq!(reply, expected, "{request}");
    }
    for client in &mut clients {
        assert_eq!(client.try_next().await, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_are_filtered_as_in_valkey() {
    let site = Site::of(1).await;
    check_filters(site.servers[&n(1)].local_addr()).await;
    if let Some(program) = peers::valkey() {
        let valkey = Redis::start_program(&program, &[]);
        check_filters(valkey.address()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_kills_the_clients_that_it_names_at_several_nodes() {
    let site = Site::of(3).await;
    let (mut operator, mut clients, mut ids) = (site.connect(n(1)).await, Vec::new(), Vec::new());
    for node in [1, 2, 2, 3] {
        let mut client = site.connect(n(node)).await;
        client.call("CLIENT SETNAME worker").await;
        ids.push(client.call("CLIENT ID").await);
        clients.push(client);
    }
    let are_listed = async || operator.call("CLIENT LIST NAME worker").await.lines().count() == 4;
    testkit::clock::eventually(testkit::DEADLINE, "all clients", are_listed).await;
    assert_eq!(operator.call(&format!("CLIENT KILL ID {}", ids.join(" "))).await, "4");
    for client in &mut clients {
        assert_eq!(client.try_next().await, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_timeout_closes_idle_connections_but_not_blocked_or_subscribed_ones() {
    let site = Site::of(1).await;
    let (mut blocked, mut subscriber) = (site.connect(n(1)).await, site.connect(n(1)).await);
    subscriber.call("SUBSCRIBE channel").await;
    blocked.send("BLPOP list 0").await;
    let mut idle = site.connect(n(1)).await;
    idle.until("CLIENT LIST", "flags=b").await;
    assert_eq!(idle.call("CONFIG SET timeout 1").await, "OK");
    assert_eq!(idle.try_next().await, None);

    let mut writer = site.connect(n(1)).await;
    assert_eq!(writer.call("CONFIG GET timeout").await, "[timeout 1]");
    writer.call("CONFIG SET timeout 0").await;
    assert_eq!(writer.call("PUBLISH channel x").await, "1");
    writer.write("RPUSH list x").await;
    assert_eq!(blocked.next().await, "[list x]");
    assert_eq!(blocked.call("PING").await, "PONG");
}
