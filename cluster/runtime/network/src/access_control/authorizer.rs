//! The client of the operator's external authorization service.

use adapters::{web, web::call};
use authorization::{Decision, DecisionCache, DecisionRequest};
use environment::Clock;
use frontend::Authorizer;
use futures_util::{FutureExt as _, future::BoxFuture};
use tracing::warn;

/// The service's configuration, and its cached decisions.
pub(crate) struct HttpAuthorizer {
    config: config::ExternalAuthorizer,
    cache: DecisionCache,
    clock: Clock,
}

impl HttpAuthorizer {
    pub(crate) fn new(config: &config::ExternalAuthorizer, clock: Clock) -> Self {
        Self { config: config.clone(), cache: DecisionCache::new(config.cache_ttl), clock }
    }
}

impl Authorizer for HttpAuthorizer {
    fn decide(&self, question: DecisionRequest) -> BoxFuture<'_, Result<Decision, String>> {
        async move {
            if let Some(decision) = self.cache.find(&question, (self.clock)().0) {
                return Ok(decision);
            }
            let post = web::Post { headers: Vec::new(), body: question.body() };
            let response = call(&self.config.url, Some(post), self.config.timeout).await;
            let decision = response.and_then(|response| Decision::parse(&response)).inspect_err(|problem| {
                warn!(url = web::redacted(&self.config.url), problem, "the call to the external authorizer failed");
            })?;
            self.cache.insert(question, decision.clone(), (self.clock)().0);
            Ok(decision)
        }
        .boxed()
    }
}
