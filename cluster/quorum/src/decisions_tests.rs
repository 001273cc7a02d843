use std::time::Duration;

use proto::meridian::quorum::v1 as wire;

use super::*;

fn id() -> NamespaceId {
    NamespaceId::from_bytes([1; 16])
}

/// Clusters `a` and `b`, a witness, and the decisions so far.
struct Log {
    decisions: Decisions,
    index: u64,
}

impl Log {
    fn new() -> Self {
        let mut log = Self { decisions: Decisions::default(), index: 0 };
        for (number, name) in [(1, "a"), (2, "b"), (3, "w")] {
            let versions = (name != "w").then_some(Versions { initial: ClusterId(number), increment: 10 });
            let id = MemberId(u64::from(number.unsigned_abs()));
            let peer = Peer { id, name: name.into(), address: format!("{name}:1"), versions, joined: 0 };
            log.append(What::Join(peer)).unwrap();
        }
        log
    }

    /// Appends and applies a command, and checks that command and state survive a round trip through the wire format.
    fn append(&mut self, what: What) -> Result<(), Refusal> {
        self.index += 1;
        let order = Order { at: Timestamp(7), who: "who".into(), why: "why".into(), ticket: 9, what };
        assert_eq!(Order::try_from(&wire::Order::from(&order)), Ok(order.clone()));
        let verdict = self.decisions.apply(self.index, &order);
        assert_eq!(Decisions::try_from(&wire::Decisions::from(&self.decisions)).as_ref(), Ok(&self.decisions));
        verdict
    }

    fn policy(&mut self, mode: Mode) -> Result<(), Refusal> {
        let policy = Policy { mode, order: vec!["a".into(), "b".into()], ..Policy::default() };
        let (name, holder, version) = ("shop".into(), "a".into(), FailoverVersion(1));
        self.append(What::SetPolicy { namespace: id(), name, policy, holder, version })
    }

    fn accept(&mut self, by: &str, revision: u64, version: i64) -> Result<(), Refusal> {
        let version = FailoverVersion(version);
        self.append(What::Accept { namespace: id(), revision, by: by.into(), incarnation: 5, version })
    }

    fn shift(&mut self, to: &str, is_seizure: bool) -> Result<(), Refusal> {
        let Governed { revision, holder: from, version, .. } = self.shop().clone();
        let to = to.into();
        self.append(What::Move(Move { namespace: id(), revision, from, to, version, is_seizure, is_complete: false }))
    }

    fn pair(&mut self, revision: u64, partner: Option<&str>) -> Result<(), Refusal> {
        self.append(What::Pair { namespace: id(), revision, partner: partner.map(Into::into) })
    }

    fn shop(&self) -> &Governed {
        &self.decisions.namespaces[&id()]
    }

    fn place(&self) -> (&str, i64, Tenancy) {
        let shop = self.shop();
        (shop.holder.as_str(), shop.version.0, shop.tenancy)
    }
}

#[test]
fn a_namespace_is_seized_only_from_a_cluster_that_needs_a_lease() {
    let mut log = Log::new();
    log.policy(Mode::Automatic).unwrap();
    assert_eq!(log.place(), ("a", 1, Tenancy::Free));
    let refused = log.shift("b", true).unwrap_err();
    assert_eq!(refused, "the cluster that has the namespace may answer without a lease");
    let revision = log.shop().revision;
    log.accept("a", revision, 1).unwrap();
    assert_eq!(log.place(), ("a", 1, Tenancy::Held(5)));
    log.shift("b", true).unwrap();
    assert_eq!(log.place(), ("b", 2, Tenancy::Vacant));
    assert_eq!(log.decisions.deposed[&"a".into()], log.index);
    let late = log.accept("a", revision, 1).unwrap_err();
    assert_eq!(late, "there was another decision about the namespace meanwhile");
}

#[test]
fn after_a_pause_a_cluster_may_not_know_that_it_needs_a_lease_again() {
    let mut log = Log::new();
    log.policy(Mode::Automatic).unwrap();
    log.accept("a", log.shop().revision, 1).unwrap();
    for is_paused in [true, false] {
        log.append(What::Pause { namespace: None, is_paused }).unwrap();
        assert_eq!(log.place(), ("a", 1, Tenancy::Free));
        assert!(log.shift("b", true).is_err());
    }
    // The namespace was failed over manually in the meantime.
    log.accept("b", log.shop().revision, 12).unwrap();
    assert_eq!(log.place(), ("b", 12, Tenancy::Held(5)));
    let kinds: Vec<_> = log.decisions.journal.iter().skip(3).map(|deed| deed.kind.clone()).collect();
    let moved = Kind::Moved { from: "a".into(), to: "b".into(), version: FailoverVersion(12) };
    assert_eq!(kinds, [Kind::Policy, Kind::Paused, Kind::Resumed, moved]);
}

#[test]
fn a_cluster_gets_a_namespace_only_if_it_knows_that_it_needs_a_lease() {
    let mut log = Log::new();
    for mode in [Mode::Automatic, Mode::Manual, Mode::Automatic] {
        log.policy(mode).unwrap();
        assert_eq!(log.shop().governed_from, log.index);
    }
    for namespace in [None, Some(id())] {
        log.append(What::Pause { namespace, is_paused: true }).unwrap();
        log.append(What::Pause { namespace, is_paused: false }).unwrap();
        assert_eq!(log.shop().governed_from, log.index);
    }
}

#[test]
fn only_the_cluster_that_has_everything_may_take_a_namespace() {
    let mut log = Log::new();
    log.policy(Mode::Automatic).unwrap();
    log.accept("a", log.shop().revision, 1).unwrap();
    let revision = log.shop().revision;
    log.pair(revision, Some("c")).unwrap();
    let refused = log.shift("b", true).unwrap_err();
    assert_eq!(refused, "cluster c has everything that was acknowledged, and b may not: move it to c");
    let late = log.pair(revision, None).unwrap_err();
    assert_eq!(late, "there was another decision about the namespace meanwhile");
    log.pair(log.shop().revision, None).unwrap();
    log.shift("b", true).unwrap();
    assert_eq!(log.place(), ("b", 2, Tenancy::Vacant));
    let kinds: Vec<_> = log.decisions.journal.iter().rev().take(3).map(|deed| deed.kind.clone()).collect();
    let moved = Kind::Moved { from: "a".into(), to: "b".into(), version: FailoverVersion(2) };
    assert_eq!(kinds, [moved, Kind::Alone, Kind::Confirmed("c".into())]);
}

#[test]
fn what_a_policy_needs() {
    let mut log = Log::new();
    log.append(What::Leave(MemberId(3))).unwrap();
    let refused = log.policy(Mode::Automatic).unwrap_err();
    assert!(refused.starts_with("needs a quorum of at least three members"), "{refused}");
    log.policy(Mode::Recommend).unwrap();
    log.append(What::Leave(MemberId(2))).unwrap();
    let stranger = Policy { order: vec!["a".into(), "b".into()], mode: Mode::Recommend, ..Policy::default() };
    assert_eq!(stranger.check(&log.decisions).unwrap_err(), "names cluster b, which has no member in the quorum");
    assert_eq!(Policy::default().minimum_stay, Duration::from_secs(300));
}
