//! Injects the faults of a plan, and repairs them.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::{
    World,
    plan::{Fault, HostFault},
};
use crate::host::Host;

impl World {
    pub(super) async fn inject_all(&self, faults: &[(Duration, Fault, Duration)]) {
        join_all(faults.iter().map(|(at, fault, time)| self.inject(*at, *fault, *time))).await;
    }

    pub(super) async fn inject(&self, at: Duration, fault: Fault, time: Duration) {
        sleep(at).await;
        self.ledger.note(format!("{fault:?} for {time:?}"));
        let cut = |from: usize, to: usize| {
            for one in &self.machines[&from].0 {
                self.machines[&to].0.iter().for_each(|other| self.network.cut(one.site, other.site, time));
            }
        };
        match fault {
            Fault::Crash(member) => self.machines[&member].0.iter().for_each(Host::crash),
            Fault::Host(cluster, number, fault) => self.inject_into_host(cluster, number, fault, time).await,
            Fault::Stall(member) => self.machines[&member].1.stall(time),
            Fault::Freeze(member) => self.machines[&member].0.iter().for_each(|host| host.freeze(time)),
            Fault::FillDisk(member) => self.machines[&member].1.fill(time),
            Fault::Cut(from, to) => cut(from, to),
            Fault::Isolate(member) => {
                for other in self.plan.members.iter().filter(|other| **other != member) {
                    cut(member, *other);
                    cut(*other, member);
                }
            }
        }
        self.ledger.count(match fault {
            Fault::Crash(_) => "fault: crash",
            Fault::Stall(_) => "fault: disk stalls",
            Fault::Freeze(_) => "fault: member freezes",
            Fault::FillDisk(_) => "fault: disk is full",
            Fault::Cut(..) => "fault: cut one way",
            Fault::Isolate(_) => "fault: member cut off",
            Fault::Host(.., HostFault::Crash) => "fault: host crashes",
            Fault::Host(.., HostFault::Restart) => "fault: host restarts",
            Fault::Host(.., HostFault::Freeze) => "fault: host freezes",
            Fault::Host(.., HostFault::Partition) => "fault: host cut off from its neighbours",
        });
        sleep(time).await;
        match fault {
            Fault::Crash(member) => self.machines[&member].0.iter().for_each(Host::start),
            Fault::Host(cluster, number, HostFault::Crash | HostFault::Restart) => {
                self.machines[&cluster].0[number].start()
            }
            _ => {}
        }
    }

    async fn inject_into_host(&self, cluster: usize, number: usize, fault: HostFault, time: Duration) {
        let hosts = &self.machines[&cluster].0;
        let host = &hosts[number];
        match fault {
            HostFault::Crash => host.crash(),
            HostFault::Restart => host.stop().await,
            HostFault::Freeze => host.freeze(time),
            HostFault::Partition => {
                for other in hosts.iter().filter(|other| other.site != host.site) {
                    self.network.cut(host.site, other.site, time);
                    self.network.cut(other.site, host.site, time);
                }
            }
        }
    }
}
