//! Streams, bitmaps, `HyperLogLog` and geo, compared with a real Redis.

use stdx::Prng;

use crate::differential::{Suite, pick};

/// Ids are explicit and idle times are 0 or hours, so that no reply depends on the clock. Most
/// entries have the milliseconds 9.
const STREAMS: &str = "XADD K 9-* F V|XADD K 9-* F V F V|XADD s 9-* F V|XADD s 9-* F V\
    |XADD s 9-* F V|XADD s 9-* F V|XADD K ID F V|XADD K NOMKSTREAM TRIM 9-* F V|XADD K 3-* F V\
    |XLEN K|XRANGE K FROM TO|XRANGE K - + COUNT N|XREVRANGE K TO FROM|XREVRANGE K + - COUNT N\
    |XDEL K ID ID|XTRIM K TRIM|! XSETID K 9-40|@7.2 XSETID K ID ENTRIESADDED N MAXDELETEDID ID\
    |@7.2 XSETID K ID|! XREAD COUNT N STREAMS K K SINCE SINCE|@7.2 XREAD STREAMS K SINCE\
    |! XREAD BLOCK -1 STREAMS K 0|! XREAD BLOCK x STREAMS K 0|! XREAD NOACK STREAMS K 0\
    |! XREAD GROUP g c STREAMS K 0|! XREADGROUP COUNT 1 COUNT 1 STREAMS K 0\
    |! XREADGROUP GROUP G C COUNT N STREAMS K >|! XREADGROUP GROUP g C COUNT 2 STREAMS s >\
    |! XREADGROUP GROUP G C NOACK STREAMS K >|! XREADGROUP GROUP G C STREAMS s t > AFTER\
    |! XREADGROUP GROUP G C COUNT N STREAMS K AFTER|@7.2 XREADGROUP GROUP G C STREAMS K >\
    |XACK K G ID ID|XPENDING K G|^ XPENDING K G FROM TO N|^ XPENDING K G - + 9 C\
    |! ^ XPENDING K G IDLE IDLE_MS - + N|! XCLAIM K G C IDLE_MS ID ID CLAIM_OPTION CLAIM_OPTION\
    |! XCLAIM s g C 0 ID ID ID CLAIM_OPTION|! XAUTOCLAIM K G C IDLE_MS FROM\
    |! XAUTOCLAIM K G C IDLE_MS - COUNT N JUSTID|XGROUP CREATE K G AFTER\
    |XGROUP CREATE s g 0 MKSTREAM|XGROUP CREATE K G $ MKSTREAM ENTRIESREAD N\
    |XGROUP SETID K G AFTER|XGROUP SETID K G FROM ENTRIESREAD N|XGROUP DESTROY K h\
    |@7.2 XGROUP CREATECONSUMER K G C|XGROUP DELCONSUMER K G C|^ XINFO STREAM K\
    |@8.2 XDELEX K POLICY IDS 2 ID ID|@8.2 XACKDEL K G POLICY IDS 2 ID ID\
    |@7.2 ^ XINFO STREAM K FULL|@7.2 ^ XINFO STREAM K FULL COUNT N|@7.2 XINFO GROUPS K\
    |@7.2 ^ XINFO CONSUMERS K G|! DEL K|! SET string x|! TYPE K";

const BITMAPS: &str = "SETBIT K OFFSET BIT?|SETBIT K OFFSET 1|GETBIT K OFFSET|BITCOUNT K\
    |BITCOUNT K INDEX INDEX|BITCOUNT K INDEX INDEX UNIT|BITPOS K BIT?|BITPOS K BIT? INDEX\
    |BITPOS K BIT? INDEX INDEX|BITPOS K BIT? INDEX INDEX UNIT|BITOP OPERATOR K K|BITOP NOT K K\
    |BITOP OPERATOR K K K K|BITFIELD K|BITFIELD K GET FIELD GET FIELD|BITFIELD_RO K GET FIELD\
    |BITFIELD K SET FIELD NUMBER|BITFIELD K OVERFLOW MODE INCRBY FIELD NUMBER GET FIELD\
    |BITFIELD K OVERFLOW MODE SET FIELD NUMBER INCRBY FIELD NUMBER|BITFIELD_RO K SET FIELD 1\
    |BITFIELD K SET i64 0 -1|! GET K|! SET K V|! DEL K|! XADD stream 9-* f v|! GETBIT stream 0\
    |! BITOP OR K K stream|! EXPIREAT K 4000000000|! EXPIRETIME K";

/// The cached cardinality, bytes 8 to 15, is not compared: only Redis's `PFCOUNT` writes it.
const HYPERLOGLOGS: &str = "PFADD K|PFADD K ELEMENT|PFADD K ELEMENTS|PFADD K ELEMENTS|PFCOUNT K\
    |PFCOUNT K K K|PFMERGE K|PFMERGE K K K|PFDEBUG ENCODING K|PFDEBUG DECODE K|PFDEBUG TODENSE t\
    |! GETRANGE K 0 7|! GETRANGE K 16 -1|! GETRANGE K 16 -1|! DEL K|! DEL s|! SET string HYLL\
    |! XADD stream 9-* f v|! PFMERGE K stream";

/// Only the order of stored distances is compared: their last digits depend on the math library.
const GEO: &str = "GEOADD K POINT M POINT M POINT M|GEOADD s POINT M POINT M POINT M\
    |GEOADD K CONDITION CH POINT M|! GEOADD K EDGE edge|GEOPOS K M M edge|GEOHASH K M M edge\
    |GEODIST K M M|GEODIST K M edge LENGTH_UNIT|GEORADIUS K POINT RADIUS OPTION OPTION\
    |GEORADIUS_RO K POINT RADIUS OPTION|GEORADIUSBYMEMBER K M RADIUS OPTION OPTION\
    |GEORADIUSBYMEMBER_RO K M RADIUS OPTION|GEOSEARCH K ORIGIN AREA|GEOSEARCH s AREA ORIGIN\
    |GEOSEARCH K ORIGIN AREA OPTION OPTION OPTION|GEOSEARCH K ORIGIN ORIGIN AREA AREA\
    |GEOSEARCHSTORE target K ORIGIN AREA OPTION|GEORADIUS K POINT RADIUS STORE target OPTION\
    |! GEOSEARCHSTORE distances K ORIGIN AREA STOREDIST|! ZRANGE distances 0 -1\
    |! GEORADIUSBYMEMBER K M RADIUS STORE target STOREDIST distances\
    |! ZRANGE target 0 -1 WITHSCORES|! ZRANGE K 0 -1 WITHSCORES|! DEL t|! SET string x";

/// Each entry is backdated to a time of its own, so that their order does not depend on the clock.
const CLAIMS: &str = "! XADD s 9-* F V|! XGROUP CREATE s g 0 MKSTREAM|! XACK s g ID|! XDEL s ID\
    |! XCLAIM s g C 0 9-1 TIME 4000 FORCE|! XCLAIM s g C 0 9-2 TIME 1000 FORCE RETRYCOUNT 5\
    |! XCLAIM s g C 0 9-7 TIME 3000 FORCE|! XCLAIM s g C 0 9-9 TIME 2000 FORCE\
    |! @8.4 ^ XREADGROUP GROUP G C COUNT N CLAIM 3600000 STREAMS K >\
    |! @8.4 ^ XREADGROUP CLAIM 3600000 NOACK GROUP g C STREAMS s >\
    |! @8.4 XREADGROUP GROUP g C CLAIM IDLE_MS STREAMS s 0|! ^ XPENDING s g - + 99";

const POLYGONS: &str = "! GEOADD s POINT M POINT M POINT M|! GEOSEARCH K POLYGON\
    |! GEOSEARCH s POLYGON OPTION OPTION|! GEOSEARCH s OPTION POLYGON POLYGON\
    |! GEOSEARCHSTORE target K POLYGON OPTION|! ZRANGE target 0 -1 WITHSCORES\
    |! GEOSEARCHSTORE distances s POLYGON STOREDIST|! ZRANGE distances 0 -1\
    |! GEOSEARCH s POLYGON AREA|! GEOSEARCH s AREA POLYGON|! GEOSEARCH s POLYGON FROMLONLAT POINT\
    |! GEOSEARCH s FROMLONLAT POINT POLYGON|! GEOSEARCH s BYPOLYGON N POINT POINT EDGE\
    |! GEOSEARCH s BYPOLYGON x POINT POINT|! GEORADIUS s POINT RADIUS POLYGON|! SET string x";

/// The choices for a placeholder. `|` separates them, and a space the words of one.
fn choices(placeholder: &str) -> Option<&'static str> {
    Some(match placeholder {
        "K" => "s|s|s|s|s|s|t|t|t|t|u|string",
        "G" => "g|g|g|h",
        "C" => "alice|bob|",
        "F" | "V" => "a|b||17",
        "N" => "0|1|2|3|20|-1",
        "ID" => {
            "9-0|9-1|9-1|9-2|9-2|9-3|9-4|9-5|9-6|9-8|9|3|3-1|03-0|0-0|0-1|9-|-\
            |18446744073709551616"
        }
        "FROM" => "-|-|0|9|9-2|(9-1|(3|(-|+|(18446744073709551615-18446744073709551615",
        "TO" => "+|+|9|9-4|(9-3|(9|3|(0-0|(+",
        "SINCE" => "0|0|0|9-1|9-3|3|$|>|-",
        "AFTER" => "0|0|0|9-1|9-3|3|$|>|+",
        "TRIM" => {
            "MAXLEN 5|MAXLEN = 9|MAXLEN 0|MAXLEN ~ 2|MAXLEN ~ 0 LIMIT 1|MINID 9-2|MINID = 9\
            |MAXLEN -1|MAXLEN 9 LIMIT 1|LIMIT 1|LIMIT 0|MAXLEN 1 MINID 1|MAXLEN ~ 1 LIMIT -1"
        }
        "POLICY" => "KEEPREF|DELREF|ACKED",
        "IDLE_MS" => "0|0|0|-5|3600000|3600000|x",
        "CLAIM_OPTION" => {
            "FORCE|FORCE|JUSTID|IDLE 7200000|IDLE -1|TIME 1000|TIME 9000000000000|RETRYCOUNT 7\
            |RETRYCOUNT -1|LASTID 9-3|IDLE x|TIME x|RETRYCOUNT x|LASTID x|OTHER"
        }
        "OFFSET" => "0|1|7|8|9|23|64|100|-1|4294967296",
        "BIT?" => "0|1",
        "INDEX" => "0|1|2|5|9|17|70|-1|-2|-3|-9|-70|9223372036854775807|-9223372036854775807",
        "UNIT" => "BIT|BIT|BYTE",
        "OPERATOR" => "AND|OR|XOR|NOT",
        "MODE" => "WRAP|SAT|FAIL",
        "FIELD" => {
            "i1 3|u1 0|i5 6|u8 #1|i8 #0|u13 5|i32 1|u63 9|i63 2|i64 7|i64 #1|u64 0|i0 0|u8 #-1"
        }
        "NUMBER" => "0|1|-1|15|16|-17|127|255|256|9223372036854775807|-9000000000000000000",
        "CONDITION" => "NX|XX|NX XX|CH",
        "EDGE" => "180 85.05112878|-180 -85.05112878|0 0|180.1 0|0 86|inf 0|-179.999 3",
        "LENGTH_UNIT" => "m|KM|ft|mi",
        "OPTION" => "ASC|DESC|COUNT 3|COUNT 2 ANY|ANY|WITHDIST|WITHDIST|WITHHASH|WITHCOORD",
        _ => return None,
    })
}

/// A polygon within a town or a country, whose edges may cross.
fn polygon(prng: &mut Prng) -> String {
    let (count, reach) = (prng.range(3..8), [0.03, 6.0][prng.index(2)]);
    let mut near = |center: f64| center + (prng.below(2_000_000) as f64 / 1e6 - 1.0) * reach;
    let vertices = (0..count).map(|_| format!(" {:.6} {:.6}", near(13.4), near(52.5)));
    [format!("BYPOLYGON {count}")].into_iter().chain(vertices).collect()
}

/// A position within a town, a country or the whole world, or near a pole or the date line.
fn point(prng: &mut Prng) -> String {
    let regions = [
        (13.4, 52.5, 0.02),
        (13.4, 52.5, 5.0),
        (0.0, 0.0, 85.0),
        (179.0, -82.0, 1.0),
        (-179.0, -82.0, 1.0),
    ];
    let (longitude, latitude, reach) = regions[prng.index(regions.len())];
    let mut near = |center: f64| center + (prng.below(2_000_000) as f64 / 1e6 - 1.0) * reach;
    format!("{:.6} {:.6}", near(longitude), near(latitude))
}

fn fill(placeholder: &str, prng: &mut Prng) -> Option<Vec<String>> {
    let size = |prng: &mut Prng| pick(prng, &["0", "1.5", "40", "700", "9000", "50000"]);
    let unit = |prng: &mut Prng| pick(prng, &["km", "km", "km", "mi", "m", "ft"]);
    let element = |prng: &mut Prng| "e".repeat(prng.index(20)) + &prng.below(1 << 30).to_string();
    let text = match placeholder {
        "M" => format!("m{}", prng.below(40)),
        "POINT" => point(prng),
        "POLYGON" => polygon(prng),
        "RADIUS" => format!("{} {}", size(prng), unit(prng)),
        "ORIGIN" if prng.chance(1, 2) => format!("FROMMEMBER m{}", prng.below(40)),
        "ORIGIN" => format!("FROMLONLAT {}", point(prng)),
        "AREA" if prng.chance(1, 2) => format!("BYRADIUS {} {}", size(prng), unit(prng)),
        "AREA" => format!("BYBOX {} {} {}", size(prng), size(prng), unit(prng)),
        "ELEMENT" => element(prng),
        "ELEMENTS" => return Some((0..prng.below(1_500)).map(|_| element(prng)).collect()),
        _ => pick(prng, &choices(placeholder)?.split('|').collect::<Vec<_>>()),
    };
    Some(text.split(' ').map(str::to_owned).collect())
}

fn run(groups: &'static [&'static str], templates: &'static str) {
    Suite { groups, templates, fill }.run();
}

#[test]
fn streams_match_redis() {
    run(&["stream"], STREAMS);
}

#[test]
fn bitmaps_match_redis() {
    run(&["bitmap"], BITMAPS);
}

#[test]
fn hyperloglogs_match_redis() {
    run(&["hyperloglog"], HYPERLOGLOGS);
}

#[test]
fn geo_matches_redis() {
    run(&["geo"], GEO);
}

#[test]
fn claiming_reads_match_redis() {
    run(&[], CLAIMS);
}

#[test]
fn polygons_match_valkey() {
    Suite { groups: &[], templates: POLYGONS, fill }.run_against_valkey();
}
