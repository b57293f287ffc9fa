//! When a group quiesces, what wakes it, and what node heartbeats report.

use std::time::Duration;

use raft::{
    Event, LivenessEvent, LogBase, MembershipChange, NodeHeartbeat, NodeHeartbeats, Raft,
    ReadToken, RoleKind, ZoneChange,
};
use stdx::{GroupId, Instant, Term};

use crate::cluster::{Cluster, config, id};

const GROUP: GroupId = GroupId::new(7);
const BEAT: Duration = Duration::from_millis(100);
const IDLE: Duration = Duration::from_secs(4);

fn heartbeat(words: &[u64]) -> NodeHeartbeat {
    NodeHeartbeat::decode(words.iter().flat_map(|word| word.to_le_bytes()).collect()).unwrap()
}

fn events(heartbeats: &mut NodeHeartbeats) -> Vec<(GroupId, LivenessEvent)> {
    std::iter::from_fn(|| heartbeats.poll_event()).collect()
}

fn three() -> Cluster {
    let mut cluster = Cluster::new(3, config(), 1);
    cluster.elect(id(1));
    cluster
}

/// Node 1's heartbeat state after it hears from the nodes in `there` and checks its group.
fn look(cluster: &mut Cluster, there: &[u64]) -> NodeHeartbeats {
    cluster.input(id(1), |raft, now| {
        let mut heartbeats = NodeHeartbeats::new(&config(), now, 1);
        for node in there {
            heartbeats.on_heartbeat(now, id(*node), &heartbeat(&[*node]));
        }
        heartbeats.look_at(GROUP, raft);
        heartbeats
    })
}

fn is_quiesced(cluster: &mut Cluster, there: &[u64]) -> bool {
    look(cluster, there);
    cluster.raft(id(1)).is_quiesced()
}

fn tell(cluster: &mut Cluster, node: u64, event: LivenessEvent) {
    cluster.input(id(node), |raft, now| raft.on_liveness_event(now, event));
}

fn vouched(leader: u64, term: u64) -> LivenessEvent {
    LivenessEvent::Vouched { leader: id(leader), term: Term::new(term) }
}

/// Three members that have been quiesced for a minute.
fn quiesced() -> Cluster {
    let mut cluster = three();
    cluster.advance(IDLE + BEAT);
    cluster.take_events();
    assert!(is_quiesced(&mut cluster, &[2, 3]));
    tell(&mut cluster, 2, vouched(1, 1));
    tell(&mut cluster, 3, vouched(1, 1));
    cluster.advance(Duration::from_secs(60));
    cluster
}

#[test]
fn a_group_that_quiesces_has_no_timer_and_no_lease() {
    let mut cluster = quiesced();
    for node in [1, 2, 3].map(id) {
        assert_eq!(cluster.raft(node).poll_timeout(), None);
        cluster.input(node, Raft::on_timeout);
    }
    assert!(cluster.wire.is_empty());
    assert_eq!(cluster.take_events(), [(id(1), Event::LeaseChanged { until: None })]);
}

#[test]
fn a_reply_from_before_the_quiescence_wakes_no_leader_but_keeps_one_in_office() {
    let mut cluster = three();
    cluster.advance(IDLE + BEAT);
    cluster.skip(BEAT);
    cluster.input(id(1), Raft::on_timeout);
    let mut reply = None;
    while let Some(next) = cluster.wire.front() {
        if next.from == id(2) {
            reply = next.message.keepalive();
        }
        cluster.deliver_one();
    }
    assert!(is_quiesced(&mut cluster, &[2, 3]));
    let (mut leader, reply) = (cluster.raft(id(1)).clone(), reply.unwrap());
    let mut now = cluster.clock(id(1)).after(IDLE);
    leader.on_message(now, id(2), reply.clone());
    assert!(leader.is_quiesced());
    leader.stir(now);
    let end = now.after(config().election_timeout_max * 3);
    while now < end {
        now = now.after(BEAT);
        leader.on_message(now, id(2), reply.clone());
        leader.on_timeout(now);
        assert_eq!(leader.role(), RoleKind::Leader);
        assert!(leader.lease_until().is_none_or(|until| until < now));
    }
}

#[test]
fn a_leader_quiesces_only_when_nothing_was_wanted_for_long() {
    let mut cluster = three();
    cluster.advance(IDLE);
    cluster.input(id(1), Raft::stir);
    cluster.advance(IDLE - BEAT);
    assert!(!is_quiesced(&mut cluster, &[2, 3]));
    cluster.advance(2 * BEAT);
    assert!(!is_quiesced(&mut cluster, &[]), "without a quorum");
    assert!(is_quiesced(&mut cluster, &[2]));
}

#[test]
fn a_leader_stays_awake_while_anything_is_left_to_do() {
    let troubles: [fn(&mut Cluster); 6] = [
        |it| it.crash(id(3)),
        |it| it.input(id(1), |raft, _| raft.set_disk_fit(false)),
        |it| {
            it.nodes.get_mut(&id(3)).unwrap().disk_held = true;
            it.propose(id(1), "a").unwrap();
        },
        |it| {
            it.advance(IDLE);
            it.crash(id(3));
        },
        |it| {
            it.add(id(4), LogBase::default());
            let change = MembershipChange::AddLearner(id(4));
            it.input(id(1), |raft, now| raft.propose_membership(now, &change)).unwrap();
        },
        |it| {
            let zone = || "a".parse().unwrap();
            for change in
                [ZoneChange::Home { id: id(2), zone: zone() }, ZoneChange::Prefer(vec![zone()])]
            {
                let change = MembershipChange::Zones(change);
                it.input(id(1), |raft, now| raft.propose_membership(now, &change)).unwrap();
            }
        },
    ];
    for (nth, trouble) in troubles.iter().enumerate() {
        let mut cluster = three();
        trouble(&mut cluster);
        cluster.advance(IDLE + BEAT);
        assert!(!is_quiesced(&mut cluster, &[2, 3, 4]), "{nth}");
    }
}

#[test]
fn a_follower_that_caught_up_answers_one_more_round_first() {
    let mut cluster = three();
    cluster.nodes.get_mut(&id(3)).unwrap().disk_held = true;
    cluster.propose(id(1), "a").unwrap();
    cluster.advance(IDLE + BEAT);
    cluster.release_disk(id(3));
    cluster.settle();
    assert!(!is_quiesced(&mut cluster, &[2, 3]));
    cluster.advance(BEAT);
    assert!(is_quiesced(&mut cluster, &[2, 3]));
}

#[test]
fn late_answers_bring_no_lease_back() {
    let mut cluster = three();
    cluster.advance(IDLE);
    cluster.skip(BEAT);
    cluster.input(id(1), Raft::on_timeout);
    assert!(is_quiesced(&mut cluster, &[2, 3]));
    cluster.settle();
    assert!(cluster.raft(id(1)).is_quiesced());
    assert_eq!(cluster.raft(id(1)).lease_until(), None);
}

#[test]
fn a_read_at_a_follower_wakes_the_leader_which_leads_on() {
    let mut cluster = quiesced();
    cluster.input(id(2), |raft, now| raft.read_index(now, ReadToken(1))).unwrap();
    cluster.advance(BEAT);
    let mut events = cluster.take_events().into_iter();
    assert!(events.any(|(_, event)| matches!(event, Event::ReadReady { .. })));
    assert!(cluster.raft(id(1)).readable_now(cluster.clock(id(1))));
}

#[test]
fn a_leader_wakes_for_news_of_members_and_takes_only_the_others_to_be_there() {
    let mut cluster = quiesced();
    tell(&mut cluster, 1, LivenessEvent::Changed(id(9)));
    assert!(cluster.raft(id(1)).is_quiesced());
    tell(&mut cluster, 1, LivenessEvent::Changed(id(2)));
    assert_eq!(cluster.raft(id(1)).better_disk(), Some(id(3)));
}

#[test]
fn a_follower_quiesces_only_for_its_own_leader_and_votes_for_no_rival() {
    let mut cluster = quiesced();
    let heard = cluster.clock(id(2));
    let lapsed = |leader| LivenessEvent::Lapsed { leader: id(leader), heard };
    tell(&mut cluster, 2, lapsed(3));
    assert!(cluster.raft(id(2)).is_quiesced());
    tell(&mut cluster, 2, lapsed(1));
    let wait = cluster.raft(id(2)).poll_timeout().unwrap().since(heard);
    assert!((10 * BEAT..20 * BEAT).contains(&wait), "{wait:?}");
    cluster.cut_all(&[id(1)], &[id(2)]);
    cluster.advance(IDLE);
    assert_eq!(cluster.raft(id(2)).role(), RoleKind::PreCandidate);
    assert_eq!(cluster.raft(id(3)).term(), Term::new(1));
    tell(&mut cluster, 3, vouched(1, 2));
    assert!(!cluster.raft(id(3)).is_quiesced(), "it has missed a term");
}

#[test]
fn a_node_heartbeat_names_the_groups_that_quiesce_and_these_hear_who_comes_and_goes() {
    let mut cluster = quiesced();
    let mut heartbeats = look(&mut cluster, &[2]);
    let now = heartbeats.poll_timeout();
    assert_eq!(heartbeats.on_timeout(now), Some(heartbeat(&[1, 7, 1])));
    assert_eq!(heartbeats.on_timeout(now), None);
    heartbeats.on_heartbeat(now, id(2), &heartbeat(&[2]));
    assert_eq!(events(&mut heartbeats), []);
    heartbeats.on_heartbeat(now, id(2), &heartbeat(&[22]));
    heartbeats.on_heartbeat(now, id(3), &heartbeat(&[3]));
    assert_eq!(events(&mut heartbeats), [2, 3].map(|it| (GROUP, LivenessEvent::Changed(id(it)))));
    cluster.input(id(2), |follower, _| heartbeats.look_at(GROUP, follower));
    assert_eq!(heartbeats.on_timeout(now.after(BEAT)), Some(heartbeat(&[1])));
    cluster.input(id(1), |leader, _| heartbeats.look_at(GROUP, leader));
    assert_eq!(heartbeats.on_timeout(now.after(2 * BEAT)), Some(heartbeat(&[1, 7, 1])));
}

#[test]
fn what_pulses_say_no_more_has_lapsed_and_so_has_all_of_a_silent_node() {
    let at = |beats: u32| Instant::EPOCH.after(beats * BEAT);
    let lapsed = LivenessEvent::Lapsed { leader: id(2), heard: at(1) };
    let mut heartbeats = NodeHeartbeats::new(&config(), at(0), 1);
    heartbeats.on_heartbeat(at(0), id(2), &heartbeat(&[2, 7, 1]));
    heartbeats.on_heartbeat(at(1), id(2), &heartbeat(&[2, 7, 3]));
    heartbeats.on_timeout(at(10));
    assert_eq!(
        events(&mut heartbeats),
        [vouched(2, 1), lapsed, vouched(2, 3)].map(|it| (GROUP, it))
    );
    heartbeats.on_timeout(at(11));
    assert_eq!(events(&mut heartbeats), [(GROUP, lapsed)]);
}

#[test]
fn a_node_heartbeat_that_is_cut_is_refused() {
    let whole = heartbeat(&[1, 7, 1]);
    for length in 0..24 {
        assert_eq!(NodeHeartbeat::decode(whole.bytes().slice(..length)).is_ok(), length == 8);
    }
}
