//! A child process that writes until it is killed, and the check that its acknowledged writes survive.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    sync::Arc,
};

use bytes::Bytes;
use store::{
    NamespaceWrite, NamespacesWritten,
    conformance::model::{Owner, SHARD, batch, namespace, root, run, start},
};

/// The environment variable that passes the store's location to the child.
pub(crate) const LOCATION_VARIABLE: &str = "STORE_CHILD";

/// Write, and print each acknowledged write, until this process is killed.
pub(crate) async fn write_for_ever(owner: Owner) {
    let owner = Arc::new(owner);
    let first = u128::from(std::process::id()) << 32;
    let mut workers = Vec::new();
    for worker in 0..8_u128 {
        let owner = owner.clone();
        workers.push(tokio::spawn(async move {
            for number in 0..=u128::MAX {
                let number = first + number * 8 + worker;
                let run = run(&format!("w{number}"), number);
                let mut transaction = start(&run);
                transaction.history = vec![batch(&root(&run, number), 1, 4, 10, 0)];
                owner.commits(transaction).await;
                println!("acknowledged {number}");
                let table = owner.store.namespaces().await.expect("read");
                let put = vec![NamespaceWrite::Put(namespace(), Bytes::from(number.to_string()))];
                let message = vec![Bytes::from(number.to_string())];
                let written = owner.store.write_namespaces(table.notification, put, message).await.expect("written");
                if let NamespacesWritten::Committed { notification } = written {
                    println!("notified {notification}");
                }
            }
        }));
    }
    futures_util::future::join_all(workers).await;
}

/// The writes that were acknowledged in the killed processes.
#[derive(Default)]
pub(crate) struct Acknowledged {
    workflows: Vec<u128>,
    notified: i64,
}

impl Acknowledged {
    /// Run this binary as the test `child`, with `location` in its environment, and kill it after a few hundred
    /// acknowledgements. Repeats four times.
    pub(crate) fn by_children(location: &str) -> Self {
        let mut all = Self::default();
        for round in 1..=4 {
            all.by_child(Command::new(std::env::current_exe().expect("this test")), location, 100 * round, || {});
        }
        assert!(all.workflows.len() > 100, "{} commits", all.workflows.len());
        all
    }

    /// Run this binary through `command` as the test `child`. After `count` lines of output, call `before` and kill it.
    pub(crate) fn by_child(&mut self, mut command: Command, location: &str, count: usize, before: impl FnOnce()) {
        command.args(["child", "--exact", "--nocapture"]).env(LOCATION_VARIABLE, location).stdout(Stdio::piped());
        let mut child = command.spawn().expect("starts");
        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines().map_while(Result::ok);
        lines.by_ref().take(count).for_each(|line| self.take(&line));
        before();
        child.kill().expect("killed");
        child.wait().expect("gone");
        // Output that the child printed before it died counts too.
        lines.for_each(|line| self.take(&line));
    }

    fn take(&mut self, line: &str) {
        if let Some(number) = line.split("acknowledged ").nth(1).and_then(|text| text.parse::<u128>().ok()) {
            self.workflows.push(number);
        }
        if let Some(number) = line.split("notified ").nth(1).and_then(|text| text.parse::<i64>().ok()) {
            self.notified = self.notified.max(number);
        }
    }

    /// Check that all acknowledged writes are in the store.
    pub(crate) async fn check(self, owner: &Owner) {
        for number in self.workflows {
            let run = run(&format!("w{number}"), number);
            let found = owner.current(&run.workflow).await;
            assert_eq!(found.map(|found| found.run), Some(run.clone()));
            let (first, end) = (replicator_types::ids::EventId(1), replicator_types::ids::EventId(4));
            let page = owner.store.read_history(SHARD, &run.workflow, &root(&run, number), first, end, 9).await;
            assert_eq!(page.expect("history").batches.len(), 1);
        }
        let table = owner.store.namespaces().await.expect("read");
        assert!(table.notification >= self.notified);
        let last = owner.store.last_published().await.expect("read");
        assert_eq!(last + 1, table.notification, "a namespace and its message are one write");
        let messages = owner.store.published(-1, usize::MAX).await.expect("read");
        assert_eq!(messages.last().map(|(_, message)| message.clone()), Some(table.namespaces[0].record.clone()));
    }
}
