//! The sizes of messages that are moved often.

use proto::temporal::server::api::replication::v1::ReplicationTask;

#[test]
fn a_replication_task_holds_no_rare_part_inline() {
    assert!(size_of::<ReplicationTask>() <= 1024, "{} bytes", size_of::<ReplicationTask>());
}
