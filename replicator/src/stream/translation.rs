//! Translates events between Temporal's form and Meridian's, at the edge of a cluster.
//!
//! With an SQL visibility store, Temporal's events name a custom search attribute by its field, and Meridian's by its
//! alias. Temporal does not always note a value's type. And the state of a schedule, which Meridian keeps in the memo, would
//! show in Temporal as the user's memo. Earlier releases of Temporal need a URL for a callback to their own workflows.
//! Batches that have none of this keep their bytes.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};

use prost::Message;
use proto::temporal::{
    api::{
        common::v1::{
            Callback, DataBlob, Memo, SearchAttributes,
            callback::{Nexus, Variant},
        },
        history::v1::{History, HistoryEvent},
    },
    server::api::replication::v1::{ReplicationTask, replication_task::Attributes as Task},
};

use crate::{
    history::event::Attributes,
    namespace::Namespace,
    nexus::SYSTEM_URL,
    search::{Names, value},
    version::{TemporalServer, temporal::CALLER_NAMESPACE_HEADER},
    workflow::kinds::schedules::MEMO_PREFIX,
};

/// Translates the events of one namespace for one Temporal cluster.
#[derive(Clone, Copy, Debug)]
pub struct Translator<'a> {
    names: Names<'a>,
    writes_fields: bool,
    server: &'a TemporalServer,
}

impl<'a> Translator<'a> {
    /// A translator that uses the namespace's current aliases.
    #[must_use]
    pub fn new(namespace: &'a Namespace, server: &'a TemporalServer) -> Self {
        Self {
            names: Names::new(&namespace.extra_config.search_attribute_aliases),
            writes_fields: server.writes_fields(),
            server,
        }
    }

    /// Translates a batch that Temporal has written. Returns whether all of its fields have an alias.
    pub fn import(self, blob: &mut DataBlob) -> bool {
        let mut is_complete = true;
        edit(blob, |event| {
            let Some(attributes) = search_attributes(event) else { return false };
            let translate = |(key, mut payload): (String, _)| {
                is_complete &= !(self.writes_fields && self.names.is_unknown_field(&key));
                let name = self.names.alias(&key).filter(|_| self.writes_fields).map_or(key, ToString::to_string);
                self.names.find(&name).into_iter().for_each(|kind| value::set_type(&mut payload, kind));
                (name, payload)
            };
            let before = core::mem::take(&mut attributes.indexed_fields);
            attributes.indexed_fields = before.clone().into_iter().map(translate).collect();
            attributes.indexed_fields != before
        });
        is_complete
    }

    /// Leaves out of an imported batch the fields whose alias was removed. Temporal hides those from workers, too.
    pub fn drop_removed(self, blob: &mut DataBlob) {
        edit(blob, |event| {
            let Some(attributes) = search_attributes(event).filter(|_| self.writes_fields) else { return false };
            let before = attributes.indexed_fields.len();
            attributes.indexed_fields.retain(|key, _| !self.names.is_unknown_field(key));
            attributes.indexed_fields.len() < before
        });
    }

    /// Translates a batch for Temporal.
    pub fn export(self, blob: &mut DataBlob) {
        edit(blob, |event| {
            let mut has_changed = false;
            if let Some(attributes) = search_attributes(event).filter(|_| self.writes_fields) {
                let fields = core::mem::take(&mut attributes.indexed_fields).into_iter().map(|(name, payload)| {
                    let field = self.names.field(&name);
                    has_changed |= field.is_some();
                    (field.map_or(name, ToString::to_string), payload)
                });
                attributes.indexed_fields = fields.collect();
            }
            if let Some(memo) = memo(event) {
                let before = memo.fields.len();
                memo.fields.retain(|key, _| !key.starts_with(MEMO_PREFIX));
                has_changed |= memo.fields.len() < before;
            }
            for callback in callbacks(event).iter_mut().filter(|_| !self.server.has_system_callbacks()) {
                if let Some(Variant::Nexus(callback)) = &mut callback.variant
                    && let Some(url) = self.callback_url(callback)
                {
                    (callback.url, has_changed) = (url, true);
                }
            }
            has_changed
        });
    }

    /// The URL at which Temporal's HTTP port takes a callback to one of its workflows.
    fn callback_url(self, callback: &Nexus) -> Option<String> {
        let is_encoded = |name: &&String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'%');
        let namespace = callback.header.get(CALLER_NAMESPACE_HEADER).filter(is_encoded)?;
        (callback.url == SYSTEM_URL)
            .then(|| format!("http://{}/namespaces/{namespace}/nexus/callback", self.server.http_address))
    }
}

/// The batches of events that a task carries.
pub fn batches_of(task: &mut ReplicationTask) -> Vec<&mut DataBlob> {
    let (batches, new_run) = match &mut task.attributes {
        Some(Task::HistoryTaskAttributes(it)) => {
            return it.events.iter_mut().chain(&mut it.events_batches).chain(&mut it.new_run_events).collect();
        }
        Some(Task::BackfillHistoryTaskAttributes(it)) => (&mut it.event_batches, &mut it.new_run_info),
        Some(Task::SyncVersionedTransitionTaskAttributes(it)) => match &mut it.versioned_transition_artifact {
            Some(it) => (&mut it.event_batches, &mut it.new_run_info),
            None => return Vec::new(),
        },
        _ => return Vec::new(),
    };
    batches.iter_mut().chain(new_run.iter_mut().filter_map(|run| run.event_batch.as_mut())).collect()
}

/// Encodes a batch again if `change` says that it has changed an event. Whoever applies a malformed batch rejects it.
fn edit(blob: &mut DataBlob, mut change: impl FnMut(&mut HistoryEvent) -> bool) {
    let Ok(mut batch) = History::decode(blob.data.clone()) else { return };
    if batch.events.iter_mut().fold(false, |has_changed, event| change(event) | has_changed) {
        blob.data = batch.encode_to_vec().into();
    }
}

/// The search attributes that an event sets.
pub fn search_attributes(event: &mut HistoryEvent) -> Option<&mut SearchAttributes> {
    match event.attributes.as_mut()? {
        Attributes::WorkflowExecutionStartedEventAttributes(it) => it.search_attributes.as_mut(),
        Attributes::UpsertWorkflowSearchAttributesEventAttributes(it) => it.search_attributes.as_mut(),
        Attributes::WorkflowExecutionContinuedAsNewEventAttributes(it) => it.search_attributes.as_mut(),
        Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(it) => it.search_attributes.as_mut(),
        _ => None,
    }
}

/// The memo that an event gives to a run.
fn memo(event: &mut HistoryEvent) -> Option<&mut Memo> {
    match event.attributes.as_mut()? {
        Attributes::WorkflowExecutionStartedEventAttributes(it) => it.memo.as_mut(),
        Attributes::WorkflowExecutionContinuedAsNewEventAttributes(it) => it.memo.as_mut(),
        Attributes::WorkflowPropertiesModifiedEventAttributes(it) => it.upserted_memo.as_mut(),
        _ => None,
    }
}

/// The callbacks that an event adds to a run.
fn callbacks(event: &mut HistoryEvent) -> &mut [Callback] {
    match &mut event.attributes {
        Some(Attributes::WorkflowExecutionStartedEventAttributes(it)) => &mut it.completion_callbacks,
        Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => &mut it.attached_completion_callbacks,
        _ => &mut [],
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use proto::temporal::api::{common::v1::Payload, history::v1::WorkflowExecutionStartedEventAttributes as Started};

    use super::*;

    fn server(version: &str, visibility_store: &str) -> TemporalServer {
        TemporalServer {
            version: version.into(),
            visibility_store: visibility_store.into(),
            http_address: "t:7243".into(),
        }
    }

    fn translator<'a>(aliases: &'a BTreeMap<String, String>, server: &'a TemporalServer) -> Translator<'a> {
        Translator { names: Names::new(aliases), writes_fields: server.writes_fields(), server }
    }

    fn batch(started: Started) -> DataBlob {
        let attributes = Some(Attributes::WorkflowExecutionStartedEventAttributes(started));
        let history = History { events: [HistoryEvent { attributes, ..Default::default() }].into() };
        DataBlob { data: history.encode_to_vec().into(), ..Default::default() }
    }

    fn with_attribute(key: &str, payload: Payload) -> DataBlob {
        let attributes = SearchAttributes { indexed_fields: [(key.into(), payload)].into() };
        batch(Started { search_attributes: Some(attributes), ..Default::default() })
    }

    #[test]
    fn fields_become_aliases_and_back() {
        let aliases = [("Keyword09".into(), "Customer".into())].into();
        let (sql, elasticsearch) = (server("1.32.0", "postgres12"), server("1.32.0", "elasticsearch"));
        let typed = value::keyword("x");
        let untyped = Payload { metadata: [("encoding".into(), "json/plain".into())].into(), ..typed.clone() };
        for (server, key) in [(&sql, "Keyword09"), (&elasticsearch, "Customer")] {
            let mut blob = with_attribute(key, untyped.clone());
            assert!(translator(&aliases, server).import(&mut blob));
            assert_eq!(blob, with_attribute("Customer", typed.clone()));
            translator(&aliases, server).export(&mut blob);
            assert_eq!(blob, with_attribute(key, typed.clone()));
        }
        let mut unknown = with_attribute("Keyword01", typed.clone());
        assert!(!translator(&aliases, &sql).import(&mut unknown));
        assert_eq!(unknown, with_attribute("Keyword01", typed));
    }

    #[test]
    fn a_batch_without_changes_keeps_unknown_fields() {
        let (aliases, server) = (BTreeMap::new(), server("1.32.0", "sqlite"));
        let data = [&with_attribute("BuildIds", value::keywords(["1"].into_iter())).data[..], &[0x78, 1]].concat();
        let mut blob = DataBlob { data: data.clone().into(), ..Default::default() };
        translator(&aliases, &server).import(&mut blob);
        translator(&aliases, &server).export(&mut blob);
        assert_eq!(blob.data, data);
    }

    #[test]
    fn only_earlier_releases_get_a_url_for_a_callback_and_only_their_own() {
        let with_callback = |url: &str, namespace: &str| {
            let nexus = Nexus { url: url.into(), header: [(CALLER_NAMESPACE_HEADER.into(), namespace.into())].into() };
            let callback = Callback { variant: Some(Variant::Nexus(nexus)), ..Default::default() };
            batch(Started { completion_callbacks: [callback].into(), ..Default::default() })
        };
        let own = "http://t:7243/namespaces/shop/nexus/callback";
        for (version, namespace, url) in
            [("1.29.1", "shop", own), ("1.32.0", "shop", SYSTEM_URL), ("1.29.1", "../x", SYSTEM_URL)]
        {
            let mut blob = with_callback(SYSTEM_URL, namespace);
            translator(&BTreeMap::new(), &server(version, "sqlite")).export(&mut blob);
            assert_eq!(blob, with_callback(url, namespace));
        }
    }
}
