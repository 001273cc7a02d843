//! Defaults of retry policies, in the dynamic configuration.

use std::fmt;

use crate::{report::Report, section::Section};

/// What a retry policy applies to.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum RetryTarget {
    /// Activities.
    Activity,
    /// Workflows that have a retry policy.
    Workflow,
}

impl RetryTarget {
    pub(crate) const ALL: [Self; 2] = [Self::Activity, Self::Workflow];

    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Activity => "history.defaultActivityRetryPolicy",
            Self::Workflow => "history.defaultWorkflowRetryPolicy",
        }
    }
}

/// Defaults for the fields that a retry policy leaves unset.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RetryDefaults {
    /// Seconds before the first retry.
    pub initial: f64,
    /// The maximum interval, as a multiple of the initial one.
    pub maximum_factor: f64,
    /// The backoff coefficient.
    pub coefficient: f64,
    /// Maximum attempts; 0 is unlimited.
    pub attempts: i32,
}

impl RetryDefaults {
    /// Reads a value. Omitted fields get Temporal's defaults.
    pub(crate) fn read(value: Section<'_>, report: &mut Report) -> Option<Self> {
        let mut value = value.case_insensitive(report);
        let mut number = |key, min, default| match value.is_set(key) {
            true => value.number(key, min..=1e6, report),
            false => Some(default),
        };
        let initial = number("InitialIntervalInSeconds", 0.001, 1.0);
        let maximum_factor = number("MaximumIntervalCoefficient", 1.0, 100.0);
        let coefficient = number("BackoffCoefficient", 1.0, 2.0);
        let attempts = match value.is_set("MaximumAttempts") {
            true => value.integer("MaximumAttempts", 0..=i32::MAX.into(), report),
            false => Some(0),
        };
        value.finish_strictly(report);
        let attempts = i32::try_from(attempts?).expect("in range");
        Some(Self { initial: initial?, maximum_factor: maximum_factor?, coefficient: coefficient?, attempts })
    }
}

impl fmt::Display for RetryDefaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { initial, maximum_factor, coefficient, attempts } = self;
        write!(f, "initial {initial}s, coefficient {coefficient}, at most {maximum_factor} times, attempts {attempts}")
    }
}
