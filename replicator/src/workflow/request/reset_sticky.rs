//! Clear the run's sticky task queue.

use super::find;
use crate::{
    io::{Failure, Request, Response},
    workflow::transaction::draft::Draft,
};

pub(super) fn handle(draft: &mut Draft<'_>, request: &Request) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    draft.transition(run).expect("the run is loaded").clear_sticky();
    Ok(Response::Done)
}
