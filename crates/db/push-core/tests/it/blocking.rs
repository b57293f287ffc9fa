//! The steps of blocking commands, run on a state machine.

use core::time::Duration;

use kv_core::collections::{Call, Op};
use kv_core::{Command, MapTable, Reply, ReplyError, StateMachine};
use push_core::BlockingCommand;

fn words(line: &str) -> (&'static Op, Vec<&[u8]>) {
    let name = line.split(' ').next().unwrap();
    (Op::named(name), line.split(' ').map(str::as_bytes).collect())
}

fn parse(line: &str) -> Option<BlockingCommand> {
    let (op, args) = words(line);
    BlockingCommand::parse(op, &args)
}

fn call(line: &str) -> Command<'_> {
    let (op, args) = words(line);
    Command::Call(Call::new(op, args.into_iter().skip(1), 0))
}

#[derive(Default)]
struct Data(StateMachine, MapTable);

impl Data {
    fn run(&mut self, command: &Command<'_>) -> Reply {
        let Ok(reply) = self.0.execute(&mut self.1, command, true);
        reply
    }

    fn probe(&mut self, blocking: &mut BlockingCommand) -> Result<Vec<u64>, Reply> {
        let reads = blocking.probe().unwrap();
        let replies = reads.into_iter().map(|read| self.run(&read)).collect();
        blocking.probed(replies)
    }
}

#[test]
fn a_timeout_is_rounded_up_and_an_invalid_command_never_blocks() {
    for (text, millis) in
        [("0", None), ("1.5", Some(1_500)), ("0.0001", Some(1)), ("2e1", Some(20_000))]
    {
        let timeout = parse(&format!("blpop k {text}")).unwrap().timeout();
        assert_eq!(timeout, millis.map(Duration::from_millis), "{text}");
    }
    for line in [
        "blpop k -1",
        "blpop k nan",
        "blpop k inf",
        "blpop k 1e17",
        "blmpop 0 0 k LEFT",
        "blmpop 0 9 k LEFT",
        "bzmpop 0 1 k MIN COUNT 0",
        "blmove a b UP LEFT 0",
    ] {
        assert!(parse(line).is_none(), "{line}");
    }
}

#[test]
fn a_take_names_one_key_and_keeps_the_options() {
    for (line, nth, take) in [
        ("brpop a b c 5", 1, "brpop b 5"),
        ("blmpop 0 2 a b LEFT COUNT 3", 1, "blmpop 0 1 b LEFT COUNT 3"),
        ("blmove a b LEFT RIGHT 0", 0, "blmove a b LEFT RIGHT 0"),
    ] {
        assert_eq!(parse(line).unwrap().take(Some(nth)), call(take));
    }
    assert_eq!(parse("brpoplpush a b 0").unwrap().keys(), ["a"]);
}

#[test]
fn another_type_is_an_error_only_at_first_and_before_any_element() {
    let mut data = Data::default();
    data.run(&call("rpush list a b"));
    data.run(&call("hset hash f v"));
    let mut behind = parse("blpop none list hash 0").unwrap();
    assert_eq!(data.probe(&mut behind), Ok(vec![0, 2, 0]));
    let mut before = parse("blpop hash list 0").unwrap();
    let wrong_type = Reply::Error(ReplyError::WrongType);
    assert_eq!(data.probe(&mut before), Err(wrong_type));
    before.found_nothing();
    assert_eq!(data.probe(&mut before), Ok(vec![0, 2]));
    assert!(before.is_served(&data.run(&before.take(Some(1)))));
    assert!(!behind.is_served(&data.run(&behind.take(Some(0)))));
}

#[test]
fn a_pop_takes_from_the_first_key_that_a_transaction_pushes_to_at_any_moment() {
    let first_filled = |available: Vec<u64>| available.iter().position(|count| *count > 0);
    for (pushed, first) in [("a b", 0), ("a c", 0), ("b c", 1), ("a b c", 0)] {
        for (moment, is_reversed) in (0..3).flat_map(|it| [(it, false), (it, true)]) {
            let (mut data, mut reads_done) = (Data::default(), 0);
            let mut read = |mut reads: Vec<Command<'_>>| {
                let count = if is_reversed { reads.len() } else { 0 };
                reads[..count].reverse();
                let mut replies = Vec::new();
                for read in &reads {
                    for key in pushed.split(' ').filter(|_| reads_done == moment) {
                        data.run(&call(&format!("rpush {key} job")));
                    }
                    reads_done += 1;
                    replies.push(data.run(read));
                }
                replies[..count].reverse();
                replies
            };
            let (mut blocking, mut chosen) = (parse("blpop a b c 0").unwrap(), None);
            // An attempt that finds nothing is followed by another, because the push wakes it.
            for _ in 0..2 {
                let mut next = blocking.probe().filter(|_| chosen.is_none());
                while let Some(reads) = next {
                    let replies = read(reads);
                    let earliest = first_filled(blocking.probed(replies).unwrap());
                    chosen = earliest.or(chosen);
                    next = earliest.and_then(|nth| blocking.recheck(nth));
                }
            }
            assert_eq!(chosen, Some(first), "{pushed} before read {moment}");
        }
    }
}
