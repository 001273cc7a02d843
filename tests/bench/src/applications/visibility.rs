//! Visibility queries on two custom search attributes.

use std::time::Duration;

use anyhow::{Context, ensure};
use proto::temporal::api::{
    common::v1::{Payload, SearchAttributes, WorkflowType},
    enums::v1::IndexedValueType,
    operatorservice::v1::{AddSearchAttributesRequest, operator_service_client::OperatorServiceClient},
    workflowservice::v1::{
        CountWorkflowExecutionsRequest, ListWorkflowExecutionsRequest, StartWorkflowExecutionRequest,
    },
};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::pollers;
use crate::worker::{Client, queue_named};

/// Start `runs` runs, each with a customer and an amount, and wait until visibility has all of them.
pub(super) async fn fill(client: &Client, address: &str, runs: usize) -> anyhow::Result<()> {
    let channel = Channel::from_shared(format!("http://{address}"))?.connect().await?;
    let types = [("Customer", IndexedValueType::Keyword), ("Amount", IndexedValueType::Int)];
    let register = AddSearchAttributesRequest {
        namespace: "default".to_owned(),
        search_attributes: types.map(|(name, kind)| (name.to_owned(), kind.into())).into(),
    };
    OperatorServiceClient::new(channel).add_search_attributes(register).await.context("register search attributes")?;
    tokio::time::sleep(ATTRIBUTE_CACHE_TTL).await;
    let mut starts = JoinSet::new();
    for (first, mut client) in pollers(client).enumerate() {
        starts.spawn(async move {
            for number in (first..runs).step_by(super::POLLERS) {
                client.start_workflow_execution(start(number)).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(started) = starts.join_next().await {
        started??;
    }
    let (mut client, query) = (client.clone(), "Amount >= 0".to_owned());
    let count = CountWorkflowExecutionsRequest { namespace: "default".to_owned(), query };
    for _ in 0..600 {
        let found = client.count_workflow_executions(count.clone()).await?.into_inner().count;
        if usize::try_from(found)? == runs {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    anyhow::bail!("visibility does not have all {runs} runs after a minute")
}

/// Run `lists` queries sequentially.
pub(super) async fn run(client: &Client, lists: usize, runs: usize) -> anyhow::Result<()> {
    let mut client = client.clone();
    for number in 0..lists {
        let customer = number % CUSTOMERS;
        let query = format!("Customer = 'c{customer}' AND Amount < {HALF}");
        let list = ListWorkflowExecutionsRequest { namespace: "default".to_owned(), query, ..Default::default() };
        let found = client.list_workflow_executions(list).await?.into_inner().executions.len();
        let expected = (0..runs).filter(|run| run % CUSTOMERS == customer && amount(*run) < HALF).count();
        ensure!(found == expected, "found {found} runs of customer {customer}, expected {expected}");
    }
    Ok(())
}

fn start(number: usize) -> StartWorkflowExecutionRequest {
    let payload = |json: String| Payload {
        metadata: [("encoding".to_owned(), "json/plain".into())].into(),
        data: json.into(),
        ..Default::default()
    };
    let fields = [
        ("Customer".to_owned(), payload(format!("\"c{}\"", number % CUSTOMERS))),
        ("Amount".to_owned(), payload(amount(number).to_string())),
    ];
    StartWorkflowExecutionRequest {
        namespace: "default".to_owned(),
        workflow_id: format!("order-{number}"),
        workflow_type: Some(WorkflowType { name: "order".to_owned() }),
        task_queue: Some(queue_named("orders")),
        request_id: format!("order-{number}"),
        search_attributes: Some(SearchAttributes { indexed_fields: fields.into() }),
        ..Default::default()
    }
}

/// The amounts of each customer are evenly distributed.
fn amount(number: usize) -> usize {
    number / CUSTOMERS % 100
}

const CUSTOMERS: usize = 100;
const HALF: usize = 50;
/// Temporal's server refreshes its search attribute cache after this time.
const ATTRIBUTE_CACHE_TTL: Duration = Duration::from_secs(2);
