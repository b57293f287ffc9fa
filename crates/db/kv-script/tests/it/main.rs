//! Scripts give the replies of a real Redis, and cannot escape the sandbox or its limits.

mod differential;
mod limits;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use kv_script::{Abort, Call, Host, Interpreter, KillSwitch, Limits, STACK_BYTES, Script};
use resp::{Encoder, Protocol};
use testkit::Client;

const GENEROUS: Limits = Limits { time: Duration::from_secs(60), memory_bytes: 32 << 20 };

/// A host that runs a script's commands in Redis.
struct Peer(Client);

impl Host for Peer {
    fn call(&mut self, request: &[u8], reply: &mut Encoder<'_>) -> Result<(), Abort> {
        let is_resp3 = reply.protocol() == Protocol::Resp3;
        self.0.call(&["HELLO", if is_resp3 { "3" } else { "2" }]);
        self.0.send(request);
        reply.value(&self.0.receive());
        Ok(())
    }

    fn allows(&mut self, _: &[u8]) -> Option<bool> {
        Some(true)
    }
}

/// A host whose every command kills the script.
struct Killer(KillSwitch);

impl Host for Killer {
    fn call(&mut self, _: &[u8], reply: &mut Encoder<'_>) -> Result<(), Abort> {
        reply.boolean(self.0.kill());
        Ok(())
    }

    fn allows(&mut self, _: &[u8]) -> Option<bool> {
        None
    }
}

fn interpreter(limits: Limits) -> Interpreter {
    let switch = KillSwitch::default();
    let host = Rc::new(RefCell::new(Killer(switch.clone())));
    Interpreter::new(host, limits, switch)
}

/// Runs a script, or a function of a library, with one key and the given arguments.
fn run(
    interpreter: &mut Interpreter,
    (source, function): (&str, Option<&str>),
    arguments: &[&[u8]],
    protocol: Protocol,
) -> Result<BytesMut, Abort> {
    let call = Call {
        script: &Script::new(source.as_bytes()),
        function,
        keys: &[b"key"],
        arguments,
        seed: 1,
    };
    let mut reply = BytesMut::new();
    interpreter.run(&call, &mut Encoder::new(&mut reply, protocol))?;
    Ok(reply)
}

fn on_a_large_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let outcome = thread.spawn(test).expect("a thread starts").join();
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}
