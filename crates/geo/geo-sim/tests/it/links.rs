//! Memory is bounded on every kind of bad link, and is not if reclaiming needs stable links.

use geo_core::PlantedBug;
use geo_sim::{BadLink, Load, Scenario, run_bad_link};

const PACKET_BYTES: usize = 4 << 20;

fn check(link: BadLink, regions: u64) {
    let mut scenario = check_load(link, regions, Load::OwnKeys);
    // The planted bug leaves outages as they are, and with a third region flapping resembles them.
    if ![(BadLink::OneWay, 2), (BadLink::Flapping, 3)].contains(&(link, regions)) {
        scenario.plant = |region, _| region.planted = Some(PlantedBug::StableLinksOnly);
        let property = run_bad_link(&scenario, link, Load::OwnKeys).err().map(|it| it.property);
        assert_eq!(property, Some("memory is bounded on every link"), "{regions} regions");
    }
}

fn check_load(link: BadLink, regions: u64, load: Load) -> Scenario {
    let scenario = Scenario { regions, actors: 1, ..Scenario::draw(regions) };
    run_bad_link(&scenario, link, load).unwrap_or_else(|it| panic!("{regions} regions: {it:?}"));
    scenario
}

#[test]
fn memory_is_bounded_on_a_link_that_flaps() {
    (2..=3).for_each(|regions| check(BadLink::Flapping, regions));
}

#[test]
fn memory_is_bounded_on_a_link_that_works_one_way() {
    check(BadLink::OneWay, 2);
}

#[test]
fn memory_is_bounded_where_two_regions_talk_through_a_third() {
    check(BadLink::Bridged, 3);
}

#[test]
fn memory_is_bounded_on_a_link_that_flaps_during_an_outage() {
    check(BadLink::FlappingInOutage, 3);
}

#[test]
fn memory_is_bounded_on_a_one_way_link_beside_a_third_region() {
    check(BadLink::OneWay, 3);
}

#[test]
fn memory_is_bounded_on_a_link_that_is_slower_than_the_writes() {
    check(BadLink::Slow, 2);
}

#[test]
fn memory_is_bounded_on_two_links_that_are_slower_than_the_writes() {
    check(BadLink::Slow, 3);
}

#[test]
fn memory_is_bounded_on_a_link_that_is_slow_both_ways() {
    check(BadLink::SlowBothWays, 2);
}

#[test]
fn memory_is_bounded_if_regions_rewrite_the_same_elements_over_a_slow_link() {
    check_load(BadLink::Slow, 2, Load::SameElements);
}

#[test]
fn memory_is_bounded_if_regions_write_the_same_expiring_hashes_over_a_slow_link() {
    check_load(BadLink::Slow, 2, Load::SameHashes);
}

#[test]
fn memory_is_bounded_if_regions_write_the_same_hashes_over_a_link_that_is_slow_both_ways() {
    check_load(BadLink::SlowBothWays, 2, Load::SameHashes);
}

#[test]
fn memory_is_bounded_if_the_names_of_expired_keys_exceed_the_link_to_their_region() {
    check_load(BadLink::Slow, 2, Load::LongNames);
}

#[test]
fn memory_is_bounded_if_regions_write_the_same_hashes_over_two_slow_links() {
    check_load(BadLink::Slow, 3, Load::SameHashes);
}

#[test]
fn memory_is_bounded_if_the_names_of_expired_keys_exceed_two_links() {
    check_load(BadLink::Slow, 3, Load::LongNames);
}

/// Packets have their real size, so that each takes the link for many seconds.
fn check_large_packets(link: BadLink, regions: u64) -> Scenario {
    let mut scenario = Scenario { regions, actors: 1, ..Scenario::draw(regions) };
    scenario.plant = |region, _| region.packet_bytes = PACKET_BYTES;
    run_bad_link(&scenario, link, Load::ExpiringKeys).unwrap_or_else(|it| panic!("{it:?}"));
    scenario
}

#[test]
fn large_packets_on_a_slow_link_do_not_delay_the_opposite_direction() {
    let mut scenario = check_large_packets(BadLink::Slow, 2);
    scenario.plant = |region, _| {
        (region.packet_bytes, region.planted) = (PACKET_BYTES, Some(PlantedBug::OneLane));
    };
    let violation = run_bad_link(&scenario, BadLink::Slow, Load::ExpiringKeys).unwrap_err();
    assert_eq!(violation.property, "a slow link delays no other");
}

#[test]
fn large_packets_on_slow_links_do_not_delay_two_other_regions() {
    check_large_packets(BadLink::Slow, 3);
}

#[test]
fn memory_is_bounded_if_large_packets_fill_a_link_both_ways() {
    check_large_packets(BadLink::SlowBothWays, 2);
}
