//! `meridian cluster move`: makes another cluster take the place of one in its namespaces.

use std::fmt;

use os::Failed;

use crate::replacement::{operator::Address, survey::Survey};

/// Hands over every namespace that is active in `from`, and returns the results. `hand_over` takes the address of `from` and
/// a namespace.
pub async fn move_namespaces<R: fmt::Display>(
    address: &Address,
    [from, to]: [&str; 2],
    hand_over: impl AsyncFn(&str, &str) -> Result<R, Failed>,
) -> Result<Vec<R>, Failed> {
    let here = Survey::take(address).await?;
    if here.address_of(to).map(|_| from == to)? {
        return Err(Failed(format!("--to is {from}, which the namespaces are to leave")));
    }
    // Only that cluster is sure to know all of its namespaces.
    let source = here.of(from).await?;
    source.require_meridian("switch")?;
    source.namespaces.iter().try_for_each(|namespace| namespace.require_unsplit(from))?;
    let active: Vec<_> = source.namespaces.iter().filter(|namespace| namespace.active == *from).collect();
    if let Some(absent) = active.iter().find(|namespace| !namespace.is_on(to)) {
        let name = &absent.name;
        return Err(Failed(format!("namespace {name} is not replicated to {to}: run `meridian cluster add` first")));
    }
    let mut failovers = Vec::new();
    for (namespace, number) in active.iter().zip(1..) {
        let result = hand_over(&source.address.address, &namespace.name).await?;
        here.address.note(&format!("{number} of {}: {result}", active.len()));
        failovers.push(result);
    }
    // Otherwise the quorum would prefer the old cluster at the next failover, or fail back to it.
    for (namespace, policy) in source.policies() {
        let place = |cluster: &str| policy.order.iter().position(|name| name == cluster);
        if let Some((old, new)) = place(from).zip(place(to)).filter(|(old, new)| old < new) {
            let mut order = policy.order.clone();
            order.swap(old, new);
            source.set_order(namespace, policy, order, &format!("cluster {to} replaces {from}")).await?;
        }
    }
    Ok(failovers)
}
