//! Changes the version sets of a task queue. The last set is the default, and so is the last build of a set.

use proto::{
    meridian::routing::v1::BuildIds,
    temporal::api::{
        taskqueue::v1::CompatibleVersionSet,
        workflowservice::v1::update_worker_build_id_compatibility_request::Operation,
    },
};
use replicator::routing::build_ids::set_index;

use crate::{errors::Error, validation};

/// Applies an operation. Operations are idempotent.
pub(crate) fn change(ids: &mut BuildIds, operation: Operation) -> Result<(), Error> {
    match operation {
        Operation::AddNewBuildIdInNewDefaultSet(build) => {
            if ids.sets.last().is_none_or(|set| set.build_ids != [build.as_str()]) {
                check_new(ids, &build)?;
                ids.sets.push(CompatibleVersionSet { build_ids: vec![build] });
            }
        }
        Operation::AddNewCompatibleBuildId(add) => {
            let set = find(ids, &add.existing_compatible_build_id)?;
            if set_index(ids, &add.new_build_id) != Some(set) {
                check_new(ids, &add.new_build_id)?;
                ids.sets[set].build_ids.push(add.new_build_id);
            }
            if add.make_set_default {
                ids.sets[set..].rotate_left(1);
            }
        }
        Operation::PromoteSetByBuildId(build) => {
            let set = find(ids, &build)?;
            ids.sets[set..].rotate_left(1);
        }
        Operation::PromoteBuildIdWithinSet(build) => {
            let set = find(ids, &build)?;
            ids.sets[set].build_ids.sort_by_key(|id| *id == build);
        }
        Operation::MergeSets(merge) => {
            let (primary, secondary) =
                (find(ids, &merge.primary_set_build_id)?, find(ids, &merge.secondary_set_build_id)?);
            if primary != secondary {
                let both = [secondary, primary].map(|set| ids.sets[set].build_ids.as_slice()).concat();
                ids.sets[primary.max(secondary)].build_ids = both;
                ids.sets.remove(primary.min(secondary));
            }
        }
    }
    Ok(())
}

fn find(ids: &BuildIds, build: &str) -> Result<usize, Error> {
    validation::build_id(build)?;
    set_index(ids, build).ok_or_else(|| Error::not_found(format!("build {build:?} is not in any version set")))
}

fn check_new(ids: &BuildIds, build: &str) -> Result<(), Error> {
    validation::build_id(build)?;
    if set_index(ids, build).is_some() {
        return Err(Error::invalid(format!("build {build:?} is already in a version set")));
    }
    Ok(())
}
