//! Delegation for stores that wrap another store.

/// Implements the methods of [`Store`](crate::Store) by delegating to a field of `self`: all except `commit`, `load`,
/// `list`, `count` and `close`. `without history` also leaves out the two reads of history.
#[macro_export]
macro_rules! forward {
    ($to:ident) => {
        $crate::forward!(@history $to: read_history read_history_reverse);
        $crate::forward!($to without history);
    };
    ($to:ident without history) => {
        $crate::forward!(@ $to<'a>:
            branches(
                shard: $crate::types::ids::ShardId,
                workflow: &'a $crate::types::ids::WorkflowKey,
                tree: $crate::types::ids::RunId
            ) -> Vec<$crate::types::ids::BranchId>;
            compare_visibility(record: &'a $crate::types::io::VisibilityRecord) -> $crate::Listed;
            scan(
                namespace: $crate::types::ids::NamespaceId,
                after: Option<(&'a $crate::types::ids::WorkflowId, $crate::types::ids::RunId)>,
                limit: usize
            ) -> Vec<$crate::ScannedRun>;
            ranges() -> std::collections::BTreeMap<$crate::types::ids::ShardId, $crate::types::ids::RangeId>;
            namespaces() -> $crate::NamespaceTable;
            namespace(id: $crate::types::ids::NamespaceId) -> Option<$crate::NamespaceRecord>;
            write_namespaces(expected: i64, writes: Vec<$crate::NamespaceWrite>, publish: Vec<bytes::Bytes>)
                -> $crate::NamespacesWritten;
            publish(messages: Vec<bytes::Bytes>) -> i64;
            published(after: i64, limit: usize) -> Vec<(i64, bytes::Bytes)>;
            last_published() -> i64;
            published_acks() -> std::collections::BTreeMap<String, i64>;
            ack_published(cluster: &'a str, id: Option<i64>) -> ();
            forget_published(id: i64) -> ();
            clusters() -> Vec<$crate::ClusterRecord>;
            put_cluster(name: &'a str, expected: Option<i64>, record: bytes::Bytes) -> Option<i64>;
            delete_cluster(name: &'a str) -> bool;
            document(name: &'a str) -> Option<(i64, bytes::Bytes)>;
            put_document(name: &'a str, expected: Option<i64>, record: bytes::Bytes) -> Option<i64>;
            size() -> Option<i64>;
            members() -> Vec<$crate::MemberRecord>;
            put_member(member: $crate::MemberRecord) -> ();
            remove_members(ids: Vec<uuid::Uuid>) -> ();
            store_incarnation() -> $crate::types::ids::StoreIncarnation;
            set_store_incarnation(next: $crate::types::ids::StoreIncarnation) -> ();
            begin_incarnation(fresh: uuid::Uuid) -> $crate::Identity;
        );
    };
    (@history $to:ident: $($name:ident)*) => {$(
        fn $name<'a>(
            &'a self,
            shard: $crate::types::ids::ShardId,
            workflow: &'a $crate::types::ids::WorkflowKey,
            branch: &'a $crate::types::history::Branch,
            first: $crate::types::ids::EventId,
            end: $crate::types::ids::EventId,
            max_events: usize,
        ) -> $crate::StoreFuture<'a, Result<$crate::HistoryPage, $crate::HistoryError>> {
            self.$to.$name(shard, workflow, branch, first, end, max_events)
        }
    )*};
    (@ $to:ident<$a:lifetime>: $($name:ident($($argument:ident: $type:ty),*) -> $answer:ty;)*) => {$(
        fn $name<$a>(&$a self, $($argument: $type),*) -> $crate::StoreFuture<$a, Result<$answer, $crate::Unavailable>> {
            self.$to.$name($($argument),*)
        }
    )*};
}
