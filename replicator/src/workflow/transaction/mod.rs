//! How the changes of one workflow become one transaction of the store.

pub mod close;
pub mod draft;
mod growth;
pub mod limits;
pub mod transition;
mod weight;
