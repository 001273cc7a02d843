//! Build id rules and sets. For runs, only the workers that get their tasks are compared, because the real server
//! records builds in more events.

use serde_json::{Value, json};
use tests::request::{
    self,
    command::{activity, child, complete, continue_as_new},
    merged,
};

use super::{deployments::script, side::Side};

impl Side {
    fn of_queue(&self, fields: Value) -> Value {
        merged(json!({"namespace": "default", "taskQueue": self.script}), fields)
    }

    async fn change_rules(&mut self, operation: Value) {
        let token = self.quietly("GetWorkerVersioningRules", self.of_queue(json!({}))).await["conflictToken"].take();
        let request = self.of_queue(merged(json!({"conflictToken": token}), operation.clone()));
        self.step(&operation.to_string(), "UpdateWorkerVersioningRules", request).await;
    }

    async fn change_sets(&mut self, operation: Value) {
        self.step(&operation.to_string(), "UpdateWorkerBuildIdCompatibility", self.of_queue(operation.clone())).await;
        self.step(&format!("after {operation}"), "GetWorkerBuildIdCompatibility", self.of_queue(json!({}))).await;
    }

    fn poll_by(&self, build: &str) -> Value {
        json!({"namespace": "default", "taskQueue": {"name": self.script}, "workerVersionCapabilities": stamp(build)})
    }

    /// A worker of this build gets a task of this workflow, and completes it.
    async fn works(&mut self, build: &str, workflow: &str, commands: Value) {
        let task = self.quietly("PollWorkflowTaskQueue", self.poll_by(build)).await;
        assert_eq!(task["workflowExecution"]["workflowId"], self.id(workflow), "for {build:?} at {}", self.http);
        self.complete_with(&task, commands, json!({"workerVersionStamp": stamp(build)})).await;
    }

    async fn wakes_on(&mut self, build: &str, workflow: &str, commands: Value) {
        let signal = merged(request::signal(&self.id(workflow)), json!({"requestId": self.seen.len().to_string()}));
        self.quietly("SignalWorkflowExecution", signal).await;
        self.works(build, workflow, commands).await;
    }

    async fn begins_on(&mut self, build: &str, workflow: &str) {
        self.start(workflow).await;
        self.works(build, workflow, json!([])).await;
    }
}

fn stamp(build: &str) -> Value {
    json!({"buildId": build, "useVersioning": !build.is_empty()})
}

fn assign(index: i32, build: &str, percentage: i32) -> Value {
    json!({"ruleIndex": index, "rule": {"targetBuildId": build, "percentageRamp": {"rampPercentage": percentage}}})
}

fn redirect(source: &str, target: &str) -> Value {
    json!({"rule": {"sourceBuildId": source, "targetBuildId": target}})
}

#[test]
fn rules_are_changed_and_checked() {
    script("build rules", async |side| {
        for operation in [
            json!({"insertAssignmentRule": assign(7, "1", 100)}),
            json!({"insertAssignmentRule": assign(0, "2", 10)}),
            json!({"insertAssignmentRule": assign(-1, "3", 10)}),
            json!({"insertAssignmentRule": assign(0, "3", 101)}),
            json!({"replaceAssignmentRule": assign(0, "2", 50)}),
            json!({"replaceAssignmentRule": assign(1, "1", 50)}),
            json!({"replaceAssignmentRule": assign(2, "1", 50)}),
            json!({"deleteAssignmentRule": {"ruleIndex": 1}}),
            json!({"deleteAssignmentRule": {"ruleIndex": 2}}),
            json!({"addCompatibleRedirectRule": redirect("2", "3")}),
            json!({"addCompatibleRedirectRule": redirect("a", "b")}),
            json!({"addCompatibleRedirectRule": redirect("a", "c")}),
            json!({"addCompatibleRedirectRule": redirect("b", "c")}),
            json!({"addCompatibleRedirectRule": redirect("c", "a")}),
            json!({"replaceCompatibleRedirectRule": redirect("a", "c")}),
            json!({"replaceCompatibleRedirectRule": redirect("x", "c")}),
            json!({"deleteCompatibleRedirectRule": {"sourceBuildId": "b"}}),
            json!({"deleteCompatibleRedirectRule": {"sourceBuildId": "x"}}),
            json!({"commitBuildId": {"targetBuildId": "2"}}),
            json!({"commitBuildId": {"targetBuildId": "2", "force": true}}),
            json!({"deleteAssignmentRule": {"force": true}, "conflictToken": "AAAA"}),
            json!({"deleteAssignmentRule": {"force": true}}),
        ] {
            side.change_rules(operation).await;
        }
    });
}

#[test]
fn sets_are_changed_and_checked() {
    script("build sets", async |side| {
        let compatible = |new: &str, old: &str, is_default: bool| json!({"addNewCompatibleBuildId": {"newBuildId": new, "existingCompatibleBuildId": old, "makeSetDefault": is_default}});
        for build in ["1", "2", "3", "3", "1", ""] {
            side.change_sets(json!({"addNewBuildIdInNewDefaultSet": build})).await;
        }
        for operation in [
            json!({}),
            compatible("1.1", "1", false),
            compatible("1.1", "1", false),
            compatible("1.1", "2", false),
            compatible("2.1", "2", true),
            compatible("9.1", "9", false),
            json!({"promoteSetByBuildId": "1"}),
            json!({"promoteSetByBuildId": "9"}),
            json!({"promoteBuildIdWithinSet": "2"}),
            json!({"mergeSets": {"primarySetBuildId": "3", "secondarySetBuildId": "1"}}),
            json!({"mergeSets": {"primarySetBuildId": "3", "secondarySetBuildId": "9"}}),
        ] {
            side.change_sets(operation).await;
        }
        side.call("GetWorkerBuildIdCompatibility", side.of_queue(json!({"maxSets": 1}))).await;
        side.change_rules(json!({"insertAssignmentRule": assign(0, "1", 100)})).await;
    });
}

#[test]
fn a_run_stays_on_its_build_until_that_is_redirected() {
    script("by rules", async |side| {
        for (build, workflow) in [("", "plain"), ("1", "old"), ("2", "new")] {
            if !build.is_empty() {
                side.change_rules(json!({"insertAssignmentRule": assign(0, build, 100)})).await;
            }
            side.begins_on(build, workflow).await;
        }
        side.wakes_on("", "plain", json!([complete()])).await;
        let activities = [("1", true), ("2", false)];
        let commands = activities.map(|(id, stays)| activity(id, "by rules", json!({"useWorkflowBuildId": stays})));
        side.wakes_on("1", "old", json!(commands)).await;
        for (build, _) in activities {
            assert_eq!(side.quietly("PollActivityTaskQueue", side.poll_by(build)).await["activityId"], build);
        }
        side.wakes_on("1", "old", json!([continue_as_new(json!({"inheritBuildId": true}))])).await;
        side.works("1", "old", json!([child("by rules child", "by rules", json!({}))])).await;
        side.works("2", "child", json!([])).await;
        side.works("1", "old", json!([])).await;
        side.change_rules(json!({"addCompatibleRedirectRule": redirect("1", "1.1")})).await;
        side.wakes_on("1.1", "old", json!([continue_as_new(json!({}))])).await;
        side.works("2", "old", json!([])).await;
        let ask = json!({
            "namespace": "default", "taskQueue": {"name": "by rules"}, "apiMode": "DESCRIBE_TASK_QUEUE_MODE_ENHANCED",
            "versions": {"buildIds": ["1", "2", "9"]}, "reportTaskReachability": true,
        });
        let described = side.quietly("DescribeTaskQueue", ask).await;
        side.note(
            "reachability",
            json!(["1", "2", "9"].map(|build| &described["versionsInfo"][build]["taskReachability"])),
        );
    });
}

#[test]
fn a_run_goes_to_the_newest_build_of_its_set() {
    script("by sets", async |side| {
        for (build, workflow) in [("s1", "old"), ("s2", "new")] {
            side.change_sets(json!({"addNewBuildIdInNewDefaultSet": build})).await;
            side.begins_on(build, workflow).await;
        }
        side.wakes_on("s1", "old", json!([])).await;
        side.change_sets(json!({"addNewCompatibleBuildId": {"newBuildId": "s1.1", "existingCompatibleBuildId": "s1"}}))
            .await;
        side.wakes_on("s1.1", "old", json!([])).await;
        let ask = json!({"namespace": "default", "buildIds": ["s1", "s2", "s9"]});
        side.until("GetWorkerTaskReachability", ask, |response| response.to_string().contains("EXISTING")).await;
        for builds in [json!([]), json!([""])] {
            side.call("GetWorkerTaskReachability", json!({"namespace": "default", "buildIds": builds})).await;
        }
    });
}

#[test]
fn the_last_ramped_rule_is_deleted_only_by_force() {
    script("last ramped rule", async |side| {
        for operation in [
            json!({"insertAssignmentRule": assign(0, "1", 100)}),
            json!({"replaceAssignmentRule": merged(assign(0, "2", 30), json!({"force": true}))}),
            json!({"deleteAssignmentRule": {}}),
            json!({"deleteAssignmentRule": {"force": true}}),
        ] {
            side.change_rules(operation).await;
        }
    });
}
