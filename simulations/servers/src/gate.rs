//! A fault whose end is not known when it begins.

use std::{
    future::poll_fn,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll, Waker},
};

/// While it is closed, it has the tasks that wait for it. Clones share state.
#[derive(Clone, Default)]
pub(crate) struct Gate(Arc<Mutex<Option<Vec<Waker>>>>);

impl Gate {
    pub(crate) fn set_closed(&self, is_closed: bool) {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if is_closed {
            waiting.get_or_insert_default();
        } else {
            waiting.take().into_iter().flatten().for_each(Waker::wake);
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    pub(crate) fn poll_open(&self, context: &Context<'_>) -> Poll<()> {
        let Some(waiting) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner) else { return Poll::Ready(()) };
        waiting.push(context.waker().clone());
        Poll::Pending
    }

    pub(crate) async fn opened(&self) {
        poll_fn(|context| self.poll_open(context)).await;
    }
}
