//! Editing a namespace's failover policy: the form, what the change would mean, and the change.

use askama::Template;
use proto::meridian::quorum::v1::{
    Durability, Mode, Policy, SetPolicyRequest, quorum_service_client::QuorumServiceClient,
};
use replicator_types::time::{duration, proto_duration};
use reports::time::{format_duration, format_option};
use tonic::Status;

use super::{
    channel::UserChannel,
    deployment,
    deployment::{Placement, describe, governed},
    view::View,
};
use crate::request::PageRequest;

#[derive(Template)]
#[template(path = "policy.html")]
struct Form<'a> {
    name: &'a str,
    policy: Policy,
    has_quorum: bool,
    current: Vec<String>,
    /// The submitted fields, once there is a change to review.
    submitted: &'a [(String, String)],
}

impl Form<'_> {
    /// Under another mode nobody has chosen `local`, so the form must not carry `local` over to the mode `automatic`.
    fn selects(&self, durability: &Durability) -> bool {
        self.policy.mode() == Mode::Automatic && self.policy.durability() == *durability
    }

    fn name_of(durability: &Durability) -> &'static str {
        procedures::policies::durability_name(*durability)
    }

    fn minimum_stay(&self) -> String {
        self.policy.minimum_stay.map_or_else(|| "5m".into(), |stay| format_option(duration(Some(&stay))))
    }
}

pub(super) async fn edit(channel: UserChannel, name: &str, page_request: &PageRequest) -> Result<View, Status> {
    let (placement, quorum) = (Placement::of(&describe(&channel, name).await?), deployment::quorum(&channel).await);
    let mut current = governed(&quorum, name).and_then(|it| it.policy.clone()).unwrap_or_default();
    if current.order.is_empty() {
        current.order = [placement.active].into_iter().chain(placement.standbys).collect();
    }
    let is_review = !page_request.field("mode").is_empty();
    let form = Form {
        name,
        current: effects(&current),
        policy: if is_review { read(page_request)? } else { current },
        has_quorum: !quorum.members.is_empty(),
        submitted: if is_review { &page_request.fields } else { &[] },
    };
    View::fixed(format!("Failover policy of {name}"), &form)
}

pub(super) async fn set(channel: UserChannel, name: &str, page_request: &PageRequest) -> Result<(), Status> {
    page_request.require_confirmation("a change of policy")?;
    let request = SetPolicyRequest {
        namespace: name.into(),
        policy: Some(read(page_request)?),
        reason: page_request.field("reason").into(),
        keep: vec!["allows_data_loss".into()],
    };
    QuorumServiceClient::new(channel).set_policy(request).await.map(drop)
}

fn read(form: &PageRequest) -> Result<Policy, Status> {
    let unknown =
        |field: &str| Status::invalid_argument(format!("{field}: {:?} is not one of the choices", form.field(field)));
    let mode = MODES
        .into_iter()
        .find(|mode| procedures::policies::name(*mode) == form.field("mode"))
        .ok_or_else(|| unknown("mode"))?;
    let chosen = match form.field("durability") {
        "" => None,
        word => {
            let is_named = |durability: &Durability| procedures::policies::durability_name(*durability) == word;
            Some(DURABILITIES.into_iter().find(is_named).ok_or_else(|| unknown("durability"))?)
        }
    };
    Ok(Policy {
        order: form.words("order"),
        is_fast: form.field("fast") == "yes",
        minimum_stay: Some(proto_duration(form.duration("stay")?)),
        returns: form.field("returns") == "yes",
        ..procedures::policies::with_durability(mode, chosen)
    })
}

/// What a policy does, in sentences. The last says what a failover can lose.
pub(super) fn effects(policy: &Policy) -> Vec<String> {
    let (order, detection) = (policy.order.join(", "), if policy.is_fast { "two" } else { "five" });
    let mode = match policy.mode() {
        Mode::Unspecified => "Only operators fail over.".to_owned(),
        Mode::Recommend => format!("Only operators fail over; the quorum recommends it, in the order {order}."),
        Mode::Automatic => format!(
            "The quorum fails over after a fault of {detection} seconds, in the order {order}. A cluster that reaches no majority stops serving the namespace."
        ),
    };
    let stay = format_duration(duration(policy.minimum_stay.as_ref()));
    let returns = (policy.returns && policy.mode() == Mode::Automatic)
        .then(|| format!("It fails back by itself, after at least {stay}."));
    let loss = match policy.durability() {
        Durability::Unspecified => "A forced or automatic failover loses the writes that are not replicated yet.",
        Durability::Remote => {
            "Writes wait for a synchronous replica; a failover can lose some only while there is none."
        }
        Durability::RemoteOrWait => {
            "Writes wait for a synchronous replica and stop without one; a failover to it loses none."
        }
    };
    [mode].into_iter().chain(returns).chain([loss.into()]).collect()
}

const MODES: [Mode; 3] = [Mode::Unspecified, Mode::Recommend, Mode::Automatic];
const DURABILITIES: [Durability; 3] = [Durability::Unspecified, Durability::Remote, Durability::RemoteOrWait];
