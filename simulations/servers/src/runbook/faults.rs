//! Injects a fault, and repairs it.

use std::time::Duration;

use simulations::random::{Random, Range};
use tokio::time::{Instant, sleep};

use super::{
    Roles, World,
    members::Member,
    plan::{Fault, FaultKind},
};

impl World {
    /// Returns when the fault has ended.
    pub(super) async fn inject(&self, Fault { kind, of, lasts }: Fault, roles: Roles<'_>) {
        let (member, time) = (roles.get(of), Duration::from(lasts));
        self.ledger.note(format!("{kind:?} of {} for {time:?}", member.name));
        self.ledger.count(counter(kind));
        self.end_calm();
        match kind {
            FaultKind::Crash => member.crash(),
            FaultKind::Freeze => member.hosts.iter().for_each(|host| host.freeze(time)),
            FaultKind::Isolation => self.isolate(member, time),
            FaultKind::FullDisk => member.storage.fill(time),
            FaultKind::LostDisk => member.lose_database(),
            FaultKind::MissingVolume => member.detach_volume(),
            FaultKind::CrashLoopWithoutVolume => return self.crash_repeatedly(member, time).await,
        }
        sleep(time).await;
        match kind {
            FaultKind::Crash | FaultKind::LostDisk => member.start(),
            FaultKind::MissingVolume => member.attach_volume(),
            _ => {}
        }
        self.ledger.note(format!("{kind:?} of {} ends", member.name));
    }

    fn isolate(&self, member: &Member, time: Duration) {
        let others = self.members.iter().filter(|it| it.index != member.index).flat_map(|it| &it.hosts);
        for (here, there) in others.flat_map(|there| member.hosts.iter().map(|here| (here.site, there.site))) {
            self.network.cut(here, there, time);
            self.network.cut(there, here, time);
        }
    }

    async fn crash_repeatedly(&self, member: &Member, time: Duration) {
        let (end, mut random) = (Instant::now() + time, Random::of(self.plan.seed, "crash loop", 0));
        while Instant::now() < end {
            member.lose_database();
            member.start();
            sleep(random.duration(LIFETIME_IN_CRASH_LOOP)).await;
        }
    }
}

fn counter(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Crash => "fault: crash",
        FaultKind::Freeze => "fault: member freezes",
        FaultKind::Isolation => "fault: member cut off",
        FaultKind::FullDisk => "fault: disk is full",
        FaultKind::LostDisk => "fault: disk is lost",
        FaultKind::MissingVolume => "fault: start without the volume",
        FaultKind::CrashLoopWithoutVolume => "fault: crash loop without a volume",
    }
}

const LIFETIME_IN_CRASH_LOOP: Range = Range::millis(200, 2_500);
