//! Requests to the geo store's Redis frontend, on top of arbitrary replicated registers.

use std::sync::Arc;

use bytes::Bytes;
use geo_core::{Horizon, Identity, Incarnation, Key, Origin, Replica, Space, Time};
use geo_redis::{
    Action, Cursors, DEFAULT_USER, KeyCount, Keyspace, Login, Pipeline, Proof, Reclaimer, Route,
    Session, Staged, Users, View,
};
use resp::{Decoder, Encoder, Limits, Request, ValueDecoder};

/// Each request advances the clock by this much.
const STEP_MS: u64 = 10;

struct Region {
    replica: Replica,
    cursors: Cursors,
    session: Session,
    wall_ms: u64,
}

/// Every request must get exactly one well-formed reply, and reclaiming must not change the number
/// of keys. The pseudo-command `REGISTER space name value` stands for a write by another region.
pub(crate) fn run(mut input: &[u8]) {
    let incarnation = Incarnation::new(1);
    let login = Login { name: DEFAULT_USER.into(), proof: Proof::Node };
    let mut region = Region {
        replica: Replica::new(Identity::new("eu", Origin::new(incarnation, 1), 1, 0)),
        cursors: Cursors::default(),
        session: Session::new(1, String::new(), login, Arc::default()),
        wall_ms: 1_800_000_000_000,
    };
    let mut decoder = Decoder::new(Limits::default());
    while let Ok(Some(request)) = decoder.decode(input) {
        input = &input[request.consumed()..];
        region.wall_ms += STEP_MS;
        match request.iter().collect::<Vec<_>>()[..] {
            [] => {}
            [b"REGISTER", [space], name, value] => region.replicate(*space, name, value),
            _ => region.ask(&request),
        }
    }
    let horizon_ms = region.wall_ms - STEP_MS;
    let before = region.batch(key_counts);
    let horizon = Horizon { time_ms: horizon_ms, stamps_ms: horizon_ms, ..Horizon::default() };
    region.batch(|keys| Reclaimer::new(incarnation, 0).step(keys, &horizon));
    assert_eq!(region.batch(key_counts), before);
}

pub(crate) fn samples() -> Vec<Vec<u8>> {
    [
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\n7\r\nPEXPIRE k 5 NX\nINCRBY k -3\nTTL k\nDBSIZE\n",
        "SADD s a b\nPEXPIRE s 1\nSADD s b\nSSCAN s 0 COUNT 1\nSINTER s s\nSREM s b\nDEL s\n",
        "MSET a 1 b 2\nGETEX a PX 9\nGETRANGE b 0 -1\nSCAN 0 MATCH [a-c]* TYPE string\nFLUSHALL\n",
        "HELLO 3 SETNAME x\nCLIENT INFO\nCOMMAND INFO get\nCONFIG GET *\nMULTI\nEXEC\nRESET\n",
        "REGISTER 4 \"\\x00\\xfduGENERATEbob\" \"on nopass ~a* +get (+set %W~b)\"\n\
         ACL LIST\nACL GETUSER bob\nACL DRYRUN bob SET b 1\n",
        "SET k 1\nREGISTER 4 \"\\x00\\xfek\" 12345678\nPTTL k\nREGISTER 1 \"\\x01kwriter\" 12345678\n\
         REGISTER 4 \"\\x00\\xfc\\x01k\" x\nREGISTER 4 \"\\x00\\xfc\\x01kw\" 1234567812345678\n\
         INCR k\nKEYS *\n",
    ]
    .map(|text| text.as_bytes().to_vec())
    .to_vec()
}

impl Region {
    fn replicate(&mut self, space: u8, name: &[u8], value: &[u8]) {
        let space = Space::ALL[usize::from(space) % Space::ALL.len()];
        let [name, value] = [name, value].map(Bytes::copy_from_slice);
        let key = Key { space, name };
        let change = self.replica.write(self.wall_ms, key, Some(value), Time::ZERO);
        self.replica.commit(change);
        let users = Users::read(View::new(&self.replica, self.wall_ms));
        assert!(self.session.refresh(Arc::new(users)));
    }

    fn ask(&mut self, request: &Request<'_>) {
        let mut pipeline = Pipeline::default();
        let route = self.session.route(request, &mut pipeline);
        while pipeline.waiting() > 0 {
            self.batch(|keys| pipeline.run(keys));
            pipeline.commit();
        }
        let mut out = Encoder::new(&mut pipeline.output, self.session.protocol());
        match route {
            Route::Queued => {}
            Route::Error(error) => out.error(&error),
            Route::Local(command) => match self.session.answer(command, request, &mut out) {
                Action::Done | Action::Close => {}
                // The connection answers these.
                _ => return assert!(out.is_empty()),
            },
        }
        let reply = ValueDecoder::new().decode(&mut pipeline.output);
        assert!(matches!(reply, Ok(Some(_))), "{reply:?}");
        assert!(pipeline.output.is_empty());
    }

    fn batch<T>(&mut self, run: impl FnOnce(&mut Keyspace<'_>) -> T) -> T {
        let (mut staged, wall_ms) = (Staged::new(), self.wall_ms);
        let mut keys = Keyspace::new(&mut self.replica, &mut staged, &mut self.cursors, wall_ms);
        let result = run(&mut keys);
        for change in keys.into_changes() {
            self.replica.commit(change);
        }
        result
    }
}

fn key_counts(keys: &mut Keyspace<'_>) -> (usize, usize) {
    let mut count = KeyCount::default();
    loop {
        if let Some(counts) = keys.count_more(&mut count) {
            return counts;
        }
    }
}
