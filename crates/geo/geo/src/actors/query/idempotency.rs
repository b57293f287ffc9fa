//! Maps operations and answers to the contents of idempotency records.

use geo_core::Balance;

use crate::actors::{Answer, Operation};

/// A stable encoding of an operation that is not idempotent by itself; `None` for any other.
pub(super) fn request_of(operation: &Operation) -> Option<Vec<u8>> {
    let (tag, amount, name, target) = match operation {
        Operation::Add(counter, by) => (b'a', by.cast_unsigned(), counter, None),
        Operation::Deposit(account, amount) => (b'd', *amount, account, None),
        Operation::Spend(account, amount, _) => (b's', *amount, account, None),
        Operation::Transfer(source, target, amount, _) => (b't', *amount, source, Some(target)),
        _ => return None,
    };
    let (amount, length) = (amount.to_le_bytes(), (name.len() as u64).to_le_bytes());
    let target = target.map_or(&[][..], AsRef::as_ref);
    Some([&[tag][..], &amount, &length, name, target].concat())
}

pub(super) const fn outcome_of(answer: &Answer) -> [u64; 2] {
    match answer {
        Answer::Number(total) => [total.cast_unsigned(), 0],
        Answer::Balance(balance) => [balance.total, balance.here],
        Answer::Done | Answer::Value(_) | Answer::Entries(..) => [0, 0],
    }
}

pub(super) const fn answer_of(operation: &Operation, [total, here]: [u64; 2]) -> Answer {
    match operation {
        Operation::Add(..) => Answer::Number(total.cast_signed()),
        _ => Answer::Balance(Balance { total, here }),
    }
}
