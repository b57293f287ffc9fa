//! A client whose address changes between its Connect and its first packet.

use std::net::SocketAddr;

use lsp_core::Event;

use crate::v2::net::{Net, SERVER, ms, v2};

// spec: LSP2-7.3
#[test]
fn a_client_may_move_right_after_the_handshake() {
    let mut net = Net::new(v2(), 1);
    let node = net.dial(v2());
    let (first, second) = (net.nodes[node].address, SocketAddr::from(([10, 9, 9, 9], 5_000)));
    // A NAT that gives everything after the Connect another source address.
    net.tap = Some(Box::new(move |_, packet| {
        if packet.from == first {
            packet.from = second;
        } else if packet.to == second {
            packet.to = first;
        }
        true
    }));
    let deadline = net.now.after(ms(1_000));
    assert!(net.run(deadline, |net| net.has(SERVER, Event::Connected)));
    let (_, handle, _) = net.nodes[SERVER].events[0];
    net.write(node, Net::HANDLE, "up");
    net.write(SERVER, handle, "down");
    net.pass(ms(1_000));
    assert_eq!(net.read(SERVER, handle).unwrap().unwrap(), "up");
    assert_eq!(net.read(node, Net::HANDLE).unwrap().unwrap(), "down");
    assert_eq!(net.nodes[SERVER].endpoint.remote(handle), Some(second));
}
