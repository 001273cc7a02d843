//! Lets steps wait for events of the application, and pauses the application while they fire.
//!
//! Take `{when: {activityStarts: charge}, cut: [a, b]}`. Without the pause, a fast worker could complete the activity before
//! the link is cut.

use scenario::Event;
use tokio::sync::{oneshot, watch};

use crate::{shared::Shared, traffic::WorkflowKey};

/// Clones share all state.
#[derive(Clone, Default)]
pub(crate) struct Triggers {
    waiting: Shared<Vec<(Event, oneshot::Sender<Pause>)>>,
    pauses: watch::Sender<usize>,
}

/// While it exists, the gateway passes no request and no response.
pub(crate) struct Pause {
    /// The workflow of the event.
    pub(crate) workflow: Option<WorkflowKey>,
    pauses: watch::Sender<usize>,
}

impl Triggers {
    /// The next such event from now on.
    pub(crate) fn subscribe(&self, event: Event) -> oneshot::Receiver<Pause> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().push((event, sender));
        receiver
    }

    pub(crate) fn fire(&self, event: &Event, workflow: Option<&WorkflowKey>) {
        for (_, step) in self.waiting.lock().extract_if(.., |(awaited, _)| awaited == event) {
            self.pauses.send_modify(|count| *count += 1);
            _ = step.send(Pause { workflow: workflow.cloned(), pauses: self.pauses.clone() });
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        0 < *self.pauses.borrow()
    }

    pub(crate) async fn until_resumed(&self) {
        _ = self.pauses.subscribe().wait_for(|count| *count == 0).await;
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.pauses.send_modify(|count| *count -= 1);
    }
}
