//! `meridian fault`: sends one step of a scenario to `meridian dev --faults`.

use cli::{CommandResult, Output};
use os::Failed;
use serde_json::{Value, json};

/// A fault, in the words of a scenario file.
#[derive(Debug, clap::Args)]
pub struct Fault {
    /// What to do. Without it, the faults in effect are shown.
    #[arg(requires = "members", value_parser = [&scenario::Fault::KEYS[..], &["repair", "backup", "restore"]].concat())]
    action: Option<String>,
    /// A cluster or the witness; two for a link; `all` for repair.
    #[arg(value_name = "MEMBER", num_args = 1..=2)]
    members: Vec<String>,
    /// Repair the fault after this time.
    #[arg(long = "for", value_name = "TIME", requires = "action")]
    lasts: Option<String>,
    /// The delay of a slow link or database, or the skew of a clock.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, requires = "action")]
    by: Option<String>,
    /// Cut a link only from the first member to the second.
    #[arg(long, requires = "action")]
    one_way: bool,
    /// Where `meridian dev` takes faults.
    #[arg(long, env = "MERIDIAN_FAULT_ENDPOINT", default_value = "127.0.0.1:7273", value_name = "HOST:PORT")]
    endpoint: String,
}

impl Fault {
    /// Returns when the fault is in effect.
    ///
    /// # Errors
    ///
    /// [`Failed`] if it is refused.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let step = self.action.as_deref().map(|action| {
            let members = if let [one] = &self.members[..] { json!(one) } else { json!(self.members) };
            let keys = [
                (action, members),
                ("for", json!(self.lasts)),
                ("by", json!(self.by)),
                ("oneWay", json!(self.one_way.then_some(true))),
            ];
            Value::from_iter(keys.into_iter().filter(|(_, value)| !value.is_null()))
        });
        local_testbed::control::send(&self.endpoint, step).await.map_err(Failed)?.write(output)
    }
}
