//! Polls of workers.

use proto::temporal::api::{
    common::v1::WorkerVersionCapabilities, deployment::v1::WorkerDeploymentOptions, enums::v1::WorkerVersioningMode,
    taskqueue::v1::TaskQueue,
};
use replicator::routing::Version;

use super::{
    Check,
    limits::{SizeLimits, identity},
    queue::task_queue,
    refuse,
};
use crate::errors::Error;

/// A poll: the worker and its queue.
pub(crate) fn poll(
    queue: Option<&TaskQueue>,
    caller_identity: &str,
    deployment_options: Option<&WorkerDeploymentOptions>,
    version: Option<&WorkerVersionCapabilities>,
    sizes: SizeLimits,
) -> Check {
    task_queue(queue, sizes)?;
    identity(caller_identity, sizes)?;
    deployment(deployment_options)?;
    // Matching remembers these, whether the worker uses versioning or not.
    let of_options =
        deployment_options.map(|it| [("deployment_name", &it.deployment_name), ("build_id", &it.build_id)]);
    let of_version =
        version.map(|it| [("deployment_series_name", &it.deployment_series_name), ("build_id", &it.build_id)]);
    of_options.into_iter().chain(of_version).flatten().try_for_each(|(field, text)| length(field, text))?;
    match version {
        // Some SDKs set both fields.
        _ if Version::from_deployment_options(deployment_options).is_some() => Ok(()),
        Some(version) if version.use_versioning && version.build_id.is_empty() => {
            refuse("WorkerVersionStamp must be present if UseVersioning is true.")
        }
        Some(version) if version.use_versioning => build_id(&version.build_id),
        _ => Ok(()),
    }
}

/// The deployment of a worker.
pub(crate) fn deployment(options: Option<&WorkerDeploymentOptions>) -> Check {
    let Some(options) = options else { return Ok(()) };
    if options.worker_versioning_mode() != WorkerVersioningMode::Versioned {
        return Ok(());
    }
    if options.deployment_name.is_empty() || options.build_id.is_empty() {
        return refuse("Deployment name and build id must be set together.");
    }
    deployment_name(&options.deployment_name)?;
    build_id(&options.build_id)
}

/// The name of a worker deployment.
pub(crate) fn deployment_name(name: &str) -> Check {
    if name.contains(['.', ':']) {
        return refuse("deployment_name cannot contain '.' or ':'");
    }
    part_of_version("deployment_name", name)
}

/// A worker build id.
pub(crate) fn build_id(id: &str) -> Check {
    part_of_version("build_id", id)
}

fn part_of_version(field: &str, text: &str) -> Check {
    length(field, text)?;
    match text.len() {
        0 => Err(Error::invalid(format!("{field} cannot be empty"))),
        _ if text.starts_with("__") => Err(Error::invalid(format!("{field} cannot start with '__'"))),
        _ => Ok(()),
    }
}

fn length(field: &str, text: &str) -> Check {
    if text.len() <= 1000 { Ok(()) } else { refuse(format!("{field} exceeds 1000 bytes")) }
}

#[cfg(test)]
mod tests {
    use tonic::{Code, Status};

    use super::*;

    #[test]
    fn polls() {
        let queue = TaskQueue { name: "orders".into(), ..Default::default() };
        let check =
            |options: Option<WorkerDeploymentOptions>, version: Option<(&str, bool)>, expected: Option<Code>| {
                let version = version.map(|(build_id, use_versioning)| WorkerVersionCapabilities {
                    build_id: build_id.into(),
                    use_versioning,
                    ..Default::default()
                });
                let outcome = poll(Some(&queue), "me", options.as_ref(), version.as_ref(), SizeLimits::default());
                assert_eq!(outcome.err().map(|error| Status::from(error).code()), expected, "{options:?} {version:?}");
            };
        let options = |name: &str, build_id: &str, mode: WorkerVersioningMode| {
            Some(WorkerDeploymentOptions {
                deployment_name: name.into(),
                build_id: build_id.into(),
                worker_versioning_mode: mode.into(),
            })
        };
        check(None, None, None);
        check(None, Some(("1.0", false)), None);
        check(None, Some(("", true)), Some(Code::InvalidArgument));
        check(None, Some(("1.0", true)), None);
        check(options("", "1.0", WorkerVersioningMode::Unversioned), None, None);
        check(options("", "1.0", WorkerVersioningMode::Unspecified), None, None);
        check(options("orders", "", WorkerVersioningMode::Versioned), None, Some(Code::InvalidArgument));
        check(options("", "1.0", WorkerVersioningMode::Versioned), None, Some(Code::InvalidArgument));
        check(options("orders", "1.0", WorkerVersioningMode::Versioned), None, None);
        check(options("or.ders", "1.0", WorkerVersioningMode::Versioned), None, Some(Code::InvalidArgument));
    }
}
