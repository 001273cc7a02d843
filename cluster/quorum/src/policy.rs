//! When another cluster takes a namespace over by itself.

use std::time::Duration;

use replicator_types::version::ClusterName;

use crate::decisions::Decisions;

/// The policy of a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Policy {
    /// Who moves it.
    pub mode: Mode,
    /// Clusters that may have it, the most wanted first.
    pub order: Vec<ClusterName>,
    /// Notice trouble within a few seconds, at the price of moves that a little patience would have saved.
    pub is_fast: bool,
    /// How long it stays in a cluster that still serves, whatever another one would offer.
    pub minimum_stay: Duration,
    /// Whether it goes back to the first cluster of the order when that is well again.
    pub returns: bool,
    /// Who has a write when a caller is told of it.
    pub durability: Durability,
}

/// Who moves a namespace.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Mode {
    /// Operators.
    #[default]
    Manual,
    /// Operators, who are told when they should.
    Recommend,
    /// The quorum.
    Automatic,
}

/// Who has a write when a caller is told that it was taken.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Durability {
    /// The cluster that took it.
    #[default]
    Local,
    /// Another one, too. If none answers, the quorum decides that the cluster goes on alone.
    Remote,
    /// Another one, too. If none answers, callers wait.
    RemoteOrWait,
}

impl Mode {
    /// As people write it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Recommend => "recommend",
            Self::Automatic => "automatic",
        }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            mode: Mode::Manual,
            order: Vec::new(),
            is_fast: false,
            minimum_stay: Duration::from_secs(300),
            returns: false,
            durability: Durability::Local,
        }
    }
}

impl Policy {
    /// How long a cluster must be in trouble before something happens.
    #[must_use]
    pub fn patience(&self) -> Duration {
        if self.is_fast { Duration::from_millis(1_500) } else { Duration::from_secs(5) }
    }

    /// Take the fields with these names from the policy `before`. Answers what cannot stay, if anything.
    ///
    /// # Errors
    ///
    /// When there is no such field.
    pub fn keep(&mut self, fields: &[String], before: &Self) -> Result<Option<&'static str>, String> {
        let mut notice = None;
        for field in fields {
            match field.as_str() {
                "order" => self.order.clone_from(&before.order),
                "is_fast" => self.is_fast = before.is_fast,
                "minimum_stay" => self.minimum_stay = before.minimum_stay,
                "returns" => self.returns = before.returns,
                "durability" if self.mode == Mode::Automatic || before.durability == Durability::Local => {
                    self.durability = before.durability;
                }
                "durability" => notice = Some("its durability is local now, because remote needs mode automatic"),
                other => return Err(format!("keep: a policy has no field {other:?}")),
            }
        }
        Ok(notice)
    }

    /// Why the group cannot do what the policy says, if it cannot.
    ///
    /// # Errors
    ///
    /// The reason, as a sentence without a subject: "needs ...".
    pub fn check(&self, decisions: &Decisions) -> Result<(), String> {
        if self.durability != Durability::Local && self.mode != Mode::Automatic {
            return Err(
                "needs mode automatic for this durability, because the quorum decides who confirms writes".into()
            );
        }
        if self.mode == Mode::Manual {
            return Ok(());
        }
        if self.order.len() < 2 {
            return Err("needs at least two clusters in its order".into());
        }
        if let Some(stranger) = self.order.iter().find(|name| decisions.cluster(name).is_none()) {
            return Err(format!("names cluster {stranger}, which has no member in the quorum"));
        }
        if self.mode == Mode::Automatic && decisions.members.len() < 3 {
            return Err("needs a quorum of at least three members: of two, neither can tell whether the other one is \
                        dead or cut off. Add a third cluster or a witness"
                .into());
        }
        Ok(())
    }
}
