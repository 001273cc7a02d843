//! The client of the operator's external authorization service.

use authorization::{Decision, Decisions, Question};
use frontend::Decider;
use futures_util::{FutureExt as _, future::BoxFuture};
use tracing::warn;

use crate::{
    network::web::{self, ask},
    ports::Clock,
};

/// The service's configuration, and its cached decisions.
pub(crate) struct Asked {
    config: config::Decider,
    known: Decisions,
    clock: Clock,
}

impl Asked {
    pub(crate) fn new(config: &config::Decider, clock: Clock) -> Self {
        Self { config: config.clone(), known: Decisions::new(config.remembered), clock }
    }
}

impl Decider for Asked {
    fn decide(&self, question: Question) -> BoxFuture<'_, Result<Decision, String>> {
        async move {
            if let Some(decision) = self.known.find(&question, (self.clock)().0) {
                return Ok(decision);
            }
            let asked = web::Question { headers: Vec::new(), body: question.body() };
            let answer = ask(&self.config.url, Some(asked), self.config.patience).await;
            let decision = answer.and_then(|answer| Decision::read(&answer)).inspect_err(|problem| {
                warn!(url = web::shown(&self.config.url), problem, "the call to the external authorizer failed");
            })?;
            self.known.remember(question, decision.clone(), (self.clock)().0);
            Ok(decision)
        }
        .boxed()
    }
}
