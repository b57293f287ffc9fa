//! A slow script runs on a copy of the keyspace, and is atomic all the same.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use geo_redis::{DEFAULT_USER, Login, Pipeline, Proof, Route, ScriptCall, Session, Settings};
use resp::{Decoder, Encoder, Limits, Protocol};

use crate::region::Region;

/// Stands in for a slow script that increments `k`, copies it to `copy` and returns it.
fn increment_and_copy(call: &mut ScriptCall<'_, '_, '_>) {
    let (mut sandbox, mut reply) = (call.lend(None), BytesMut::new());
    sandbox.call(b"INCR k\r\n", &mut Encoder::new(&mut reply, Protocol::Resp2)).unwrap();
    let (set, mut ok) = ([b"SET copy ", &reply[1..]].concat(), BytesMut::new());
    sandbox.call(&set, &mut Encoder::new(&mut ok, Protocol::Resp2)).unwrap();
    call.take_back(&mut sandbox);
    if call.may_defer() {
        call.defer();
    } else {
        call.out().raw(&reply);
    }
}

#[test]
fn a_slow_script_runs_again_only_if_another_client_has_changed_what_it_read() {
    for (meanwhile, expected, expected_runs) in [("SET other v", 6, 2), ("INCR k", 7, 3)] {
        let runs = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&runs);
        let scripting: geo_redis::Scripting = Box::new(move |call| {
            counted.fetch_add(1, Ordering::Relaxed);
            increment_and_copy(call);
            Ok(())
        });
        let settings = Settings { scripting: Some(scripting), ..Settings::default() };
        let login = Login { name: DEFAULT_USER.into(), proof: Proof::Trusted };
        let session = Session::new(1, String::new(), login, Arc::default());
        let (mut session, mut pipeline) =
            (session.with_settings(Arc::new(settings)), Pipeline::default());
        let mut decoder = Decoder::new(Limits::default());
        let request = decoder.decode(b"EVAL script 0\r\n").unwrap().unwrap();
        assert!(matches!(session.route(&request, &mut pipeline), Route::Queued));

        let mut eu = Region::new(0);
        eu.run(0, "SET k 5");
        eu.batch(1, |keys| pipeline.run(keys));
        pipeline.commit();
        assert!(pipeline.needs_rehearsal() && pipeline.output.is_empty());
        pipeline.rehearse(eu.batch(2, |keys| keys.fork()));
        assert_eq!(eu.run(3, "MGET k copy"), "[5 nil]");
        eu.run(3, meanwhile);
        eu.batch(4, |keys| pipeline.run(keys));
        assert_eq!(pipeline.output, format!(":{expected}\r\n"));
        assert_eq!(eu.run(5, "MGET k copy"), format!("[{expected} {expected}]"));
        assert_eq!(runs.load(Ordering::Relaxed), expected_runs);
    }
}
