//! The order of simulated events.

use replicator::time::Timestamp;
use simulations::event_queue::EventQueue;

#[test]
fn events_at_the_same_time_keep_insertion_order() {
    let mut agenda = EventQueue::default();
    for (at, event) in [(2, 'c'), (1, 'a'), (2, 'd'), (1, 'b')] {
        agenda.put(Timestamp(at), event);
    }
    let order: String = std::iter::from_fn(|| agenda.take()).map(|(_, event)| event).collect();
    assert_eq!(order, "abcd");
}
