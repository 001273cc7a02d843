//! Sets the rate limits and fairness weights of task queues.

use matching::QueueKind;
use proto::{
    meridian::routing::v1::Record,
    temporal::api::{
        enums::v1::TaskQueueType,
        taskqueue::v1::{ConfigMetadata, RateLimitConfig, TaskQueue},
        workflowservice::v1 as api,
    },
};
use replicator::routing::next_change_time;

use super::{Call, deployment::change};
use crate::{errors::Error, frontend::Frontend, quotas::WEIGHT_OVERRIDES, validation};

pub(crate) async fn update(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::UpdateTaskQueueConfigRequest,
) -> Result<api::UpdateTaskQueueConfigResponse, Error> {
    let (kind, now) = (TaskQueueType::from(QueueKind::from(request.task_queue_type())), frontend.now());
    check(call, kind, &request)?;
    let max_overrides = call.limit(frontend, WEIGHT_OVERRIDES);
    let update = move |record: &mut Record| {
        let queue = record.queues.entry(request.task_queue.clone()).or_default().types.entry(kind.into()).or_default();
        queue.changed = next_change_time(queue.changed, now);
        let config = queue.config.get_or_insert_default();
        for (limit, update) in [
            (&mut config.queue_rate_limit, &request.update_queue_rate_limit),
            (&mut config.fairness_keys_rate_limit_default, &request.update_fairness_key_rate_limit_default),
        ] {
            let Some(update) = update else { continue };
            let metadata = ConfigMetadata {
                reason: update.reason.clone(),
                update_identity: request.identity.clone(),
                update_time: Some(now.into()),
            };
            *limit = Some(RateLimitConfig { rate_limit: update.rate_limit, metadata: Some(metadata) });
        }
        let weights = &mut config.fairness_weight_overrides;
        let known = weights.len();
        weights.extend(request.set_fairness_weight_overrides.clone());
        for key in &request.unset_fairness_weight_overrides {
            weights.remove(key);
        }
        if max_overrides.max(known) < weights.len() {
            return Err(Error::invalid(format!(
                "a task queue may have at most {max_overrides} fairness weight overrides"
            )));
        }
        Ok(api::UpdateTaskQueueConfigResponse { config: queue.config.clone() })
    };
    change(frontend, call, update).await
}

fn check(call: Call<'_>, kind: TaskQueueType, request: &api::UpdateTaskQueueConfigRequest) -> Result<(), Error> {
    validation::unset("update_queue_concurrency_limit", request.update_queue_concurrency_limit.as_ref())?;
    validation::task_queue(Some(&TaskQueue { name: request.task_queue.clone(), ..TaskQueue::default() }), call.sizes)?;
    validation::identity(&request.identity, call.sizes)?;
    for (field, update) in [
        ("update_queue_rate_limit", &request.update_queue_rate_limit),
        ("update_fairness_key_rate_limit_default", &request.update_fairness_key_rate_limit_default),
    ] {
        let Some(update) = update else { continue };
        let problem = match update.rate_limit {
            _ if call.sizes.id < update.reason.len() => "has a reason that is too long",
            Some(_) if kind == TaskQueueType::Workflow => "is not allowed for workflow task queues",
            Some(limit) if !(0.0..=f32::MAX).contains(&limit.requests_per_second) => {
                "must be a finite, non-negative number"
            }
            _ => continue,
        };
        return Err(Error::invalid(format!("{field} {problem}")));
    }
    let set = &request.set_fairness_weight_overrides;
    if !set.iter().all(|(key, weight)| key.len() <= 64 && weight.is_finite() && 0.0 < *weight) {
        return Err(Error::invalid("set_fairness_weight_overrides needs keys of up to 64 bytes and weights above 0"));
    }
    match request.unset_fairness_weight_overrides.iter().find(|key| set.contains_key(*key)) {
        Some(key) => Err(Error::invalid(format!("unset_fairness_weight_overrides has {key:?}, which is also set"))),
        None => Ok(()),
    }
}
