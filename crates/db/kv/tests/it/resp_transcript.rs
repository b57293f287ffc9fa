//! The reply to every command, as session transcripts. Commands that Redis also has reply as Redis
//! does: `differential` compares them where `redis-server` is installed.

use crate::frontends::{Client, Frontends, show};

/// Runs a script of requests, each followed by `=> ` and the expected reply.
fn play(client: &mut Client, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (request, expected) = line.split_once(" => ").expect("a line is `request => reply`");
        assert_eq!(client.line(request), expected, "{request}");
    }
}

/// As in Redis 8.4.
#[tokio::test(flavor = "multi_thread")]
async fn values_and_digests_are_compared() {
    let frontends = Frontends::open().await;
    play(
        &mut frontends.connect(),
        r#"
        SET d "Hello world" => +OK
        DIGEST d => $16 b6acb9d84a38ff74
        DIGEST missing => _
        SET d a IFEQ other => _
        SET d a IFDEQ b6acb9d84a38ff74 => +OK
        SET d b IFDNE E6C632B61E964E1F => _
        SET d b IFNE a => _
        SET d b IFNE x GET => $1 a
        SET d c IFEQ x GET => $1 b
        SET missing v IFEQ v => _
        SET missing v IFDEQ b6acb9d84a38ff74 => _
        SET made v IFNE v => +OK
        SET d c IFEQ => -ERR syntax error
        SET d c IFEQ b NX => -ERR syntax error
        SET d c IFDEQ 0 => -ERR must be exactly 16 hexadecimal characters
        SET d c IFDNE +23456789abcdef0 => -ERR must be exactly 16 hexadecimal characters
        SET d c EX 100 IFEQ b => +OK
        TTL d => :100
        DELEX d IFEQ b => :0
        DELEX d IFNE c => :0
        DELEX d IFDNE 0000000000000000 => :1
        DELEX d IFNE c => :0
        DELEX made => :1
        DELEX d IFEQ => -ERR wrong number of arguments for 'delex' command
        DELEX d NX c => -ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE
        "#,
    );
    frontends.close().await;
}

/// As in Redis 8.8.
#[tokio::test(flavor = "multi_thread")]
async fn several_strings_share_a_condition_and_a_deadline() {
    let frontends = Frontends::open().await;
    play(
        &mut frontends.connect(),
        "
        MSETEX 0 a b => -ERR invalid numkeys value
        MSETEX 2 a b c => -ERR wrong number of key-value pairs
        MSETEX 1 a b NX XX => -ERR syntax error
        MSETEX 1 a b KEEPTTL EX 4 => -ERR syntax error
        MSETEX 1 a b EX => -ERR syntax error
        MSETEX 1 a b EX 0 => -ERR invalid expire time in 'msetex' command
        MSETEX 1 a b PX 9223372036854775807 => -ERR invalid expire time in 'msetex' command
        RPUSH a item => :1
        MSETEX 1 a b XX XX EX 5 EXAT 5 => -ERR syntax error
        MSETEX 1 a b XX XX EXAT 5 EXAT 4102444800 => :1
        MSETEX 2 a x c d NX => :0
        MSETEX 2 a x c d XX => :0
        GET a => $1 b
        MSETEX 2 a x c d KEEPTTL => :1
        EXPIRETIME a => :4102444800
        TTL c => :-1
        MSETEX 1 a y => :1
        TTL a => :-1
        MSETEX 1 c e EX 900 => :1
        PERSIST c => :1
        MSETEX 2 a b e f PXAT 1 => :1
        EXISTS a e => :0
        MSETEX 2 z 1 z 2 NX => :1
        DELIFEQ z 1 => :0
        DELIFEQ z 2 => :1
        ",
    );
    frontends.close().await;
}

/// As in Redis 8.8.
#[tokio::test(flavor = "multi_thread")]
async fn entries_are_deleted_with_or_without_their_references() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    for id in 1..=8 {
        client.line(&format!("XADD s {id}-1 f v"));
    }
    play(
        &mut client,
        "
        XDELEX s IDS 0 1 => -ERR Number of IDs must be a positive integer
        XDELEX s IDS 2 1 => -ERR The `numids` parameter must match the number of arguments
        XDELEX s ACKED DELREF IDS 1 9 => -ERR syntax error
        XDELEX s IDS 2 8-1 x => -ERR Invalid stream ID specified as stream command argument
        XDELEX missing IDS 1 x => *1 :-1
        XDELEX s IDS 1 8-1 ACKED => *1 :1
        XACKDEL s g IDS 1 1-1 => *1 :-1
        XGROUP CREATE s g 0 => +OK
        XGROUP CREATE s h 0 => +OK
        ",
    );
    client.line("XREADGROUP GROUP g c COUNT 5 STREAMS s >");
    client.line("XREADGROUP GROUP h c COUNT 2 STREAMS s >");
    play(
        &mut client,
        "
        XDELEX s ACKED IDS 5 1-1 3-1 7-1 0-5 9-9 => *5 :2 :2 :2 :-1 :2
        XACKDEL s g ACKED IDS 4 1-1 3-1 7-1 1-1 => *4 :2 :2 :-1 :-1
        XACKDEL s h ACKED IDS 1 1-1 => *1 :1
        XDELEX s IDS 2 2-1 2-1 => *2 :1 :-1
        XACKDEL s g ACKED IDS 1 2-1 => *1 :2
        XDELEX s DELREF IDS 1 2-1 => *1 :-1
        XACK s h 2-1 => :0
        XDEL s 4-1 => :1
        XACKDEL s g IDS 1 4-1 => *1 :1
        XACKDEL s g DELREF IDS 1 5-1 => *1 :1
        XLEN s => :3
        ",
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strings_counters_and_keys() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    play(
        &mut client,
        r#"
        SET k v => +OK
        GET k => $1 v
        GET missing => _
        SET k w NX => _
        SET k w XX GET => $1 v
        SET new x XX => _
        SET k v EX 0 => -ERR invalid expire time in 'set' command
        SET k v EX => -ERR syntax error
        SET k v EX 10 PX 10 => -ERR syntax error
        SET k v NX XX => -ERR syntax error
        SET k v EX ten => -ERR value is not an integer or out of range
        SET k v EX 100 => +OK
        SET k w KEEPTTL => +OK
        TTL k => :100
        PERSIST k => :1
        TTL k => :-1
        TTL missing => :-2
        SETNX k x => :0
        SETNX n x => :1
        GETSET n y => $1 x
        GETDEL n => $1 y
        GETDEL n => _
        APPEND s Hello => :5
        APPEND s " World" => :11
        STRLEN s => :11
        GETRANGE s 0 4 => $5 Hello
        SUBSTR s -5 -1 => $5 World
        SETRANGE s 6 Redis => :11
        GET s => $11 Hello Redis
        SETRANGE s -1 x => -ERR offset is out of range
        INCR c => :1
        INCRBY c 41 => :42
        DECR c => :41
        DECRBY c -9223372036854775808 => -ERR decrement would overflow
        INCR s => -ERR value is not an integer or out of range
        SET c 9223372036854775807 => +OK
        INCR c => -ERR increment or decrement would overflow
        SET f 10.5 => +OK
        INCRBYFLOAT f 0.1 => $4 10.6
        INCRBYFLOAT f abc => -ERR value is not a valid float
        MSET a 1 b 2 => +OK
        MSET a 1 b => -ERR wrong number of arguments for 'mset' command
        MSETNX a 1 z 2 => :0
        MGET a b z => *3 $1 1 $1 2 _
        EXISTS a a z => :2
        TYPE a => +string
        TYPE z => +none
        TOUCH a z => :1
        RENAME a q => +OK
        RENAME a q => -ERR no such key
        RENAMENX b q => :0
        OBJECT ENCODING c => $3 int
        OBJECT ENCODING f => $6 embstr
        DEL q b z => :2
        UNLINK f => :1
        "#,
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_is_kept_and_keys_go_away() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    play(
        &mut client,
        "
        SET k v => +OK
        EXPIRE k 100 => :1
        EXPIRE k 50 GT => :0
        EXPIRE k 200 GT => :1
        EXPIRE k 100 NX => :0
        EXPIRE k 100 LT => :1
        EXPIRE k 10 NX XX => -ERR NX and XX, GT or LT options at the same time are not compatible
        EXPIRE k 10 GT LT => -ERR GT and LT options at the same time are not compatible
        EXPIRE k 10 FOO => -ERR Unsupported option FOO
        TTL k => :100
        GETEX k PERSIST => $1 v
        TTL k => :-1
        EXPIREAT k 9999999999 => :1
        EXPIRETIME k => :9999999999
        PEXPIRETIME k => :9999999999000
        PEXPIREAT k 1 => :1
        EXISTS k => :0
        SETEX k 0 v => -ERR invalid expire time in 'setex' command
        PSETEX k 100000 v => +OK
        EXPIRE k -1 => :1
        GET k => _
        SET k v PX 1 => +OK
        ",
    );
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
    while client.line("GET k") != "_" {
        assert!(std::time::Instant::now() < deadline, "the key did not expire");
    }
    assert_eq!(client.line("DBSIZE"), ":0");
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scanning_finds_every_key_once() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    for index in 0..1_000 {
        assert_eq!(client.line(&format!("SET key:{index} x")), "+OK");
    }
    assert_eq!(client.line("SET other x"), "+OK");
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let reply = client.call(&["SCAN", &cursor, "MATCH", "key:*", "COUNT", "50"]);
        let resp::Value::Array(parts) = reply else { panic!("SCAN answers with an array") };
        let [resp::Value::Bulk(next), resp::Value::Array(keys)] = parts.as_slice() else {
            panic!("SCAN answers with a cursor and keys");
        };
        found.extend(keys.iter().map(show));
        cursor = String::from_utf8(next.to_vec()).unwrap();
        if cursor == "0" {
            break;
        }
    }
    found.sort();
    found.dedup();
    assert_eq!(found.len(), 1_000);
    play(
        &mut client,
        "
        SCAN x => -ERR invalid cursor
        SCAN 0 COUNT 0 => -ERR syntax error
        SCAN 0 TYPE list COUNT 100000 => *2 $1 0 *0
        KEYS oth* => *1 $5 other
        DBSIZE => :1001
        FLUSHALL => +OK
        RANDOMKEY => _
        DBSIZE => :0
        ",
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_and_operators() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    play(
        &mut client,
        r#"
        PING => +PONG
        PING hello => $5 hello
        PING a b => -ERR wrong number of arguments for 'ping' command
        ECHO "a b" => $3 a b
        SELECT 0 => +OK
        SELECT 16 => -ERR DB index is out of range
        SELECT x => -ERR value is not an integer or out of range
        AUTH x => -ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?
        AUTH somebody x => -WRONGPASS invalid username-password pair or user is disabled.
        CLIENT SETNAME me => +OK
        CLIENT GETNAME => $2 me
        CLIENT SETNAME "a b" => -ERR Client names cannot contain spaces, newlines or special characters.
        CLIENT SETINFO LIB-NAME test => +OK
        CLIENT MAINT_NOTIFICATIONS ON => -ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP.
        CLIENT NO-EVICT ON => +OK
        CLIENT KILL 1.2.3.4:5 => -ERR No such client
        CLIENT KILL ID 999 => :0
        HELLO 4 => -NOPROTO unsupported protocol version
        HELLO 2 FOO => -ERR Syntax error in HELLO option 'FOO'
        RESET => +RESET
        CLIENT GETNAME => _
        CONFIG GET appendonly => *2 $10 appendonly $3 yes
        CONFIG SET save 60 => -ERR CONFIG SET failed (possibly related to argument 'save') - can't set immutable config
        CONFIG SET nosuch 1 => -ERR Unknown option or number of arguments for CONFIG SET - 'nosuch'
        CONFIG RESETSTAT => +OK
        COMMAND GETKEYS MSET a 1 b 2 => *2 $1 a $1 b
        COMMAND GETKEYS PING => -ERR The command has no key arguments
        COMMAND INFO nosuch => *1 _
        WAIT 0 0 => :0
        WAITAOF 1 0 0 => *2 :1 :0
        WAITAOF 2 0 0 => -ERR value is out of range, value must between 0 and 1
        WAITAOF 1 -1 0 => -ERR value is out of range, must be positive
        WAITAOF 1 0 -1 => -ERR timeout is negative
        CONFIG SET slowlog-log-slower-than -1 => +OK
        SLOWLOG RESET => +OK
        SLOWLOG GET => *0
        SLOWLOG LEN => :0
        LATENCY LATEST => *0
        CLUSTER KEYSLOT foo => :12182
        CLUSTER COUNTKEYSINSLOT 0 => :0
        READONLY => +OK
        OBJECT FREQ nosuch => _
        MEMORY USAGE nosuch => _
        OBJECT => -ERR wrong number of arguments for 'object' command
        DEBUG SLEEP 0.001 => +OK
        HELLO 3 => %7 $6 server $5 redis $7 version $5 7.4.0 $5 proto :3 $2 id :1 $4 mode $10 standalone $4 role $6 master $7 modules *0
        CONFIG GET appendonly => %1 $10 appendonly $3 yes
        GET nosuch => _
        "#,
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_run_at_one_moment_or_not_at_all() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    play(
        &mut client,
        "
        EXEC => -ERR EXEC without MULTI
        DISCARD => -ERR DISCARD without MULTI
        MULTI => +OK
        MULTI => -ERR MULTI calls can not be nested
        SET a 1 => +QUEUED
        INCR a => +QUEUED
        GET a => +QUEUED
        MGET a b => +QUEUED
        PING => +QUEUED
        INCRBY a x => +QUEUED
        EXEC => *6 +OK :2 $1 2 *2 $1 2 _ +PONG -ERR value is not an integer or out of range
        MULTI => +OK
        SET a 5 => +QUEUED
        GET => -ERR wrong number of arguments for 'get' command
        EXEC => -EXECABORT Transaction discarded because of previous errors.
        GET a => $1 2
        MULTI => +OK
        SET a 6 => +QUEUED
        EXEC now => -EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command
        GET a => $1 2
        MULTI => +OK
        SET a 6 => +QUEUED
        KONTIKI.FENCE lock x EXEC => -EXECABORT Transaction discarded because of: value is not an integer or out of range
        GET a => $1 2
        MULTI => +OK
        SET a 6 => +QUEUED
        DISCARD => +OK
        GET a => $1 2
        MULTI => +OK
        STRLEN a => +QUEUED
        DBSIZE => +QUEUED
        EXEC => *2 :1 :1
        MULTI => +OK
        SET a 7 => +QUEUED
        KEYS * => +QUEUED
        FLUSHALL => +QUEUED
        KEYS * => +QUEUED
        SET a 2 => +QUEUED
        EXEC => *5 +OK *1 $1 a +OK *0 +OK
        GET a => $1 2
        MULTI => +OK
        SET a 3000 EX 100 => +QUEUED
        TTL a => +QUEUED
        STRLEN a => +QUEUED
        GETRANGE a 0 0 => +QUEUED
        EXISTS a a b => +QUEUED
        DBSIZE => +QUEUED
        DEL a => +QUEUED
        TTL a => +QUEUED
        OBJECT ENCODING a => +QUEUED
        DBSIZE => +QUEUED
        SET a 2 => +QUEUED
        EXEC => *11 +OK :100 :4 $1 3 :2 :1 :1 :-2 _ :0 +OK
        MULTI => +OK
        EXEC => *0
        WATCH => -ERR wrong number of arguments for 'watch' command
        MULTI => +OK
        WATCH a => -ERR WATCH inside MULTI is not allowed
        EXEC => *0
        ",
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_client_is_gone_and_the_killer_may_be_itself() {
    let frontends = Frontends::open().await;
    let (mut victim, mut killer) = (frontends.connect(), frontends.connect());
    let id = victim.line("CLIENT ID");
    let id = id.trim_start_matches(':');
    assert_eq!(killer.line(&format!("CLIENT KILL ID {id}")), ":1");
    assert_eq!(victim.receive_all(), "");
    let own = killer.line("CLIENT ID");
    let own = own.trim_start_matches(':').to_owned();
    assert_eq!(killer.line(&format!("CLIENT KILL ID {own} SKIPME yes")), ":0");
    assert_eq!(killer.line(&format!("CLIENT KILL ID {own} SKIPME no")), ":1");
    assert_eq!(killer.receive_all(), "");
    frontends.close().await;
}
