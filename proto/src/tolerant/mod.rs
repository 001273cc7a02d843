//! Decodes the fields that must not make the message around them unreadable: causes of failures, and replication tasks.
//!
//! `build.rs` names this module as the `prost_path` of the messages with such a field. So it has all of prost, except
//! for the two functions that decode a nested message.

pub(crate) mod causes;
mod tasks;

pub(crate) use prost::*;

pub(crate) mod encoding {
    pub(crate) use prost::encoding::*;

    pub(crate) mod message {
        pub(crate) use prost::encoding::message::{encode, encoded_len, encoded_len_repeated};

        pub(crate) use crate::tolerant::{causes::merge, tasks::merge_repeated};
    }
}
