//! Workflow rules, by which operators select the activities of a namespace that are to be paused.

use config::Setting;
use prost::Message;
use proto::{
    meridian::routing::v1::{Record, Rule, Test},
    temporal::api::{
        rules::v1::{WorkflowRule, WorkflowRuleSpec, workflow_rule_spec::Trigger},
        workflowservice::v1 as api,
    },
};
use replicator::{
    io::Failure,
    routing::{is_in_force, next_change_time},
};

use super::{Call, deployment::change};
use crate::{errors::Error, frontend::Frontend, quotas::WORKFLOW_RULES, rule_compiler};

pub(crate) async fn create(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::CreateWorkflowRuleRequest,
) -> Result<api::CreateWorkflowRuleResponse, Error> {
    require_enabled(frontend, call)?;
    if MAX_RULE_SIZE < request.encoded_len() {
        return Err(Error::invalid(format!("spec and description exceed {MAX_RULE_SIZE} bytes")));
    }
    if request.force_scan {
        return Err(Error::invalid(
            "force_scan is not supported: a rule applies to the next attempt of every activity",
        ));
    }
    let spec = request.spec.ok_or_else(|| Error::invalid("spec is not set"))?;
    let (id, test, now) = (spec.id.clone(), Some(compile_spec(call, &spec)?), frontend.now());
    let rule = Some(WorkflowRule {
        create_time: Some(now.into()),
        spec: Some(spec),
        created_by_identity: request.identity,
        description: request.description,
    });
    let new = Rule { changed: 0, rule, test, request_id: request.request_id };
    let max_rules = call.limit(frontend, WORKFLOW_RULES);
    let create = move |record: &mut Record| {
        for expired in record.rules.values_mut().filter(|entry| entry.rule.is_some() && !is_in_force(entry, now)) {
            *expired = Rule { changed: next_change_time(expired.changed, now), ..Rule::default() };
        }
        let count = record.rules.values().filter(|entry| entry.rule.is_some()).count();
        let entry = record.rules.entry(id.clone()).or_default();
        match entry.rule {
            Some(_) if !new.request_id.is_empty() && entry.request_id == new.request_id => {}
            Some(_) => return Err(Error::invalid("a workflow rule with this spec.id already exists")),
            None if max_rules <= count => {
                return Err(Error::invalid(format!("a namespace may have at most {max_rules} workflow rules")));
            }
            None => *entry = Rule { changed: next_change_time(entry.changed, now), ..new.clone() },
        }
        Ok(api::CreateWorkflowRuleResponse { rule: entry.rule.clone(), ..Default::default() })
    };
    change(frontend, call, create).await
}

fn compile_spec(call: Call<'_>, spec: &WorkflowRuleSpec) -> Result<Test, Error> {
    if !(1..=call.sizes.id).contains(&spec.id.len()) {
        return Err(Error::invalid(format!("spec.id must have 1 to {} bytes", call.sizes.id)));
    }
    if spec.actions.is_empty() || spec.actions.iter().any(|action| action.variant.is_none()) {
        return Err(Error::invalid("spec.actions must be activity_pause"));
    }
    match &spec.trigger {
        Some(Trigger::ActivityStart(start)) if !start.predicate.trim().is_empty() => {
            rule_compiler::compile(&spec.visibility_query, &start.predicate)
        }
        _ => Err(Error::invalid("spec.activity_start.predicate is not set")),
    }
}

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DescribeWorkflowRuleRequest,
) -> Result<api::DescribeWorkflowRuleResponse, Error> {
    require_enabled(frontend, call)?;
    let routing = frontend.namespaces.routing(call.id());
    let entry = routing.record().rules.get(&request.rule_id).filter(|entry| is_in_force(entry, frontend.now()));
    Ok(api::DescribeWorkflowRuleResponse { rule: entry.ok_or_else(unknown_rule)?.rule.clone() })
}

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    _: api::ListWorkflowRulesRequest,
) -> Result<api::ListWorkflowRulesResponse, Error> {
    require_enabled(frontend, call)?;
    let rules =
        frontend.namespaces.routing(call.id()).rules(frontend.now()).filter_map(|entry| entry.rule.clone()).collect();
    Ok(api::ListWorkflowRulesResponse { rules, ..Default::default() })
}

pub(crate) async fn delete(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DeleteWorkflowRuleRequest,
) -> Result<api::DeleteWorkflowRuleResponse, Error> {
    require_enabled(frontend, call)?;
    let now = frontend.now();
    let delete = move |record: &mut Record| {
        let entry =
            record.rules.get_mut(&request.rule_id).filter(|entry| entry.rule.is_some()).ok_or_else(unknown_rule)?;
        *entry = Rule { changed: next_change_time(entry.changed, now), ..Rule::default() };
        Ok(api::DeleteWorkflowRuleResponse::default())
    };
    change(frontend, call, delete).await
}

/// The error for an unknown rule, with the same status code as Temporal's server.
fn unknown_rule() -> Error {
    Error::invalid("no workflow rule has this rule_id")
}

fn require_enabled(frontend: &Frontend, call: Call<'_>) -> Result<(), Error> {
    if frontend.is_enabled(Setting::WorkflowRules, &call.namespace.name) {
        return Ok(());
    }
    let method = call.caller.rpc.name;
    Err(Failure::Unimplemented(format!("{method} is disabled: set frontend.workflowRulesAPIsEnabled")).into())
}

/// Maximum size of a rule, in bytes.
const MAX_RULE_SIZE: usize = 8 << 10;
