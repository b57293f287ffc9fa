//! The Raft core in simulation: the original courses' scenarios by name, randomized faults, and
//! planted bugs that must be found.

mod apply_pool;
mod database;
mod determinism;
mod explore;
mod full_disks;
mod keepalives;
mod kvraft;
mod leases;
mod planted;
mod quiescence;
mod raft_3a;
mod raft_3b;
mod raft_3c;
mod raft_3d;
mod raft_c2;
mod read_leases;
mod reads;
mod regions;
mod rsm_4a;
mod swarm;
mod unchanged;
mod zones;
