//! Hashes.

use crate::call::call;
use crate::flags::Flags;
use crate::role::Role;
use crate::spec::Spec;

#[rustfmt::skip]
pub(crate) const SPECS: &[Spec] = &[
    call!("hset").values(|at| at >= 3).flags(Flags::FAST).docs("hash", "2.0.0", "Sets fields of a hash."),
    call!("hsetnx").values(|at| at == 3).flags(Flags::FAST).docs("hash", "2.0.0", "Sets a field unless it exists."),
    call!("hmset").values(|at| at >= 3).flags(Flags::FAST).docs("hash", "2.0.0", "The old form of HSET."),
    call!("hget").flags(Flags::FAST).docs("hash", "2.0.0", "The value of a field."),
    call!("hmget").flags(Flags::FAST).docs("hash", "2.0.0", "The values of several fields."),
    call!("hdel").flags(Flags::FAST).docs("hash", "2.0.0", "Deletes fields of a hash."),
    call!("hincrby").flags(Flags::FAST).docs("hash", "2.0.0", "Adds an integer to a field."),
    call!("hincrbyfloat").flags(Flags::FAST)
        .docs("hash", "2.6.0", "Adds a decimal number to a field."),
    call!("hlen").flags(Flags::FAST).docs("hash", "2.0.0", "The number of fields of a hash."),
    call!("hstrlen").flags(Flags::FAST).docs("hash", "3.2.0", "The length of a field's value."),
    call!("hexists").flags(Flags::FAST).docs("hash", "2.0.0", "Tests whether a field exists."),
    call!("hkeys").docs("hash", "2.0.0", "All fields of a hash."),
    call!("hvals").docs("hash", "2.0.0", "All values of a hash."),
    call!("hgetall").docs("hash", "2.0.0", "All fields of a hash, with their values."),
    call!("hrandfield").docs("hash", "6.2.0", "Random fields of a hash."),
    call!("hscan").docs("hash", "2.8.0", "Iterates over the fields of a hash."),
    call!("hexpire").flags(Flags::FAST)
        .docs("hash", "7.4.0", "Makes fields expire after some seconds."),
    call!("hpexpire").flags(Flags::FAST)
        .docs("hash", "7.4.0", "Makes fields expire after some milliseconds."),
    call!("hexpireat").flags(Flags::FAST)
        .docs("hash", "7.4.0", "Makes fields expire at a Unix time in seconds."),
    call!("hpexpireat").flags(Flags::FAST)
        .docs("hash", "7.4.0", "Makes fields expire at a Unix time in milliseconds."),
    call!("httl").flags(Flags::FAST).role(Role::TimesLeft { unit_ms: 1_000 })
        .docs("hash", "7.4.0", "The seconds until fields expire."),
    call!("hpttl").flags(Flags::FAST).role(Role::TimesLeft { unit_ms: 1 })
        .docs("hash", "7.4.0", "The milliseconds until fields expire."),
    call!("hexpiretime").flags(Flags::FAST)
        .docs("hash", "7.4.0", "The deadlines of fields, in Unix seconds."),
    call!("hpexpiretime").flags(Flags::FAST)
        .docs("hash", "7.4.0", "The deadlines of fields, in Unix milliseconds."),
    call!("hpersist").flags(Flags::FAST).docs("hash", "7.4.0", "Removes the deadlines of fields."),
    call!("hgetdel").flags(Flags::FAST).fetching()
        .docs("hash", "8.0.0", "Reads fields and deletes them."),
    call!("hgetex").flags(Flags::FAST).fetching()
        .docs("hash", "8.0.0", "Reads fields and changes their deadlines."),
    call!("hsetex").values(|at| at >= 5).flags(Flags::FAST).docs("hash", "8.0.0", "Sets fields and their deadlines."),
];
