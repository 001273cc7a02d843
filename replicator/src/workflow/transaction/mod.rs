//! How the changes of one workflow become one transaction of the store.

pub mod close;
pub mod draft;
pub mod limits;
pub mod transition;
