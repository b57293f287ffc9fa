//! Users and their permissions, over the frontends of one node and of three.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use kv::client::{Consistency, Expiry, Outcome};
use kv_proto::kv::v1 as pb;
use kv_resp::{Options, RespServer};
use pb::operation::Operation;
use tonic::Code;

use crate::cluster::{TestCluster, n, within};
use crate::frontends::{Client, Frontends, show};

/// Sends lines, and compares each reply with the text after the arrow.
fn talk(client: &mut Client, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (command, expected) = line.split_once(" -> ").expect("an arrow");
        assert_eq!(client.line(command), expected, "{command}");
    }
}

/// Opens a node's RESP frontend.
fn open(cluster: &TestCluster, id: stdx::NodeId) -> RespServer {
    let options = Options { listen: "127.0.0.1:0".to_owned(), ..Options::default() };
    RespServer::start(cluster.handle(id), &options).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn users_may_what_their_rules_say() {
    let frontends = Frontends::open().await;
    let mut admin = frontends.connect();
    talk(
        &mut admin,
        r"
        ACL WHOAMI -> $7 default
        ACL SETUSER ann on >secret ~a:* %R~public +@read +set +acl|whoami +multi +exec -> +OK
        ACL USERS -> *2 $3 ann $7 default
        SET a:1 x -> +OK
        SET public y -> +OK
        ACL DRYRUN ann GET a:1 -> +OK
        ACL DRYRUN ann GET b -> $49 User ann has no permissions to access the 'b' key
        ACL DRYRUN nobody GET b -> -ERR User 'nobody' not found
        ACL DRYRUN ann NOSUCH b -> -ERR Command 'NOSUCH' not found
    ",
    );
    let mut ann = frontends.connect();
    talk(
        &mut ann,
        r"
        AUTH ann wrong -> -WRONGPASS invalid username-password pair or user is disabled.
        AUTH nobody secret -> -WRONGPASS invalid username-password pair or user is disabled.
        GET a:1 -> $1 x
        AUTH ann secret -> +OK
        ACL WHOAMI -> $3 ann
        GET a:1 -> $1 x
        GET public -> $1 y
        GET b -> -NOPERM No permissions to access a key
        MGET a:1 b -> -NOPERM No permissions to access a key
        SET a:2 z -> +OK
        SET public z -> -NOPERM No permissions to access a key
        DEL a:1 -> -NOPERM User ann has no permissions to run the 'del' command
        ACL SETUSER ann +@all -> -NOPERM User ann has no permissions to run the 'acl|setuser' command
        KONTIKI.ONCE t SET a:3 z -> -NOPERM User ann has no permissions to run the 'kontiki.once' command
        MULTI -> +OK
        GET a:1 -> +QUEUED
        DEL a:1 -> -NOPERM User ann has no permissions to run the 'del' command
        EXEC -> -EXECABORT Transaction discarded because of previous errors.
        RESET -> +RESET
        ACL WHOAMI -> $7 default
    ",
    );
    // A pipeline of reads and writes, some of them forbidden.
    ann.line("AUTH ann secret");
    ann.send(b"GET a:1\r\nGET b\r\nSET a:1 w\r\nGET a:1\r\nGET b\r\nSET b 1\r\nGET a:1\r\n");
    let replies: Vec<_> = (0..7).map(|_| show(&ann.receive())).collect();
    let denied = "-NOPERM No permissions to access a key";
    assert_eq!(replies, ["$1 x", denied, "+OK", "$1 w", denied, denied, "$1 w"]);
    let log = admin.line("ACL LOG 1");
    assert!(log.contains("$3 key"), "{log}");
    assert!(!admin.line("ACL LOG").contains("secret"));
    let list = admin.line("ACL LIST");
    assert!(list.contains("$argon2id-sha256$") && !list.contains("secret"), "{list}");
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_has_each_denial_with_its_context() {
    let frontends = Frontends::open().await;
    let (mut admin, mut ann) = (frontends.connect(), frontends.connect());
    talk(&mut admin, "ACL SETUSER ann on nopass ~a:* +@all -> +OK");
    talk(
        &mut ann,
        r"
        AUTH ann any -> +OK
        KONTIKI.ONCE t SET once 1 -> -NOPERM No permissions to access a key
        MULTI -> +OK
        SET a:1 x -> +QUEUED
    ",
    );
    talk(&mut admin, "ACL SETUSER ann resetkeys -> +OK");
    assert!(ann.line("EXEC").starts_with("-EXECABORT"));
    let reply = ann.call(&["EVAL", "return redis.call('get', 'scripted')", "0"]);
    assert!(show(&reply).contains("ACL failure"), "{reply:?}");
    let log = admin.line("ACL LOG");
    for entry in
        ["toplevel $6 object $4 once", "multi $6 object $3 a:1", "lua $6 object $8 scripted"]
    {
        assert!(log.contains(entry), "{entry}: {log}");
    }
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_users_password_is_required_of_every_client() {
    let frontends = Frontends::open().await;
    let (mut admin, mut old) = (frontends.connect(), frontends.connect());
    assert_eq!(old.line("PING"), "+PONG");
    talk(
        &mut admin,
        r"
        ACL SETUSER default off -> -ERR the change would leave no administrator
        ACL SETUSER default resetpass -> -ERR the change would leave no administrator
        ACL SETUSER default >first -> +OK
        PING -> +PONG
        SET k v -> +OK
        ACL DELUSER default -> -ERR The 'default' user cannot be removed
    ",
    );
    // Existing connections are closed, with or without an error reply.
    let rest = old.receive_all();
    assert!(rest.is_empty() || rest.starts_with("-NOAUTH"), "{rest}");
    let mut client = frontends.connect();
    talk(
        &mut client,
        r"
        GET k -> -NOAUTH Authentication required.
        PING -> -NOAUTH Authentication required.
        AUTH wrong -> -WRONGPASS invalid username-password pair or user is disabled.
        AUTH first -> +OK
        GET k -> $1 v
    ",
    );
    let mut client = frontends.connect();
    let hello = client.line("HELLO 3");
    assert!(hello.starts_with("-NOAUTH HELLO must be called"), "{hello}");
    assert!(client.line("HELLO 3 AUTH default first").starts_with('%'));
    // Add a second password and remove the first: clients that used the first are disconnected.
    let mut other = frontends.connect();
    talk(
        &mut admin,
        r"
        ACL SETUSER default >second -> +OK
        ACL SETUSER default <first -> +OK
        ACL SETUSER default <first -> -ERR Error in ACL SETUSER modifier '<(redacted)': The password you are trying to remove from the user does not exist
        PING -> +PONG
    ",
    );
    client.receive_all();
    assert_eq!(other.line("AUTH second"), "+OK");
    // The form in which Redis stores passwords: the SHA-256 of `third`.
    talk(
        &mut admin,
        r"
        ACL SETUSER bob on #21a4c7cb2e7c5de8a2f11a2c6ae1dcd45bc1be0a0c1c4c3a8e4b7a2a6a4f7d1c +get -> +OK
        ACL SETUSER bob #xyz -> -ERR Error in ACL SETUSER modifier '#(redacted)': The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters
        ACL SETUSER bob +nosuch -> -ERR Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL
        ACL DELUSER bob nobody -> :1
    ",
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_connections_create_users_at_once() {
    let frontends = Frontends::open().await;
    let clients = Vec::from_iter((0..60).map(|_| frontends.connect()));
    std::thread::scope(|scope| {
        for (number, mut client) in clients.into_iter().enumerate() {
            scope.spawn(move || talk(&mut client, &format!("ACL SETUSER u{number} on -> +OK")));
        }
    });
    let names = Vec::from_iter((0..60).map(|number| format!("u{number}")));
    talk(&mut frontends.connect(), &format!("ACL DELUSER {} -> :60", names.join(" ")));
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_everywhere_and_stay() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = (1..=3).map(n).find(|id| *id != leader).unwrap();
    let (first, second) = (open(&cluster, follower), open(&cluster, leader));
    let mut admin = Client::connect(first.local_addr());
    talk(
        &mut admin,
        r"
        SET k v -> +OK
        ACL SETUSER root on >r allkeys +@all -> +OK
        ACL SETUSER ann on >a allkeys +get -> +OK
        AUTH root r -> +OK
        ACL SETUSER default off -> +OK
        FLUSHALL -> +OK
        DBSIZE -> :0
        KEYS * -> *0
    ",
    );
    let mut ann = Client::connect(second.local_addr());
    // The leader applies the change first.
    assert_eq!(ann.line("AUTH ann a"), "+OK");
    assert_eq!(ann.line("GET k"), "_");
    assert_eq!(admin.line("ACL DELUSER ann"), ":1");
    // The server closes her connection without waiting for her next command.
    ann.receive_all();
    within("the end of a frontend", first.shutdown()).await;
    within("the end of a frontend", second.shutdown()).await;
    // Simulates a power loss.
    for id in (1..=3).map(n) {
        cluster.kill(id);
    }
    for id in (1..=3).map(n) {
        cluster.start(id).await;
    }
    cluster.leader().await;
    let frontend = open(&cluster, follower);
    let mut client = Client::connect(frontend.local_addr());
    talk(
        &mut client,
        r"
        GET k -> -NOAUTH Authentication required.
        AUTH ann a -> -WRONGPASS invalid username-password pair or user is disabled.
        AUTH root r -> +OK
        ACL USERS -> *2 $7 default $4 root
    ",
    );
    within("the end of a frontend", frontend.shutdown()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returning_node_admits_no_client_before_it_knows_the_users() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let away = (1..=3).map(n).find(|id| *id != leader).unwrap();
    cluster.kill(away);
    let frontend = open(&cluster, leader);
    let mut admin = Client::connect(frontend.local_addr());
    talk(
        &mut admin,
        r"
        SET k v -> +OK
        ACL SETUSER root on >r allkeys +@all -> +OK
        AUTH root r -> +OK
        ACL SETUSER default off -> +OK
    ",
    );
    within("the end of a frontend", frontend.shutdown()).await;
    for id in (1..=3).map(n).filter(|id| *id != away) {
        cluster.kill(id);
    }
    cluster.start(away).await;
    let frontend = open(&cluster, away);
    let mut client = Client::connect(frontend.local_addr());
    assert_eq!(client.line("PING"), "+PONG");
    for command in ["GET k", "SET k w", "AUTH root r", "HELLO 3 AUTH root r"] {
        let refused = client.line(command);
        let expected = "-CLUSTERDOWN this node has not caught up since it started";
        assert!(refused.starts_with(expected), "{command}: {refused}");
    }
    let others = (1..=3).map(n).filter(|id| *id != away);
    for id in others {
        cluster.start(id).await;
    }
    cluster.leader().await;
    // The existing connection works without reconnecting.
    talk(
        &mut client,
        r"
        GET k -> -NOAUTH Authentication required.
        AUTH root r -> +OK
        GET k -> $1 v
    ",
    );
    within("the end of a frontend", frontend.shutdown()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_grants_no_permissions_that_may_be_revoked() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let frontend = open(&cluster, leader);
    let mut ann = Client::connect(frontend.local_addr());
    talk(
        &mut ann,
        r"
        SET k v -> +OK
        ACL SETUSER ann on >a allkeys +@all -> +OK
        AUTH ann a -> +OK
        GET k -> $1 v
    ",
    );
    let others: Vec<_> = (1..=3).map(n).filter(|id| *id != leader).collect();
    for id in &others {
        cluster.kill(*id);
    }
    // The node cannot rule out that the others have revoked ann's permissions meanwhile.
    let refusal = "-CLUSTERDOWN this node cannot confirm that your permissions are current";
    testkit::eventually("a refusal", || ann.line("GET k").starts_with(refusal));
    assert!(ann.line("SET k w").starts_with(refusal));
    for id in others {
        cluster.start(id).await;
    }
    cluster.leader().await;
    assert_eq!(ann.line("GET k"), "$1 v");
    within("the end of a frontend", frontend.shutdown()).await;
}

/// A gRPC client, with credentials or without.
fn grpc_client(frontends: &Frontends, user: Option<(&str, &str)>) -> kv::client::Client {
    let options = kv::client::Options {
        credentials: user.map(|(name, password)| kv::client::Credentials::new(name, password)),
        timeout: Duration::from_secs(5),
        ..kv::client::Options::new([frontends.grpc.to_string()])
    };
    kv::client::Client::new(&options).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_users_call_over_grpc() {
    let frontends = Frontends::open().await;
    let mut admin = frontends.connect();
    let anonymous = grpc_client(&frontends, None);
    let put = anonymous.put("a:1", "x", Expiry::Never).await;
    assert_eq!(put, Outcome::Committed(()));
    talk(
        &mut admin,
        r"
        ACL SETUSER root on >r allkeys allchannels +@all -> +OK
        ACL SETUSER ann on >secret ~a:* +get +set +scan -> +OK
        AUTH root r -> +OK
        ACL SETUSER default off -> +OK
    ",
    );
    let code = |outcome: Outcome<()>| match outcome {
        Outcome::Rejected(failed) => failed.code,
        other => panic!("{other:?}"),
    };
    let refused = code(anonymous.put("a:1", "y", Expiry::Never).await);
    assert_eq!(refused, Code::Unauthenticated);
    let wrong = grpc_client(&frontends, Some(("ann", "wrong")));
    let refused = wrong.get("a:1", Consistency::Stale).await.unwrap_err();
    assert_eq!(refused.code, Code::Unauthenticated);
    let ann = grpc_client(&frontends, Some(("ann", "secret")));
    let found = ann.get("a:1", Consistency::Linearizable).await.unwrap();
    assert_eq!(&found.unwrap().value[..], b"x");
    assert_eq!(ann.put("a:2", "y", Expiry::Never).await, Outcome::Committed(()));
    for outcome in [
        ann.put("b", "y", Expiry::Never).await,
        ann.delete(vec!["a:1".into()]).await.map(drop),
        ann.remove_member(1).await,
        ann.remove_users(vec!["root".to_owned()]).await.map(drop),
    ] {
        assert_eq!(code(outcome), Code::PermissionDenied);
    }
    let listing =
        |prefix: &'static str| kv::client::Listing { prefix: prefix.into(), ..Default::default() };
    assert_eq!(ann.list(&listing("a:")).await.unwrap().entries.len(), 2);
    let refused = ann.list(&listing("a")).await.unwrap_err();
    assert_eq!(refused.code, Code::PermissionDenied);
    // A watch gets an error when its permissions are revoked.
    let mut watch = ann.watch("a:", None);
    watch.next().await.unwrap();
    // A user may change its own password, and nothing else.
    let rules = |rules: &[&'static str]| rules.iter().map(|&it| it.into()).collect();
    let scope = kv::client::UserScope::Present;
    let changed = ann.set_user("ann", rules(&["resetpass", ">next"]), scope);
    assert_eq!(changed.await.committed().unwrap().passwords, 1);
    let refused = within("the end of a watch", watch.next()).await.unwrap_err();
    assert_eq!(refused.code, Code::Unauthenticated);
    let ann = grpc_client(&frontends, Some(("ann", "next")));
    let more = ann.set_user("ann", rules(&["+@all"]), scope).await;
    assert_eq!(code(more.map(drop)), Code::PermissionDenied);
    let root = grpc_client(&frontends, Some(("root", "r")));
    let users = root.users().await.committed().unwrap();
    let names: Vec<_> = users.iter().map(|user| &*user.name).collect();
    assert_eq!(names, ["ann", "default", "root"]);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_operation_fails_no_other_of_its_batch() {
    let frontends = Frontends::open().await;
    let script = "ACL SETUSER ann on >secret ~a:* +get +set -> +OK";
    talk(&mut frontends.connect(), script);
    let operations = ["a:1", "b", "a:2"].map(|key| {
        let key = bytes::Bytes::from(key);
        let put = pb::PutRequest { key: key.clone(), ..pb::PutRequest::default() };
        let get = pb::GetRequest { key, ..pb::GetRequest::default() };
        (Operation::Put(put), Operation::Get(get))
    });
    let (puts, gets): (Vec<_>, Vec<_>) = operations.into_iter().unzip();
    let operations = puts.into_iter().chain(gets).map(Some);
    let operations = operations.map(|operation| pb::Operation { operation });
    let ann = grpc_client(&frontends, Some(("ann", "secret")));
    let results = ann.batch(operations.collect()).await.committed().unwrap();
    let codes = results.into_iter().map(|it| match it.result.unwrap() {
        pb::operation_result::Result::Failure(failure) => Code::from(failure.code),
        _ => Code::Ok,
    });
    let expected = [Code::Ok, Code::PermissionDenied, Code::Ok].repeat(2);
    assert_eq!(codes.collect::<Vec<_>>(), expected);
    talk(&mut frontends.connect(), "EXISTS a:1 a:2 b -> :2");
    // As in Redis, `get` does not reveal the names of keys.
    let listing = kv::client::Listing { prefix: "a:".into(), ..Default::default() };
    assert_eq!(ann.list(&listing).await.unwrap_err().code, Code::PermissionDenied);
    assert_eq!(ann.watch("a:", None).next().await.unwrap_err().code, Code::PermissionDenied);
    frontends.close().await;
}

fn fetch(address: SocketAddr, path: &str, header: &str) -> String {
    testkit::http::get(address.port(), path, header).lines().next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_users_ask_over_http_and_in_lines() {
    let frontends = Frontends::open().await;
    assert_eq!(fetch(frontends.http, "/metrics", ""), "HTTP/1.1 200 OK");
    let mut admin = frontends.connect();
    talk(
        &mut admin,
        r"
        ACL SETUSER root on >r:r allkeys allchannels +@all -> +OK
        ACL SETUSER ann on >a ~a* +get +append -> +OK
        AUTH root r:r -> +OK
        ACL SETUSER default off -> +OK
    ",
    );
    // root:r:r and ann:a
    let (root, ann) =
        ("Authorization: Basic cm9vdDpyOnI=\r\n", "authorization: basic YW5uOmE=\r\n");
    for (path, header, status) in [
        ("/metrics", "", "HTTP/1.1 401 Unauthorized"),
        ("/", ann, "HTTP/1.1 403 Forbidden"),
        ("/metrics", root, "HTTP/1.1 200 OK"),
        ("/healthz", "", "HTTP/1.1 200 OK"),
        ("/readyz", "", "HTTP/1.1 200 OK"),
    ] {
        assert_eq!(fetch(frontends.http, path, header), status, "{path}");
    }
    let mut line = TcpStream::connect(frontends.line.local_addr()).unwrap();
    let requests = "Get:a1\nAuth:ann:wrong\nAuth:ann:a\nPut:a1:x\nPut:b1:x\nGet:a1\nDelete:a1\n\
        Auth:root:r:r\nPut:b1:y\nGet:b1\n";
    line.write_all(requests.as_bytes()).unwrap();
    line.shutdown(Shutdown::Write).unwrap();
    let mut answers = String::new();
    line.read_to_string(&mut answers).unwrap();
    assert_eq!(
        answers.lines().collect::<Vec<_>>(),
        [
            "ERR line 1, authentication required; send Auth with your name and password",
            "ERR line 2, invalid user name or password",
            "ERR line 5, user ann has no permission to run 'append' with one of these keys",
            "a1:x",
            "ERR line 7, user ann has no permission to run 'del'",
            "b1:y",
        ]
    );
    frontends.close().await;
}
