//! Sorted sets.

use crate::call::call;
use crate::flags::Flags;
use crate::spec::Spec;

#[rustfmt::skip]
pub(crate) const SPECS: &[Spec] = &[
    call!("zadd").flags(Flags::FAST)
        .docs("sorted-set", "1.2.0", "Adds members, or changes their scores."),
    call!("zincrby").flags(Flags::FAST)
        .docs("sorted-set", "1.2.0", "Adds a number to a member's score."),
    call!("zrem").flags(Flags::FAST)
        .docs("sorted-set", "1.2.0", "Removes members from a sorted set."),
    call!("zpopmin").flags(Flags::FAST).fetching()
        .docs("sorted-set", "5.0.0", "Takes the members with the lowest scores."),
    call!("zpopmax").flags(Flags::FAST).fetching()
        .docs("sorted-set", "5.0.0", "Takes the members with the highest scores."),
    call!("zmpop").fetching()
        .docs("sorted-set", "7.0.0", "Takes members from the first sorted set that exists."),
    call!("zcard").flags(Flags::FAST)
        .docs("sorted-set", "1.2.0", "The number of members of a sorted set."),
    call!("zscore").flags(Flags::FAST).docs("sorted-set", "1.2.0", "The score of a member."),
    call!("zmscore").flags(Flags::FAST)
        .docs("sorted-set", "6.2.0", "The scores of several members."),
    call!("zrank").flags(Flags::FAST)
        .docs("sorted-set", "2.0.0", "A member's rank, from the lowest score."),
    call!("zrevrank").flags(Flags::FAST)
        .docs("sorted-set", "2.0.0", "A member's rank, from the highest score."),
    call!("zrandmember").docs("sorted-set", "6.2.0", "Random members of a sorted set."),
    call!("zscan").docs("sorted-set", "2.8.0", "Iterates over the members of a sorted set."),
    call!("zrange")
        .docs("sorted-set", "1.2.0", "The members in a range of ranks, scores or names."),
    call!("zrevrange").docs("sorted-set", "1.2.0", "The old form of ZRANGE REV."),
    call!("zrangebyscore").docs("sorted-set", "1.0.5", "The old form of ZRANGE BYSCORE."),
    call!("zrevrangebyscore").docs("sorted-set", "2.2.0", "The old form of ZRANGE BYSCORE REV."),
    call!("zrangebylex").docs("sorted-set", "2.8.9", "The old form of ZRANGE BYLEX."),
    call!("zrevrangebylex").docs("sorted-set", "2.8.9", "The old form of ZRANGE BYLEX REV."),
    call!("zrangestore").docs("sorted-set", "6.2.0", "Stores the result of ZRANGE."),
    call!("zcount").flags(Flags::FAST)
        .docs("sorted-set", "2.0.0", "Counts the members in a range of scores."),
    call!("zlexcount").flags(Flags::FAST)
        .docs("sorted-set", "2.8.9", "Counts the members in a range of names."),
    call!("zremrangebyrank")
        .docs("sorted-set", "2.0.0", "Removes the members in a range of ranks."),
    call!("zremrangebyscore")
        .docs("sorted-set", "1.2.0", "Removes the members in a range of scores."),
    call!("zremrangebylex").docs("sorted-set", "2.8.9", "Removes the members in a range of names."),
    call!("zunion").docs("sorted-set", "6.2.0", "The union of sorted sets."),
    call!("zinter").docs("sorted-set", "6.2.0", "The intersection of sorted sets."),
    call!("zdiff").docs("sorted-set", "6.2.0", "The members of a sorted set that no other has."),
    call!("zunionstore").docs("sorted-set", "2.0.0", "Stores the result of ZUNION."),
    call!("zinterstore").docs("sorted-set", "2.0.0", "Stores the result of ZINTER."),
    call!("zdiffstore").docs("sorted-set", "6.2.0", "Stores the result of ZDIFF."),
    call!("zintercard").docs("sorted-set", "7.0.0", "The size of the intersection of sorted sets."),
];
