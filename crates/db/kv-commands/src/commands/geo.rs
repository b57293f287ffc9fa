//! Geospatial indexes.

use crate::call::call;
use crate::flags::Keys;
use crate::spec::Spec;

pub(crate) const SPECS: &[Spec] = &[
    call!("geoadd").docs("geo", "3.2.0", "Adds members with their positions."),
    call!("geopos").docs("geo", "3.2.0", "The positions of members."),
    call!("geohash").docs("geo", "3.2.0", "The geohashes of members."),
    call!("geodist").docs("geo", "3.2.0", "The distance between two members."),
    call!("geosearch").docs("geo", "6.2.0", "The members within a circle or a box."),
    call!("geosearchstore").docs("geo", "6.2.0", "Stores the members within a circle or a box."),
    call!("georadius").keys(Keys::ONE).fetching().docs(
        "geo",
        "3.2.0",
        "Returns or stores the members near a position.",
    ),
    call!("georadius_ro").docs("geo", "3.2.10", "The members near a position."),
    call!("georadiusbymember").keys(Keys::ONE).fetching().docs(
        "geo",
        "3.2.0",
        "Returns or stores the members near a member.",
    ),
    call!("georadiusbymember_ro").docs("geo", "3.2.10", "The members near a member."),
];
