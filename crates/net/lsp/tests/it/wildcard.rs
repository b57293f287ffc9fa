//! A server on all addresses replies from the one that each client called.

// Only Linux routes all of 127.0.0.0/8 to the loopback interface.
#![cfg(target_os = "linux")]

use std::net::SocketAddr;

use lsp::{Client, Config, Protocol, Server};

use crate::{number, within};

#[tokio::test]
async fn every_local_address_reaches_the_server() {
    within(async {
        for protocol in [Protocol::V1, Protocol::V2] {
            let mut config = Config::default();
            config.core.protocol = protocol;
            let all = SocketAddr::from(([0, 0, 0, 0], 0));
            let server = Server::bind(all, config.clone()).await.unwrap();
            let mut clients = Vec::new();
            for host in 1..=3 {
                let address = SocketAddr::from(([127, 0, 0, host], server.local_addr().port()));
                clients.push(Client::connect(address, config.clone()).await.unwrap());
            }
            for (at, client) in clients.iter().enumerate() {
                client.write(number(at)).await.unwrap();
                let (id, message) = server.read().await.unwrap();
                server.write(id, message.unwrap()).await.unwrap();
                assert_eq!(client.read().await.unwrap(), number(at));
            }
        }
    })
    .await;
}
