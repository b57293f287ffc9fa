//! Concurrent changes of a key's time to live: the longest wins.
//!
//! Each writer keeps its latest deadline for a generation in a *claim* of its own, which lists the
//! claims that it supersedes: together they are a multi-value register.
//!
//! A generation that takes over contents of earlier ones is *linked* to them. The claims on those
//! that its own claims do not supersede then count for it too.

pub(crate) use geo_core::CLAIM_PREFIX;
use geo_core::{Kind, Space, Time, split_name};
use smallvec::SmallVec;

use crate::generation::Generation;
use crate::name::{Name, name_of};
use crate::view::{Cell, View};

/// The deadline in the claim of a writer that has removed the expiry.
pub(crate) const FOREVER: i64 = i64::MAX;

/// The first byte of a claim on a generation other than zero. Its ID precedes the deadline.
const OF_GENERATION: u8 = 2;

/// Takes the place of a writer among the superseded claims. The start of the link follows.
const LINK: [u8; 8] = [0xff; 8];

/// The flags in a claim's last byte. A claim without that byte has neither.
const EXACT: u8 = 1;
const INHERITED: u8 = 2;

/// How a claim on a generation applies.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    /// It also covers the earlier elements of generations that have no claim.
    pub(crate) adopts: bool,
    /// It repeats a deadline that its writer did not choose, and yields to any other claim.
    pub(crate) is_inherited: bool,
    /// The generation is linked to the earlier ones from this ID on.
    pub(crate) link: Option<Time>,
}

/// One writer's claim.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim<'a> {
    /// Its register. From a [`View`], that is named by what follows the key.
    pub(crate) cell: Cell<'a>,
    /// It was left by a `DEL`, for the increments and members that survive that.
    pub(crate) is_deletion: bool,
    /// The ID of its generation.
    pub(crate) generation: Time,
    pub(crate) deadline_ms: i64,
    pub(crate) terms: Terms,
    /// The [`id`](Self::id)s of the claims that its writer had seen.
    superseded: &'a [[u8; 16]],
}

impl<'a> Claim<'a> {
    pub(crate) fn decode(cell: Cell<'a>) -> Option<Self> {
        let (&flag, rest) = cell.value?.split_first()?;
        let (generation, rest) = match flag {
            OF_GENERATION => rest.split_first_chunk()?,
            _ => (&[0; 8], rest),
        };
        let (deadline, rest) = rest.split_first_chunk()?;
        let (ids, flags) = rest.as_chunks();
        let link = ids.last().and_then(|it| it.strip_prefix(&LINK)?.first_chunk().copied());
        let has = |flag: u8| flags.first().is_some_and(|it| it & flag != 0);
        Some(Self {
            cell,
            is_deletion: flag == 1,
            generation: Time::from_raw(u64::from_le_bytes(*generation)),
            deadline_ms: i64::from_le_bytes(*deadline),
            terms: Terms {
                adopts: !has(EXACT),
                is_inherited: has(INHERITED),
                link: link.map(|it| Time::from_raw(u64::from_be_bytes(it))),
            },
            superseded: &ids[..ids.len() - usize::from(link.is_some())],
        })
    }

    /// The value of a claim on a generation other than zero, which supersedes `others`.
    pub(crate) fn encode<'b>(
        generation: Generation,
        terms: Terms,
        others: impl Iterator<Item = &'b Self>,
    ) -> Vec<u8>
    where
        'a: 'b,
    {
        let mut value = vec![OF_GENERATION];
        value.extend(generation.id.raw().to_le_bytes());
        value.extend(generation.deadline_ms.to_le_bytes());
        // An ID also stands for the earlier claims of its writer.
        let mut ids: Vec<_> = others.map(|it| it.id()).collect();
        ids.sort_unstable_by(|a, b| b.cmp(a));
        ids.dedup_by(|a, b| a[..8] == b[..8]);
        value.extend(ids.as_flattened());
        value.extend(terms.link.iter().flat_map(|it| [LINK, it.raw().to_be_bytes()]).flatten());
        value.push(
            if terms.adopts { 0 } else { EXACT } | if terms.is_inherited { INHERITED } else { 0 },
        );
        value
    }

    pub(crate) fn writer(self) -> u64 {
        self.cell.name.last_chunk().map_or(0, |it| u64::from_be_bytes(*it))
    }

    /// Its writer and its time.
    pub(crate) fn id(self) -> [u8; 16] {
        (u128::from(self.writer()) << 64 | u128::from(self.cell.time.raw())).to_be_bytes()
    }

    /// Whether a claim among `all` has seen this one, or a later one of its writer.
    pub(crate) fn is_superseded(self, all: &[Self]) -> bool {
        let id = self.id();
        let mut seen = all.iter().flat_map(|it| it.superseded);
        seen.any(|it| it[..8] == id[..8] && *it >= id)
    }
}

impl<'a> View<'a> {
    /// The live claims of a key, in the order of their names.
    pub(crate) fn all_claims(self, key: &[u8]) -> Vec<Claim<'a>> {
        if !self.has(Kind::Claim) {
            return Vec::new();
        }
        let cells = self.family(Space::Wish, &claim_name(key, b""));
        cells.iter().copied().filter_map(Claim::decode).collect()
    }
}

pub(crate) fn claim_name(key: &[u8], writer: &[u8]) -> Name {
    name_of(CLAIM_PREFIX, key, writer)
}

/// What the claims on one generation amount to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claimed {
    pub(crate) generation: Generation,
    /// The time of its latest claim, and of the latest that [adopts](Terms::adopts).
    pub(crate) time: Time,
    pub(crate) adopts_through: Option<Time>,
    /// See [`Terms::link`].
    pub(crate) link: Option<Time>,
    /// The generation of the claim that gives it its deadline.
    pub(crate) source: Time,
}

/// Combines the claims of a key, by generation and in that order.
pub(crate) fn combine(mut claims: Vec<Claim<'_>>) -> Vec<Claimed> {
    claims.sort_by_key(|it| it.generation);
    // Each writer's latest claim on an earlier generation. A key can have thousands of those, and
    // they need no examination if these are superseded.
    let mut latest: SmallVec<[Claim<'_>; 2]> = SmallVec::new();
    let (mut all, mut end) = (Vec::new(), 0);
    for own in claims.chunk_by(|a, b| a.generation == b.generation) {
        end += own.len();
        let (id, link) = (own[0].generation, own.iter().filter_map(|it| it.terms.link).min());
        let linked = link.filter(|_| latest.iter().any(|it| !it.is_superseded(own))).map(|link| {
            let range = &claims[claims.partition_point(|it| it.generation < link.min(id))..end];
            let counts = |it: &Claim<'_>| it.generation == id || !it.terms.is_inherited;
            range.iter().copied().filter(counts).collect::<Vec<_>>()
        });
        let rivals = linked.as_deref().unwrap_or(own);
        let valid = rivals.iter().filter(|it| !it.is_superseded(own) && !it.is_superseded(rivals));
        if let Some(winner) = valid.max_by_key(|it| (!it.terms.is_inherited, it.deadline_ms)) {
            all.push(Claimed {
                generation: Generation { deadline_ms: winner.deadline_ms, id },
                time: own.iter().map(|it| it.cell.time).fold(Time::ZERO, Time::max),
                adopts_through: own
                    .iter()
                    .filter(|it| it.terms.adopts)
                    .map(|it| it.cell.time)
                    .max(),
                link,
                source: winner.generation,
            });
        }
        for claim in own.iter().filter(|_| end < claims.len()) {
            match latest.iter_mut().find(|it| it.writer() == claim.writer()) {
                Some(known) if known.cell.time < claim.cell.time => *known = *claim,
                Some(_) => {}
                None => latest.push(*claim),
            }
        }
    }
    all
}

/// The key of a claim.
pub(crate) fn claimed_key(name: &[u8]) -> Option<&[u8]> {
    Some(split_name(name.strip_prefix(CLAIM_PREFIX)?)?.0)
}
