//! The conformance suite: the store contract as tests that every store must pass.
//!
//! Each case gets an empty [`Fixture`], performs operations, and checks the results. [`suite!`](crate::suite) generates
//! a test for each case:
//!
//! ```text
//! mod on_file { store::suite!(Scratch::new()); }
//! ```

use std::sync::Arc;

use crate::{Store, StoreFuture};

pub mod model;

pub mod attributes;
pub mod commits;
pub mod histories;
pub mod lists;
pub mod scans;
pub mod shared;

/// Storage on which one store at a time can be opened.
pub trait Fixture: Send + Sync {
    /// Open the store: empty the first time, then with the data that the previous store left.
    fn open(&self) -> StoreFuture<'_, Arc<dyn Store>>;

    /// Whether data survives closing the store.
    fn survives(&self) -> bool;
}

/// Generates a test for every case, or only for the visibility cases.
#[macro_export]
macro_rules! suite {
    (lists of $fixture:expr) => {
        $crate::suite!(@ $fixture, lists:
            filters_find_what_they_say,
            pages_do_not_shift,
            a_page_of_large_memos_ends_early,
            orders_and_pages_agree,
            counts_come_in_groups,
            queries_on_workflows_leave_out_other_runs,
            a_deleted_run_is_not_listed,
            a_hidden_run_is_not_listed,
            wrong_queries_are_refused);
        $crate::suite!(@ $fixture, attributes:
            runs_are_found_by_search_attributes,
            search_attributes_change_with_their_run,
            pages_by_an_attribute_do_not_shift);
    };
    ($fixture:expr) => {
        $crate::suite!(@ $fixture, commits:
            conditions_are_checked_in_order,
            a_failed_condition_leaves_its_neighbours_alone,
            a_range_fences_older_ones,
            a_range_may_leap_and_a_restart_keeps_the_store_incarnation,
            acknowledged_writes_survive_a_restart,
            tasks_come_in_order_and_go_when_done,
            a_row_that_is_there_is_replaced,
            items_change_one_by_one,
            a_transaction_may_change_many_large_items,
            a_pointer_goes_with_its_run,
            a_workflow_without_runs_says_so,
            runs_of_a_namespace_come_in_order,
            members_of_a_group_see_those_before);
        $crate::suite!(@ $fixture, histories:
            batches_come_whole_and_in_pages,
            a_fork_reads_its_ancestors,
            the_highest_transaction_counts,
            a_gap_is_data_loss,
            branches_of_one_run_are_read_and_go_together,
            shared_events_outlive_their_run,
            a_backlog_comes_with_its_events);
        $crate::suite!(lists of $fixture);
        $crate::suite!(@ $fixture, scans:
            runs_come_in_the_order_of_their_names,
            a_run_that_is_gone_is_not_scanned);
        $crate::suite!(@ $fixture, shared:
            namespaces_are_written_by_one_at_a_time,
            messages_are_published_atomically_with_namespaces,
            clusters_are_compared_and_set,
            documents_are_compared_and_set,
            members_are_registered_and_removed,
            an_identity_is_given_once);
    };
    (@ $fixture:expr, $group:ident: $($case:ident),* $(,)?) => {
        $(
            #[tokio::test]
            async fn $case() {
                $crate::conformance::$group::$case(&$fixture).await;
            }
        )*
    };
}
