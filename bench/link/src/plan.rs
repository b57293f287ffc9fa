//! The topology: namespaces, regions and the delays between them.

use std::net::Ipv4Addr;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};

use crate::units;

/// One end of a path.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct End {
    pub(crate) namespace: String,
    pub(crate) address: Ipv4Addr,
}

/// Namespaces that are near each other.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Region {
    name: String,
    namespaces: Vec<String>,
}

impl FromStr for Region {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('=');
        let (name, namespaces) = parts.ok_or("write a region as eu=link-1,link-2")?;
        let namespaces: Vec<String> = namespaces.split(',').map(str::to_owned).collect();
        if name.is_empty() || namespaces.iter().any(String::is_empty) {
            return Err("a region and its namespaces have names".to_owned());
        }
        Ok(Self { name: name.to_owned(), namespaces })
    }
}

/// The round-trip time between two regions.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct RoundTrip {
    between: (String, String),
    span: Duration,
}

impl FromStr for RoundTrip {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts =
            text.split_once('=').and_then(|(pair, span)| Some((pair.split_once(':')?, span)));
        let ((one, other), span) = parts.ok_or("write a round trip as eu:us=100ms")?;
        Ok(Self { between: (one.to_owned(), other.to_owned()), span: units::span(span)? })
    }
}

/// Every end, in the order of the regions; addresses count up from `first`.
pub(crate) fn ends(regions: &[Region], first: Ipv4Addr) -> Result<Vec<End>> {
    let mut ends: Vec<End> = Vec::new();
    for namespace in regions.iter().flat_map(|region| &region.namespaces) {
        ensure!(
            ends.iter().all(|end| end.namespace != *namespace),
            "{namespace} is in two regions"
        );
        let number = u32::try_from(ends.len())?;
        ends.push(End {
            namespace: namespace.clone(),
            address: Ipv4Addr::from(u32::from(first) + number),
        });
    }
    Ok(ends)
}

/// The one-way delay between any two ends, by their indexes.
pub(crate) fn delays(
    regions: &[Region],
    round_trips: &[RoundTrip],
    otherwise: Duration,
) -> Result<Vec<Vec<Duration>>> {
    for name in round_trips.iter().flat_map(|trip| [&trip.between.0, &trip.between.1]) {
        if regions.iter().all(|region| region.name != *name) {
            bail!("there is no region {name}");
        }
    }
    let node_regions: Vec<&str> = regions
        .iter()
        .flat_map(|region| region.namespaces.iter().map(|_| region.name.as_str()))
        .collect();
    let delay = |from: &str, to: &str| {
        let joins = |trip: &&RoundTrip| {
            let (one, other) = (trip.between.0.as_str(), trip.between.1.as_str());
            (one, other) == (from, to) || (other, one) == (from, to)
        };
        let trip = round_trips.iter().find(joins);
        trip.map_or(otherwise, |trip| trip.span / 2)
    };
    let row = |from: &&str| node_regions.iter().map(|to| delay(from, to)).collect();
    Ok(node_regions.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_are_as_far_apart_as_was_said() {
        let regions: Vec<Region> = ["near=a,b", "far=c"].map(|text| text.parse().unwrap()).into();
        let trips = ["near:far=100ms", "near:near=200us"].map(|text| text.parse().unwrap());
        let ends = ends(&regions, Ipv4Addr::new(10, 99, 0, 1)).unwrap();
        assert_eq!(ends[2].address, Ipv4Addr::new(10, 99, 0, 3));
        let delays = delays(&regions, &trips, Duration::ZERO).unwrap();
        assert_eq!(delays[0][1], Duration::from_micros(100));
        assert_eq!(delays[2][0], Duration::from_millis(50));
        assert_eq!(delays[1][2], Duration::from_millis(50));
    }

    #[test]
    fn an_unknown_region_and_a_double_namespace_are_refused() {
        let regions: Vec<Region> = vec!["near=a,a".parse().unwrap()];
        assert!(ends(&regions, Ipv4Addr::LOCALHOST).is_err());
        let trips = ["near:mars=1s".parse().unwrap()];
        assert!(delays(&regions, &trips, Duration::ZERO).is_err());
        assert!("near".parse::<Region>().is_err());
        assert!("near:far".parse::<RoundTrip>().is_err());
    }
}
