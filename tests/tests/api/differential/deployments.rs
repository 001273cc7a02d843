//! Worker deployments, and the runs on their versions. Each script uses a deployment named after it.

use std::{sync::LazyLock, time::Duration};

use serde_json::{Value, json};
use tests::{
    request::{
        self,
        command::{child, complete, continue_as_new},
        merged,
    },
    wait,
};
use tokio::{select, time::sleep};

use super::{
    compare::{Servers, compare_on},
    side::Side,
};

static SERVERS: LazyLock<Servers> = LazyLock::new(|| {
    let settings = [
        ("matching.wv.VersionDrainageStatusVisibilityGracePeriod", "\"1s\""),
        ("matching.wv.VersionDrainageStatusRefreshInterval", "\"1s\""),
        ("matching.numTaskqueueReadPartitions", "1"),
        ("matching.numTaskqueueWritePartitions", "1"),
        ("frontend.enableCancelWorkerPollsOnShutdown", "true"),
        ("frontend.workerVersioningDataAPIs", "true"),
        ("frontend.workerVersioningRuleAPIs", "true"),
        ("frontend.workflowRulesAPIsEnabled", "true"),
        ("matching.wv.ReachabilityBuildIdVisibilityGracePeriod", "\"1s\""),
    ];
    Servers::start("deployments", &settings, |_| {})
});

/// Fields that the real server's system workflows maintain or update asynchronously. The real server may apply a change
/// twice, and then reports the new state as the previous one.
const NOT_COMPARED: [&str; 12] = [
    "previousVersion",
    "previousDeploymentVersion",
    "previousPercentage",
    "previousManagerIdentity",
    "conflictToken",
    "drainageInfo",
    "revisionNumber",
    "routingConfigUpdateState",
    "sourceDeploymentRevisionNumber",
    "lastModifierIdentity",
    "versionSummaries",
    "latestVersionSummary",
];

pub(crate) fn script(name: &str, run: impl AsyncFn(&mut Side)) {
    fn strip(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|name, _| !NOT_COMPARED.contains(&name.as_str()));
                fields.values_mut().for_each(strip);
            }
            Value::Array(items) => items.iter_mut().for_each(strip),
            _ => {}
        }
    }
    compare_on(&SERVERS, name, async |side| {
        let namespace = json!({"namespace": "default", "workflowExecutionRetentionPeriod": "86400s"});
        let _ = side.quietly_or_not("RegisterNamespace", namespace).await;
        run(side).await;
        side.seen.iter_mut().flat_map(|step| &mut step.outcome).for_each(strip);
    });
}

impl Side {
    fn version(&self, build: &str) -> Value {
        json!({"deploymentName": self.script, "buildId": build})
    }

    fn worker(&self, build: &str) -> Value {
        json!({"deploymentOptions": merged(self.version(build), json!({"workerVersioningMode": "WORKER_VERSIONING_MODE_VERSIONED"}))})
    }

    fn poll_of(&self, build: &str) -> Value {
        merged(
            json!({"namespace": "default", "taskQueue": {"name": self.script}, "identity": build}),
            self.worker(build),
        )
    }

    async fn on_deployment(&mut self, rpc: &str, fields: Value) -> Value {
        let request = json!({"namespace": "default", "deploymentName": self.script, "identity": "operator"});
        self.step(&format!("{rpc} {fields}"), &rpc.replace('*', "WorkerDeployment"), merged(request, fields)).await
    }

    async fn on_version(&mut self, rpc: &str, build: &str, fields: Value) -> Value {
        let request = json!({"namespace": "default", "deploymentVersion": self.version(build)});
        self.step(
            &format!("{rpc} {build} {fields}"),
            &rpc.replace('*', "WorkerDeploymentVersion"),
            merged(request, fields),
        )
        .await
    }

    /// Repeats a call until the response contains `text`. The real server rate-limits such calls to a few per second.
    pub(crate) async fn until_response_contains(&self, rpc: &str, request: Value, text: &str) -> Value {
        wait::until_async(text, async || {
            sleep(Duration::from_millis(100)).await;
            match self.quietly_or_not(rpc, merged(json!({"namespace": "default"}), request.clone())).await {
                Ok(response) if response.to_string().contains(text) => Ok(response),
                other => Err(other),
            }
        })
        .await
    }

    async fn until_version(&self, build: &str, text: &str) -> Value {
        self.until_response_contains(
            "DescribeWorkerDeploymentVersion",
            json!({"deploymentVersion": self.version(build)}),
            text,
        )
        .await
    }

    /// A worker polls until its version is registered, and then shuts down, which ends its poll.
    async fn enrol(&self, build: &str) {
        let instance = json!({"workerInstanceKey": self.id(build), "identity": "first"});
        // The real server may end the poll with an error.
        let poll = self.quietly_or_not("PollWorkflowTaskQueue", merged(self.poll_of(build), instance.clone()));
        let shut_down = async {
            self.until_version(build, "TASK_QUEUE_TYPE_WORKFLOW").await;
            let request = merged(json!({"namespace": "default", "taskQueue": self.script}), instance);
            loop {
                self.quietly("ShutdownWorker", request.clone()).await;
                sleep(Duration::from_millis(100)).await;
            }
        };
        select! { _ = poll => {} () = shut_down => {} }
    }

    async fn make_current(&mut self, build: &str) {
        self.on_deployment("Set*CurrentVersion", json!({"buildId": build})).await;
        let current = format!(r#""currentVersion":"{}.{build}""#, self.script);
        let mut queue = self
            .until_response_contains("DescribeTaskQueue", json!({"taskQueue": {"name": self.script}}), &current)
            .await;
        self.note("versions of the queue", queue["versioningInfo"].take());
    }

    /// A worker of this build gets the next task.
    async fn work(&mut self, build: &str, behavior: &str, commands: Value) {
        let task =
            self.step(&format!("task of {build} for {behavior}"), "PollWorkflowTaskQueue", self.poll_of(build)).await;
        assert!(task["taskToken"].is_string(), "no task for build {build} at step {}", self.seen.len());
        let fields =
            merged(self.worker(build), json!({"versioningBehavior": format!("VERSIONING_BEHAVIOR_{behavior}")}));
        self.complete_with(&task, commands, fields).await;
    }

    /// Records a run's versioning information, and signals the run to schedule a workflow task.
    async fn wake(&mut self, name: &str) {
        let request = json!({"namespace": "default", "execution": {"workflowId": self.id(name)}});
        let info = self.quietly("DescribeWorkflowExecution", request).await["workflowExecutionInfo"].take();
        self.note(
            name,
            json!(["versioningInfo", "workerDeploymentName", "searchAttributes"].map(|field| &info[field])),
        );
        self.quietly(
            "SignalWorkflowExecution",
            merged(request::signal(&self.id(name)), json!({"requestId": self.seen.len().to_string()})),
        )
        .await;
    }
}

#[test]
fn deployments_are_managed() {
    script("managed", async |side| {
        let named = json!({"namespace": "default", "deploymentName": side.script});
        side.call("DescribeWorkerDeployment", named.clone()).await;
        side.on_version("Create*", "1", json!({})).await;
        for request in ["first", "first", "second"] {
            side.on_deployment("Create*", json!({"requestId": request})).await;
            side.on_version("Create*", "1", json!({"requestId": request})).await;
        }
        side.on_version("Update*Metadata", "1", json!({"upsertEntries": {"a": {}, "b": {}}})).await;
        side.on_version("Update*Metadata", "1", json!({"removeEntries": ["a"]})).await;
        side.on_version("Describe*", "1", json!({})).await;
        for (rpc, fields) in [
            ("Create*", json!({"deploymentName": "a.b"})),
            ("Set*CurrentVersion", json!({"buildId": "9"})),
            ("Set*CurrentVersion", json!({"buildId": "1", "conflictToken": "AAAA"})),
            ("Set*CurrentVersion", json!({"buildId": "1"})),
            ("Set*RampingVersion", json!({"buildId": "1", "percentage": 5})),
            ("Set*RampingVersion", json!({"buildId": "2", "percentage": 101})),
            ("Set*RampingVersion", json!({"percentage": 20})),
            ("Set*RampingVersion", json!({"buildId": "2", "percentage": 5, "allowNoPollers": true})),
            ("Set*Manager", json!({"managerIdentity": "pipeline"})),
            ("Set*CurrentVersion", json!({"buildId": "2"})),
            ("Set*Manager", json!({"managerIdentity": ""})),
            ("Set*CurrentVersion", json!({"buildId": "2"})),
            ("Delete*", json!({})),
        ] {
            side.on_deployment(rpc, fields).await;
            side.call("DescribeWorkerDeployment", named.clone()).await;
        }
        let drained = side.until_version("1", "VERSION_STATUS_DRAINED").await;
        side.note("drained", drained);
        for build in ["1", "2", "9"] {
            side.on_version("Delete*", build, json!({})).await;
        }
    });
}

#[test]
fn pinned_runs_stay_and_others_move() {
    script("rolled out", async |side| {
        side.enrol("1").await;
        side.enrol("2").await;
        side.make_current("1").await;
        for behavior in ["PINNED", "AUTO_UPGRADE"] {
            side.start(behavior).await;
            side.work("1", behavior, json!([])).await;
        }
        side.make_current("2").await;
        side.wake("AUTO_UPGRADE").await;
        side.work("2", "AUTO_UPGRADE", json!([])).await;
        side.wake("AUTO_UPGRADE").await;
        side.work("2", "AUTO_UPGRADE", json!([complete()])).await;
        side.wake("PINNED").await;
        let next = |behavior: i32| {
            json!([continue_as_new(json!({"backoffStartInterval": "1s", "initialVersioningBehavior": behavior}))])
        };
        side.work("1", "PINNED", next(0)).await;
        let draining = side.until_version("1", "VERSION_STATUS_DRAINING").await;
        side.note("draining", draining);
        side.work("1", "PINNED", next(1)).await;
        side.work("2", "PINNED", json!([])).await;
        side.until_version("1", "VERSION_STATUS_DRAINED").await;
        side.on_version("Delete*", "1", json!({})).await;
    });
}

#[test]
fn overrides_move_tasks_that_wait_and_children_inherit_them() {
    script("overridden", async |side| {
        side.enrol("1").await;
        side.enrol("2").await;
        let pin = |side: &Side, build| json!({"pinned": {"behavior": 1, "version": side.version(build)}});
        for given in [json!({}), pin(side, "9"), pin(side, "1")] {
            side.start_with("one", json!({"versioningOverride": given})).await;
        }
        side.work("1", "PINNED", json!([])).await;
        for (given, build) in [
            (json!({"oneTime": {"targetDeploymentVersion": side.version("2")}}), "2"),
            (pin(side, "9"), "2"),
            (pin(side, "1"), "1"),
        ] {
            side.wake("one").await;
            let request = json!({
                "namespace": "default", "workflowExecution": {"workflowId": side.id("one")},
                "workflowExecutionOptions": {"versioningOverride": given}, "updateMask": "versioningOverride",
            });
            side.call("UpdateWorkflowExecutionOptions", request).await;
            side.work(build, "PINNED", json!([])).await;
        }
        side.wake("one").await;
        side.work("1", "PINNED", json!([child(&side.id("child"), &side.script, json!({}))])).await;
        side.until_response_contains(
            "GetWorkflowExecutionHistory",
            json!({"execution": {"workflowId": side.id("child")}}),
            "TASK_SCHEDULED",
        )
        .await;
        side.history("child").await;
    });
}
