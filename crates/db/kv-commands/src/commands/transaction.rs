//! Transactions and idempotency tokens. The connection runs these commands: it holds the queue.

use crate::flags::{Flags, Keys};
use crate::spec::{Control, Spec};

const CONTROL: Flags = Flags::NOSCRIPT.with(Flags::LOADING).with(Flags::STALE).with(Flags::FAST);

pub(crate) const SPECS: &[Spec] = &[
    Spec::control("multi", 1, Control::Multi).flags(CONTROL).docs(
        "transactions",
        "1.2.0",
        "Begins a transaction.",
    ),
    Spec::control("exec", 1, Control::Exec)
        .flags(Flags::NOSCRIPT.with(Flags::LOADING).with(Flags::STALE))
        .docs("transactions", "1.2.0", "Runs the queued commands atomically."),
    Spec::control("discard", 1, Control::Discard).flags(CONTROL).docs(
        "transactions",
        "2.0.0",
        "Discards the queued commands.",
    ),
    Spec::control("watch", -2, Control::Watch).flags(CONTROL).keys(Keys::ALL).docs(
        "transactions",
        "2.2.0",
        "Aborts the next transaction if any of these keys changes.",
    ),
    Spec::control("unwatch", 1, Control::Unwatch).only_flags(CONTROL).docs(
        "transactions",
        "2.2.0",
        "Unwatches all keys.",
    ),
    Spec::control("kontiki.once", -3, Control::Once).flags(CONTROL.with(Flags::MOVABLE_KEYS)).docs(
        "transactions",
        "7.2.0",
        "Runs a command once, however often it is sent with the same token.",
    ),
];
