//! Steps of Nexus handlers and callback receivers.

use anyhow::{Result, bail};
use proto::meridian::nexus::v1::Completion;
use replicator::{
    ids::RunId,
    io::{Call, Delivery, Outbound},
};

use super::{Actors, clients::with_defaults, first_word};
use crate::{
    notation::{change, duration, message, show},
    printer::{Detail, only_if},
    rules::ClusterEvent,
};

impl Actors {
    pub(super) fn handler(&mut self, verb: &str, rest: &str) -> Result<bool> {
        match verb {
            "handler" => self.deliver(delivery(first_word(rest))?),
            "call-back" => {
                let (completion, reference) = rest.split_once(';').unwrap_or((rest, ""));
                let reference = change(&self.operation, reference)?;
                let run = RunId::parse(&reference.run_id).ok();
                self.send_request(
                    run,
                    Call::CompleteOperation(reference.into(), with_defaults("operation_token=token", completion)?),
                );
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Responds to the workflow's first outbound request.
    fn deliver(&mut self, delivery: Delivery) {
        let here = &mut self.testbed.clusters[self.at];
        let next = here.outbound.extract_if(.., |id, _| id.run.workflow == self.workflow).next();
        let Some((id, request)) = next else { return self.testbed.print("no request") };
        let purpose = format!("{:?}", id.purpose);
        self.testbed.notify_rules(self.at, &ClusterEvent::Delivered(&id, &delivery));
        self.testbed.clusters[self.at].shard.handle_delivery(self.testbed.now, id, delivery);
        let contents = match request {
            Outbound::Start { operation, reference, link, timeout } => {
                self.operation = reference;
                format!("{} {} within {timeout:?}", show(&*operation), show(&*link))
            }
            Outbound::Cancel { operation, token } => format!("{} {token}", show(&*operation)),
            Outbound::Callback { to, completion } => format!("{} {}", show(&to), show(&*completion)),
        };
        self.testbed.print(&format!("{purpose} {}", only_if(Detail::Most <= self.testbed.printer.detail, contents)));
    }
}

fn delivery((verb, rest): (&str, &str)) -> Result<Delivery> {
    Ok(match verb {
        "starts" => Delivery::Started("token".into(), message::<Completion>(rest)?.links),
        "ends" => message(rest).map(|end: Completion| Delivery::Ended(end.outcome.unwrap_or_default(), end.links))?,
        "accepts" => Delivery::Accepted,
        "refuses" => Delivery::Refused(*with_defaults("message=never", rest)?),
        "fails" => Delivery::Failed(*with_defaults("message=later", rest)?),
        "is-blocked" => Delivery::Blocked("the circuit is open".into(), duration(rest)?),
        _ => bail!("unknown handler step {verb}"),
    })
}
