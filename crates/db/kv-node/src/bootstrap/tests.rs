//! The bootstrap rules, in a model whose nodes start, stop and ask each other in every order.

use std::collections::HashSet;

use super::*;

const OLD: u64 = 0xdead;
const RECOVERED: u64 = 0xbeef;

/// A node's directory.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
enum Disk {
    Empty,
    /// It belongs to this cluster, whose nodes all know its current members.
    Of(u64),
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Model {
    disks: Vec<Disk>,
    /// `None` while a node is down.
    running: Vec<Option<Knowledge>>,
    /// The nodes whose directories the operator has yet to delete.
    to_wipe: BTreeSet<usize>,
    /// The node that was recovered, and those that it has added since.
    recovered: Option<usize>,
    joined: BTreeSet<usize>,
    is_overdue: bool,
}

fn id(at: usize) -> NodeId {
    NodeId::new(at as u64 + 1)
}

fn store(at: usize) -> u64 {
    at as u64 + 100
}

fn knowledge(at: usize, count: usize) -> Knowledge {
    Knowledge::new(id(at), store(at), (0..count).map(id).collect())
}

fn data(id: u64, asker: Admission) -> Standing {
    Standing::Data(Holder { id: Some(id), asker, led_term: None })
}

impl Model {
    fn stopped(disks: Vec<Disk>) -> Self {
        let recovered = disks.iter().position(|disk| *disk == Disk::Of(RECOVERED));
        let (to_wipe, joined) = (BTreeSet::new(), BTreeSet::new());
        let running = vec![None; disks.len()];
        Self { disks, running, to_wipe, recovered, joined, is_overdue: false }
    }

    fn answer(&self, peer: usize, asker: usize) -> Standing {
        match self.disks[peer] {
            _ if self.running[peer].is_none() => Standing::Silent,
            Disk::Empty => Standing::Empty { store: store(peer) },
            Disk::Of(OLD) => data(OLD, Admission::LostData),
            Disk::Of(RECOVERED) if !self.joined.contains(&asker) => {
                let invites = self.recovered == Some(peer);
                data(RECOVERED, if invites { Admission::Invited } else { Admission::NotMember })
            }
            Disk::Of(id) => data(id, Admission::Member),
        }
    }

    fn after(&self, step: impl FnOnce(&mut Self)) -> Self {
        let mut next = self.clone();
        step(&mut next);
        next
    }

    /// The states after one more event.
    fn successors(&self) -> Vec<Self> {
        let (count, mut next) = (self.disks.len(), Vec::new());
        for at in 0..count {
            let Some(known) = &self.running[at] else {
                next.push(self.after(|it| it.running[at] = Some(knowledge(at, count))));
                continue;
            };
            if self.to_wipe.contains(&at) {
                next.push(self.after(|it| {
                    it.to_wipe.remove(&at);
                    (it.disks[at], it.running[at]) = (Disk::Empty, None);
                }));
            }
            if self.disks[at] != Disk::Empty {
                continue;
            }
            for peer in (0..count).filter(|peer| *peer != at) {
                let answer = self.answer(peer, at);
                next.push(
                    self.after(|it| it.running[at].as_mut().unwrap().record(id(peer), answer)),
                );
            }
            match decide(known, self.is_overdue) {
                Decision::Follow { id: None } => unreachable!("every cluster here has an id"),
                Decision::Found { id } | Decision::Follow { id: Some(id) } => {
                    next.push(self.after(|it| {
                        (it.disks[at], it.running[at]) = (Disk::Of(id), Some(knowledge(at, count)));
                    }));
                }
                Decision::Join { .. } => next.push(self.after(|it| it.joined.extend([at]))),
                Decision::Wait { .. } | Decision::Refuse { .. } => {}
            }
        }
        next
    }

    /// Visits every reachable state. Returns the disks of those in which nothing more can change.
    fn explore(self, check: impl Fn(&Self)) -> Vec<Vec<Disk>> {
        let (mut seen, mut waiting, mut ends) = (HashSet::new(), vec![self], Vec::new());
        while let Some(state) = waiting.pop() {
            if !seen.insert(state.clone()) {
                continue;
            }
            check(&state);
            let mut next = state.successors();
            next.retain(|it| *it != state);
            if next.is_empty() && !ends.contains(&state.disks) {
                ends.push(state.disks);
            }
            waiting.append(&mut next);
        }
        ends
    }

    fn clusters(&self) -> BTreeSet<u64> {
        let ids = self.disks.iter().filter_map(|disk| match disk {
            Disk::Empty => None,
            Disk::Of(id) => Some(*id),
        });
        ids.collect()
    }

    fn assert_one_cluster(&self) {
        assert!(self.clusters().len() <= 1, "{self:#?}");
    }
}

fn one_of_three(at: usize, cluster: u64) -> Vec<Disk> {
    (0..3).map(|it| if it == at { Disk::Of(cluster) } else { Disk::Empty }).collect()
}

#[test]
fn new_nodes_found_one_cluster_in_every_order() {
    let ends = Model::stopped(vec![Disk::Empty; 3]).explore(Model::assert_one_cluster);
    assert_eq!(ends, [vec![Disk::Of(store(0)); 3]]);
}

#[test]
fn empty_nodes_join_a_recovered_one_in_every_order() {
    for at in 0..3 {
        let ends = Model::stopped(one_of_three(at, RECOVERED)).explore(Model::assert_one_cluster);
        assert_eq!(ends, [vec![Disk::Of(RECOVERED); 3]]);
    }
}

#[test]
fn empty_nodes_never_found_a_cluster_beside_a_survivor() {
    for at in 0..3 {
        let ends = Model::stopped(one_of_three(at, OLD)).explore(Model::assert_one_cluster);
        assert_eq!(ends, [one_of_three(at, OLD)]);
    }
}

#[test]
fn nodes_that_are_wiped_in_any_order_found_one_cluster_after_the_last() {
    let model = Model { to_wipe: (0..3).collect(), ..Model::stopped(vec![Disk::Of(OLD); 3]) };
    assert_eq!(model.explore(Model::assert_one_cluster), [vec![Disk::Of(store(0)); 3]]);
}

#[test]
fn the_timeout_does_not_overrule_a_survivor_that_runs() {
    for cluster in [OLD, RECOVERED] {
        let mut model = Model { is_overdue: true, ..Model::stopped(one_of_three(2, cluster)) };
        model.running[2] = Some(knowledge(2, 3));
        assert_eq!(model.explore(Model::assert_one_cluster).len(), 1);
    }
}

#[test]
fn after_the_timeout_a_majority_founds_without_those_never_seen_with_data() {
    let mut known = knowledge(1, 3);
    known.record(id(0), Standing::Silent);
    assert_eq!(decide(&known, true), Decision::Wait { peer: id(2) }, "not asked yet");
    known.record(id(2), Standing::Silent);
    assert_eq!(decide(&known, true), Decision::Wait { peer: id(0) }, "no majority");
    known.record(id(2), Standing::Empty { store: store(2) });
    assert_eq!(decide(&known, false), Decision::Wait { peer: id(0) });
    assert_eq!(decide(&known, true), Decision::Found { id: store(1) });
    known.record(id(0), data(OLD, Admission::LostData));
    known.record(id(0), Standing::Silent);
    let refusal = Decision::Refuse { peer: id(0), admission: Admission::LostData };
    assert_eq!(decide(&known, true), refusal);
}

#[test]
fn a_node_that_joined_later_prevents_a_founding_only_while_it_answers() {
    let mut known = knowledge(0, 2);
    known.record(id(1), Standing::Empty { store: store(1) });
    known.record(id(4), data(OLD, Admission::LostData));
    assert!(matches!(decide(&known, true), Decision::Refuse { .. }));
    known.record(id(4), Standing::Silent);
    assert_eq!(decide(&known, false), Decision::Found { id: store(0) });
}

#[test]
fn only_a_current_leader_of_the_same_cluster_reports_a_removal() {
    let leader = Holder { id: Some(1), asker: Admission::NotMember, led_term: Some(5) };
    assert!(leader.has_removed(Some(1), 5));
    assert!(!leader.has_removed(Some(1), 6) && !leader.has_removed(Some(2), 5));
    assert!(!Holder { led_term: None, ..leader }.has_removed(Some(1), 5));
    assert!(!Holder { asker: Admission::Member, ..leader }.has_removed(Some(1), 5));
}

#[test]
fn only_a_peer_that_knew_the_node_in_another_cluster_predates_this_one() {
    let peer = |asker| Holder { id: Some(1), asker, led_term: None };
    assert!(peer(Admission::Invited).predates(Some(2)));
    assert!(peer(Admission::LostData).predates(Some(2)));
    assert!(!peer(Admission::LostData).predates(Some(1)), "it has missed a replacement");
    assert!(!peer(Admission::LostData).predates(None));
    assert!(!peer(Admission::Member).predates(Some(2)), "the ids have not converged yet");
    assert!(!peer(Admission::NotMember).predates(Some(2)));
}
