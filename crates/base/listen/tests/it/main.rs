//! A listener survives running out of file descriptors. The test uses them all, so it needs its own
//! process.

use std::fs::File;
use std::time::Duration;

use listen::{Reach, bind};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};
use tokio::time::timeout;

/// Enough for the test, few enough to use them up quickly.
const DESCRIPTORS: u64 = 64;

#[tokio::test]
async fn a_listener_goes_on_when_there_are_file_descriptors_again() {
    let limit = Rlimit { current: Some(DESCRIPTORS), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limit).unwrap();
    let socket = bind("127.0.0.1:0", Reach::ThisMachine).unwrap();
    let address = socket.local_addr();
    let mut listener = socket.listener().unwrap();
    let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let mut hoard: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    client.connect(&address.into()).unwrap();

    let tried = timeout(Duration::from_millis(50), listener.accept()).await;
    assert!(tried.is_err(), "no descriptor is left for {tried:?}");
    hoard.clear();
    let peer = listener.accept().await.peer;
    assert_eq!(Some(peer), client.local_addr().unwrap().as_socket());
}
