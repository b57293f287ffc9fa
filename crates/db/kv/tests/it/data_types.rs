//! Node support for hashes and `SORT`: a clock that advances while the node is idle, and ACLs.

use testkit::eventually;

use crate::frontends::{Client, Frontends};

fn expect(client: &mut Client, script: &str) {
    for line in script.lines() {
        let (request, reply) = line.trim().split_once(" => ").unwrap();
        assert_eq!(client.line(request), reply, "{request}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_expire_while_nothing_is_written() {
    let node = Frontends::open().await;
    let mut client = node.connect();
    expect(&mut client, "HSETEX slow EX 3600 FIELDS 1 a 1 => :1");
    let first = client.line("HPTTL slow FIELDS 1 a");
    eventually("the time to live falls", || client.line("HPTTL slow FIELDS 1 a") != first);
    expect(
        &mut client,
        "HSETEX slow PX 50 FIELDS 1 b 2 => :1
         HSETEX fast PX 50 FIELDS 1 b 2 => :1",
    );
    eventually("the last field takes its key with it", || client.line("EXISTS fast") == ":0");
    expect(&mut client, "HKEYS slow => *1 $1 a");
    node.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bitfield_needs_permission_to_write_only_if_it_writes() {
    let node = Frontends::open().await;
    expect(
        &mut node.connect(),
        "SET bits a => +OK
         ACL SETUSER reader on nopass %R~* +@all => +OK
         ACL SETUSER writer on nopass %W~* +@all => +OK
         AUTH reader any => +OK
         BITFIELD bits OVERFLOW SAT GET u8 0 => *1 :97
         BITFIELD bits GET u8 0 set u8 0 1 => -NOPERM No permissions to access a key
         BITFIELD bits INCRBY u8 0 1 => -NOPERM No permissions to access a key
         AUTH writer any => +OK
         BITFIELD bits GET u8 0 => -NOPERM No permissions to access a key",
    );
    node.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_inside_multi_aborts_the_transaction() {
    let node = Frontends::open().await;
    expect(
        &mut node.connect(),
        "MULTI => +OK
         KONTIKI.LOCK l me 1000 => -ERR KONTIKI.LOCK inside MULTI is not allowed: it may wait
         SET a 1 => +QUEUED
         EXEC => -EXECABORT Transaction discarded because of previous errors.
         EXISTS a => :0",
    );
    node.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_patterns_of_sort_need_permission_to_read_every_key() {
    let node = Frontends::open().await;
    expect(
        &mut node.connect(),
        "SET secret x => +OK
         RPUSH own:list secret => :1
         ACL SETUSER limited on nopass ~own:* +@all => +OK
         ACL SETUSER reader on nopass ~own:* %R~* +@all => +OK
         AUTH limited any => +OK
         SORT own:list BY nosort GET # => *1 $6 secret
         SORT own:list BY nosort GET * => -NOPERM No permissions to access a key
         SORT_RO own:list BY *->field => -NOPERM No permissions to access a key
         SORT own:list ALPHA STORE secret => -NOPERM No permissions to access a key
         AUTH reader any => +OK
         SORT own:list BY nosort GET * => *1 $1 x",
    );
    node.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_only_write_can_set_and_expire_hash_fields() {
    let node = Frontends::open().await;
    expect(
        &mut node.connect(),
        "ACL SETUSER writer on nopass %W~* +@all => +OK
         AUTH writer any => +OK
         HSETEX h FIELDS 1 f v => :1
         HEXPIRE h 100 FIELDS 1 f => *1 :1
         HPERSIST h FIELDS 1 f => *1 :1
         HGETEX h FIELDS 1 f => -NOPERM No permissions to access a key",
    );
    node.close().await;
}
