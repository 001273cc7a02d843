//! Partitions of one task queue on several hosts, connected by a fake network that reorders messages and loses those
//! addressed to departing hosts and workers. Whatever happened before, eventually no worker waits on one host while
//! there is work on another.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use matching::{HostId, Matched, Output, Poller, PollerId, QueryId, QueueKey, QueueKind, TaskName, TaskQueues};
use replicator_types::{
    entropy::Entropy,
    ids::{EventId, NamespaceId, RunId, RunKey, WorkflowKey},
    io::{Dispatch, DispatchQueue},
    time::Timestamp,
};
use uuid::Uuid;

const NAMESPACE: NamespaceId = NamespaceId(Uuid::from_u128(1));

/// Partitions of the queue.
const PARTITIONS: u32 = 4;

/// One process incarnation of a host: its partitions of the queue, and its view of the cluster.
struct Host {
    queues: TaskQueues,
    /// All hosts, according to the last membership update.
    view: Vec<HostId>,
    /// The worker of each poll.
    polls: BTreeMap<PollerId, usize>,
    /// The index in `questions` of each query.
    queries: BTreeMap<QueryId, usize>,
    /// For each other host, the queues whose poller demand must still be announced to it.
    unannounced: BTreeMap<HostId, BTreeSet<Arc<QueueKey>>>,
    /// Hosts to which an announcement is in flight.
    busy: BTreeSet<HostId>,
}

/// A message in flight.
#[derive(Debug)]
enum Message {
    /// A membership update for a host.
    MembershipUpdate(HostId),
    /// A membership update for the shard.
    ShardMembershipUpdate,
    /// The shard's task changes reach each host in order; this delivers the next one.
    Change(HostId),
    /// Poller demand, from one host to another.
    Demand(HostId, HostId, Arc<QueueKey>, usize),
    /// A worker's poll.
    Poll(usize, HostId),
    /// A query.
    Query(usize, HostId),
}

/// A task change from the shard.
#[derive(Debug)]
enum Change {
    Offer(usize, u32),
    Withdraw(usize),
}

/// A task, as its shard knows it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Task {
    Pending,
    Started,
    Withdrawn,
}

struct World {
    entropy: Entropy,
    now: Timestamp,
    hosts: BTreeMap<HostId, Host>,
    incarnations: u128,
    network: Vec<Message>,
    shard_view: Vec<HostId>,
    changes: BTreeMap<HostId, std::collections::VecDeque<Change>>,
    tasks: Vec<Task>,
    /// Whether each query has its response.
    questions: Vec<bool>,
    workers: usize,
    /// Workers that are currently waiting for work.
    idle: BTreeSet<usize>,
    /// Whether hosts join and leave in this world, and workers die.
    has_churn: bool,
    /// Tasks that were dispatched although they had already been started.
    twice: usize,
}

fn key() -> QueueKey {
    QueueKey::new(NAMESPACE, QueueKind::Workflow, "q")
}

fn name(task: usize) -> TaskName {
    let workflow = WorkflowKey { namespace: NAMESPACE, workflow: task.to_string().as_str().into() };
    TaskName { run: RunKey { workflow, run: RunId(Uuid::from_u128(2)) }, scheduled: EventId(5) }
}

/// The owner of a partition. Hosts with the same view agree on it.
fn owner(view: &[HostId], partition: u32) -> HostId {
    view[partition as usize % view.len()]
}

impl World {
    fn new(seed: u64, has_churn: bool) -> Self {
        let mut world = Self {
            entropy: Entropy::new(seed),
            now: Timestamp::from_millis(1_000_000),
            hosts: BTreeMap::new(),
            incarnations: 0,
            network: Vec::new(),
            shard_view: Vec::new(),
            changes: BTreeMap::new(),
            tasks: Vec::new(),
            questions: Vec::new(),
            workers: 0,
            idle: BTreeSet::new(),
            has_churn,
            twice: 0,
        };
        for _ in 0..2 + world.below(3) {
            world.add_host();
        }
        // All hosts start with the same view.
        while let Some(update) = world.network.pop() {
            world.deliver(update);
        }
        world
    }

    fn below(&mut self, count: usize) -> usize {
        usize::try_from(self.entropy.next_u64() % count as u64).unwrap()
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn any_host(&mut self) -> HostId {
        let at = self.below(self.hosts.len());
        *self.hosts.keys().nth(at).unwrap()
    }

    fn add_host(&mut self) {
        self.incarnations += 1;
        let host = Host {
            queues: TaskQueues::starting_at(u64::try_from(self.incarnations).unwrap() << 32),
            view: vec![HostId(self.incarnations)],
            polls: BTreeMap::new(),
            queries: BTreeMap::new(),
            unannounced: BTreeMap::new(),
            busy: BTreeSet::new(),
        };
        self.hosts.insert(HostId(self.incarnations), host);
        self.broadcast_membership();
    }

    /// Kills a host. Its workers and query callers retry elsewhere.
    fn kill_host(&mut self, id: HostId) {
        let host = self.hosts.remove(&id).unwrap();
        self.changes.remove(&id);
        for worker in host.polls.into_values() {
            self.poll_somewhere(worker);
        }
        for question in host.queries.into_values() {
            self.ask(question);
        }
        self.broadcast_membership();
    }

    fn broadcast_membership(&mut self) {
        self.network.extend(self.hosts.keys().map(|id| Message::MembershipUpdate(*id)));
        self.network.push(Message::ShardMembershipUpdate);
    }

    fn poll_somewhere(&mut self, worker: usize) {
        self.idle.remove(&worker);
        let (view, partition) =
            (self.hosts.keys().copied().collect::<Vec<_>>(), self.below(PARTITIONS as usize) as u32);
        self.network.push(Message::Poll(worker, owner(&view, partition)));
    }

    fn ask(&mut self, question: usize) {
        let to = *self.hosts.keys().next().unwrap();
        self.network.push(Message::Query(question, to));
    }

    fn send_change(&mut self, to: HostId, change: Change) {
        self.changes.entry(to).or_default().push_back(change);
        self.network.push(Message::Change(to));
    }

    fn offer(&mut self, task: usize) {
        if self.shard_view.is_empty() {
            return;
        }
        let partition = u32::try_from(task).unwrap() % PARTITIONS;
        self.send_change(owner(&self.shard_view, partition), Change::Offer(task, partition));
    }

    /// Generates a random event.
    fn random_event(&mut self) {
        match self.below(10) {
            0..4 => {
                self.tasks.push(Task::Pending);
                self.offer(self.tasks.len() - 1);
            }
            4..7 => {
                self.workers += 1;
                self.poll_somewhere(self.workers);
            }
            7 if !self.tasks.is_empty() => {
                let task = self.below(self.tasks.len());
                if self.tasks[task] == Task::Pending {
                    self.tasks[task] = Task::Withdrawn;
                    for host in self.shard_view.clone() {
                        self.send_change(host, Change::Withdraw(task));
                    }
                }
            }
            8 if !self.has_churn => {
                self.questions.push(false);
                self.ask(self.questions.len() - 1);
            }
            8 if self.one_in(3) => {
                // A worker dies while polling.
                let id = self.any_host();
                let host = self.hosts.get_mut(&id).unwrap();
                if let Some((poll, worker)) = host.polls.pop_first() {
                    host.queues.handle_disconnect(self.now, poll, &key());
                    self.idle.remove(&worker);
                    self.process_outputs(id);
                }
            }
            9 if self.has_churn && self.one_in(4) => match self.hosts.len() {
                2.. if self.one_in(2) => {
                    let id = self.any_host();
                    self.kill_host(id);
                }
                _ => self.add_host(),
            },
            _ => self.pass(self.now + Duration::from_millis(100)),
        }
    }

    /// Advances time on all hosts.
    fn pass(&mut self, until: Timestamp) {
        self.now = until;
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.hosts.get_mut(&id).unwrap().queues.handle_timeout(self.now);
            self.process_outputs(id);
        }
    }

    /// Delivers one message. With churn, a poll may be lost along with its worker, and an announcement may fail and be
    /// retried.
    fn step(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let at = self.below(self.network.len());
        let message = self.network.swap_remove(at);
        match message {
            Message::Poll(..) if self.has_churn && self.one_in(10) => {}
            Message::Demand(from, to, key, _) if self.has_churn && self.one_in(10) => {
                self.retry_announcement(from, to, key)
            }
            message => self.deliver(message),
        }
    }

    fn retry_announcement(&mut self, from: HostId, to: HostId, key: Arc<QueueKey>) {
        let Some(host) = self.hosts.get_mut(&from) else { return };
        host.busy.remove(&to);
        host.unannounced.entry(to).or_default().insert(key);
        self.process_outputs(from);
    }

    fn deliver(&mut self, message: Message) {
        let (now, view) = (self.now, self.hosts.keys().copied().collect::<Vec<_>>());
        match message {
            Message::MembershipUpdate(id) => {
                let Some(host) = self.hosts.get_mut(&id) else { return };
                host.view = view;
                let (view, is_here) = (&host.view, |partition| owner(&host.view, partition) == id);
                let is_part = (0..PARTITIONS).any(is_here);
                host.queues.retain(|_, _, partition| is_here(partition), |_, _| is_part, |other| view.contains(&other));
                host.queues.set_shared(1 < host.view.len());
                self.process_outputs(id);
            }
            Message::ShardMembershipUpdate => {
                self.shard_view = view;
                let pending = (0..self.tasks.len()).filter(|task| self.tasks[*task] == Task::Pending);
                pending.collect::<Vec<_>>().into_iter().for_each(|task| self.offer(task));
            }
            Message::Change(id) => {
                let Some(change) = self.changes.get_mut(&id).and_then(std::collections::VecDeque::pop_front) else {
                    return;
                };
                let Some(host) = self.hosts.get_mut(&id) else { return };
                match change {
                    Change::Offer(task, partition) if owner(&host.view, partition) == id => {
                        let TaskName { run, scheduled } = name(task);
                        let queue = DispatchQueue::Workflow("q".into());
                        let dispatch = Dispatch {
                            run,
                            scheduled,
                            attempt: 1,
                            queue,
                            scheduled_time: now,
                            directive: Default::default(),
                        };
                        host.queues.offer(now, dispatch, partition);
                    }
                    // The offer is rejected, and is sent again according to the shard's current view.
                    Change::Offer(task, _) if self.tasks[task] == Task::Pending => self.offer(task),
                    Change::Offer(..) => {}
                    Change::Withdraw(task) => host.queues.withdraw(&name(task)),
                }
                self.process_outputs(id);
            }
            Message::Demand(from, to, key, count) => {
                match self.hosts.get_mut(&to) {
                    Some(host) if host.view.contains(&from) => {
                        host.queues.set_remote_demand(now, (*key).clone(), from, count)
                    }
                    Some(_) => return self.retry_announcement(from, to, key),
                    None => {}
                }
                if let Some(host) = self.hosts.get_mut(&from) {
                    host.busy.remove(&to);
                }
                self.process_outputs(from);
                self.process_outputs(to);
            }
            Message::Poll(worker, to) => match self.hosts.get_mut(&to) {
                // A host that owns no partition redirects the poll.
                Some(host) if (0..PARTITIONS).any(|partition| owner(&host.view, partition) == to) => {
                    let poll = host.queues.poll(now, key(), Poller::default()).unwrap();
                    host.polls.insert(poll, worker);
                    self.idle.insert(worker);
                    self.process_outputs(to);
                }
                _ => self.poll_somewhere(worker),
            },
            Message::Query(question, to) => match self.hosts.get_mut(&to) {
                Some(host) => {
                    let id = host.queues.query(now, key()).unwrap();
                    host.queries.insert(id, question);
                    self.process_outputs(to);
                }
                None => self.ask(question),
            },
        }
    }

    /// Processes a host's outputs, and announces its poller demand to the others.
    fn process_outputs(&mut self, id: HostId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let mut outputs = Vec::new();
        loop {
            outputs.extend(std::iter::from_fn(|| host.queues.poll_output()));
            // The shard knows immediately whether a task still has to be started.
            let handed = outputs.iter_mut().find_map(|output| match output {
                Output::PollCompleted(_, Matched::Task(handed))
                    if self.tasks[number(&handed.name)] == Task::Pending =>
                {
                    Some(handed.clone())
                }
                _ => None,
            });
            let Some(handed) = handed else { break };
            self.tasks[number(&handed.name)] = Task::Started;
            host.queues.release(self.now, &handed, true);
            outputs.retain(|output| match output {
                Output::PollCompleted(poll, Matched::Task(other)) if *other == handed => {
                    self.idle.remove(&host.polls.remove(poll).unwrap());
                    false
                }
                _ => true,
            });
        }
        let mut again = Vec::new();
        for output in outputs {
            match output {
                Output::PollCompleted(poll, matched) => {
                    let worker = host.polls.remove(&poll).unwrap();
                    self.idle.remove(&worker);
                    match matched {
                        Matched::Redirected(to) => self.network.push(Message::Poll(worker, to)),
                        Matched::Query(query, _) => {
                            host.queues.end_query(query);
                            self.questions[host.queries.remove(&query).unwrap()] = true;
                        }
                        Matched::Task(handed) => {
                            self.twice += usize::from(self.tasks[number(&handed.name)] == Task::Started);
                            host.queues.release(self.now, &handed, false);
                            again.push(worker);
                        }
                        Matched::Moved | Matched::Nothing => again.push(worker),
                    }
                }
                Output::NoPoller(_) | Output::Moved(_) => unreachable!("queries are put where hosts stay"),
            }
        }
        while let Some(key) = host.queues.poll_demand_change() {
            for other in host.view.iter().filter(|other| **other != id) {
                host.unannounced.entry(*other).or_default().insert(key.clone());
            }
        }
        host.unannounced.retain(|other, _| host.view.contains(other));
        for (other, keys) in &mut host.unannounced {
            if !host.busy.contains(other)
                && let Some(key) = keys.pop_first()
            {
                host.busy.insert(*other);
                let count = host.queues.poller_demand(&key);
                self.network.push(Message::Demand(id, *other, key, count));
            }
        }
        again.into_iter().for_each(|worker| self.poll_somewhere(worker));
        // Releasing a task may have caused further changes.
        if self.hosts[&id].queues.has_demand_changes() {
            self.process_outputs(id);
        }
    }

    /// Runs until quiescent: all messages are delivered, and lost ones time out.
    fn run_until_quiescent(&mut self) {
        self.has_churn = false;
        for _ in 0..100_000 {
            if !self.network.is_empty() {
                self.step();
                continue;
            }
            let soon = self.now + Duration::from_secs(2);
            let due = self.hosts.values().filter_map(|host| host.queues.poll_timeout()).min();
            match due.filter(|due| *due <= soon) {
                Some(due) => self.pass(due),
                None => return,
            }
        }
        panic!("it does not come to rest");
    }

    /// Tasks and queries that no worker has received.
    fn waiting(&self) -> usize {
        let tasks = self.tasks.iter().filter(|task| **task == Task::Pending).count();
        tasks + self.questions.iter().filter(|is_answered| !**is_answered).count()
    }

    /// Adds as many workers as there are waiting tasks and queries.
    fn finish(&mut self) {
        for _ in 0..self.waiting() {
            self.workers += 1;
            self.poll_somewhere(self.workers);
        }
        self.run_until_quiescent();
    }
}

fn number(name: &TaskName) -> usize {
    name.run.workflow.workflow.to_string().parse().unwrap()
}

fn run_world(seed: u64, has_churn: bool) -> World {
    let mut world = World::new(seed, has_churn);
    for _ in 0..60 {
        world.random_event();
        for _ in 0..world.below(4) {
            world.step();
        }
    }
    world.run_until_quiescent();
    assert!(
        world.idle.is_empty() || world.waiting() == 0,
        "seed {seed}: {} workers wait, and there is work for {}",
        world.idle.len(),
        world.waiting()
    );
    world
}

#[test]
fn no_worker_waits_while_there_is_work_on_another_host() {
    for seed in 0..3000 {
        let mut world = run_world(seed, false);
        assert_eq!(world.twice, 0, "seed {seed}: a task was handed out twice");
        let now = world.now;
        let waiting = world.tasks.iter().filter(|task| **task == Task::Pending).count();
        let mut backlog = |host: &mut Host| host.queues.describe(now, &key()).load().backlog;
        let backlog: usize = world.hosts.values_mut().map(&mut backlog).sum();
        assert_eq!(backlog, waiting, "seed {seed}: what was withdrawn waits, or what waits is forgotten");
        world.finish();
        assert_eq!(world.waiting(), 0, "seed {seed}: work for which there are workers");
    }
}

#[test]
fn no_worker_waits_while_there_is_work_despite_churn() {
    for seed in 0..3000 {
        let mut world = run_world(seed, true);
        world.finish();
        assert_eq!(world.waiting(), 0, "seed {seed}: work for which there are workers");
    }
}
