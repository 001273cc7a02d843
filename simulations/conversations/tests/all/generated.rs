//! Conversations without a recorded output: those of some seeds, and those that seeds have found bugs with.

use conversations::generated::{Failure, GeneratedStep, check, openings, run_seed, shrink};

#[test]
fn generated_conversations_violate_no_invariant() {
    let violations = (0..1_000)
        .step_by(33)
        .filter_map(|seed| Some(format!("seed {seed}: {}", run_seed(seed, false).violation?.finding.text)));
    assert_eq!(violations.collect::<Vec<_>>(), [""; 0]);
}

#[track_caller]
fn assert_no_violation(steps: &str) {
    let generated = Vec::from_iter(steps.split(" & ").map(|says| GeneratedStep { text: says.into(), fault: None }));
    assert_eq!(check(&generated).err().map(|failure| failure.to_string()), None);
}

#[test]
fn a_blocked_callback_may_have_had_no_attempt() {
    assert_no_violation(
        "start completion_callbacks=[{nexus.url=http://one} {nexus.url=http://two}] & decide done \
         & handler is-blocked 1s & handler accepts",
    );
}

#[test]
fn a_signal_may_exceed_the_limit_of_a_run_that_is_replaced_before_the_reply() {
    assert_no_violation("hold writes & start & signal one & start & set bytes 1 1 1");
}

#[test]
fn the_offer_of_an_evicted_task_has_no_timeout() {
    assert_no_violation("start & decide sticky & update u & move b & at a evict & wait 5s & move a & signal one");
}

#[test]
fn a_query_does_not_wait_for_the_first_task_of_a_zombie() {
    assert_no_violation("cut a b & start cron_schedule='@every 3s' & move b & start & join a b & on w#1 query");
}

#[test]
fn inputs_are_applied_as_soon_as_their_workflow_has_left_quarantine() {
    assert_no_violation(
        "start & cut a b & move b & at a delete & delete & at a start \
         & at a namespace hear failover_version=2 replication_config.active_cluster_name=b & move a",
    );
}

#[test]
fn a_reapplication_waits_for_the_resync_of_a_relay() {
    assert_no_violation("clusters 3 & cut a b & start & move b & start & wait 4s");
}

#[test]
fn omitted_events_fill_a_frame() {
    assert_no_violation(
        "set blob 20000000 & start & signal large input=x*16800000 & reset 3 & decide & update u wait_policy=ACCEPTED \
         & wait 11s & decide accept u & reset 4 & signal extra",
    );
}

#[test]
fn a_start_that_waits_for_a_rival_is_retried_with_backoff() {
    assert_no_violation(
        "start & decide child parent_close_policy=ABANDON & move b & decide done & start & decide child & wait 11s \
         & on kid decide done & wait 11s",
    );
}

#[test]
fn a_run_may_continue_a_branch_that_is_not_current() {
    assert_no_violation(
        "start & wait 1s & cut a b & decide continue & move b & decide continue input=1 \
         & at a namespace hear failover_version=2 replication_config.active_cluster_name=b & move a & signal won \
         & join a b & reset 3",
    );
}

#[test]
fn a_shard_counts_only_the_tasks_that_fit_into_its_memory() {
    assert_no_violation("start & repeat 7 signal s input=x*400000 & reset 4 & reset 4 request_id=- & again");
}

#[test]
fn an_invalid_close_command_may_exceed_the_history_limit() {
    assert_no_violation("set events 100 100 3 & start & decide failed failure=-");
}

#[test]
fn a_deleted_child_is_not_started_again_although_its_id_has_been_reused() {
    assert_no_violation(
        "start & decide child parent_close_policy=ABANDON & decide & terminate & on kid delete & start \
         & decide child parent_close_policy=ABANDON & move b & on w#1 reset 9",
    );
}

#[test]
fn any_thousand_seeds_in_a_row_begin_with_every_written_conversation() {
    for first in [0, 777, u64::MAX - 1_000] {
        let mut openings = Vec::from_iter((first..first + 1_000).flat_map(self::openings));
        openings.sort_unstable();
        assert!(1_000 < openings.len() && openings.iter().copied().eq(0..openings.len()), "from {first}");
    }
}

#[test]
fn the_same_seed_generates_the_same_conversation() {
    assert_eq!(run_seed(7, false).hash, run_seed(7, false).hash);
    assert_ne!(run_seed(7, false).hash, run_seed(8, false).hash);
}

#[test]
fn a_finding_has_only_the_steps_that_matter() {
    // A check that reports a violation for a workflow's second signal.
    let strict = |generated: &[GeneratedStep]| {
        let transcript = check(generated)?;
        if transcript.iter().filter(|(_, output)| output.contains("Signaled")).count() < 2 {
            return Ok(transcript);
        }
        let steps = transcript.into_iter().map(|(says, _)| says).collect();
        Err(Failure { kind: "twice".into(), text: String::new(), steps })
    };
    let steps = ["start", "signal one", "wait 1s", "offers", "signal two", "describe"];
    let generated = steps.map(|says| GeneratedStep { text: says.into(), fault: None }).to_vec();
    let failure = strict(&generated).expect_err("there are two signals");
    assert_eq!(shrink(generated, failure, strict).steps, ["start", "signal one", "signal two"]);
}
