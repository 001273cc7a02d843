//! Visibility in OpenSearch or Elasticsearch. Both get the same calls.

use std::{
    fmt,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Method, Request, StatusCode, header};
use replicator::ids::NamespaceId;
use serde_json::{Value as Json, json};
use store::{
    Failed, StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query, page_size, token},
};
use web::HttpError;

mod document;
mod query;

pub use self::document::VERSION;
use crate::index::{Entry, Index};

/// An index of a search engine. Its name is an alias, so that a write does not create a new index if ours was deleted.
#[derive(Debug)]
pub struct SearchIndex {
    config: config::SearchIndex,
    client: web::Client,
    /// Whether the mapping was verified to be ours, and no write has failed since.
    is_checked: AtomicBool,
}

impl fmt::Display for SearchIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "index {} at {}", self.config.name, self.config.origin)
    }
}

impl SearchIndex {
    /// Does not contact the server, so a cluster can start while the server is unavailable.
    ///
    /// # Errors
    ///
    /// What is wrong with the certificates.
    pub fn new(config: config::SearchIndex) -> Result<Self, Failed> {
        Ok(Self { client: web::Client::new(&config.tls).map_err(Failed)?, config, is_checked: AtomicBool::new(false) })
    }

    /// The version of the index's mapping, or `None` if there is no such index.
    ///
    /// # Errors
    ///
    /// The server cannot be queried, or the index belongs to another application.
    pub async fn version(&self) -> Result<Option<i64>, Unavailable> {
        let response = self.send(Method::GET, "/_mapping", String::new()).await?;
        if response.0 == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let indexes = self.check_status(response)?;
        let only = indexes.as_object().filter(|all| all.len() == 1).and_then(|all| all.values().next());
        let version = only.and_then(|index| index["mappings"]["_meta"]["meridian"].as_i64());
        version.map(Some).ok_or_else(|| self.unavailable("it has the mapping of another application"))
    }

    /// Creates the index with this many copies of each document, unless it exists.
    ///
    /// # Errors
    ///
    /// The server refuses, or the index is not ours.
    pub async fn setup(&self, replicas: Option<u32>) -> Result<(), Unavailable> {
        self.check_server().await?;
        if self.version().await?.is_none() {
            // For ten minutes the index remembers the version of a deleted run, and rejects older entries.
            let mut settings = json!({"gc_deletes": "10m"});
            match replicas {
                Some(replicas) => settings["number_of_replicas"] = replicas.saturating_sub(1).into(),
                None => settings["auto_expand_replicas"] = "0-2".into(),
            }
            let body =
                json!({"aliases": {&self.config.name: {}}, "settings": settings, "mappings": document::mapping()});
            self.check_status(self.send(Method::PUT, &format!("-v{VERSION}"), body.to_string()).await?)?;
        }
        self.check().await
    }

    /// Checks that the index exists, with the mapping of this binary.
    ///
    /// # Errors
    ///
    /// What was found instead.
    pub async fn check(&self) -> Result<(), Unavailable> {
        if !self.is_checked.load(Relaxed) {
            self.check_server().await?;
            match self.version().await? {
                Some(VERSION) => self.is_checked.store(true, Relaxed),
                Some(other) => {
                    return Err(self.unavailable(format!("it has version {other}, and this binary supports {VERSION}")));
                }
                None => return Err(self.unavailable("it does not exist: run meridian schema setup --store URL")),
            }
        }
        Ok(())
    }

    /// Refuses an Elasticsearch before 7.10, if the user may see its version. Every OpenSearch is later.
    async fn check_server(&self) -> Result<(), Unavailable> {
        let (_, about) = self.send_to_server(Method::GET, "", String::new()).await?;
        let found = about["version"]["number"].as_str().filter(|_| about["version"]["distribution"].is_null());
        store::check_server(self, "Elasticsearch", found.unwrap_or_default(), "7.10")
            .map_err(|failed| Unavailable(failed.0))
    }

    /// Sends bulk actions. Rejected ones are retried as long as the server accepts some in each request.
    async fn bulk(&self, mut actions: Vec<String>) -> Result<(), Unavailable> {
        const PATH: &str = "/_bulk?require_alias=true&filter_path=error,items.*.status,items.*.error";
        let (mut waiting, mut max_actions) = (Vec::new(), usize::MAX);
        while !actions.is_empty() {
            waiting.splice(..0, actions.split_off(max_actions.min(actions.len())));
            let response = self.send(Method::POST, PATH, actions.concat()).await?;
            // A proxy may have a lower size limit than the server.
            if response.0 == StatusCode::PAYLOAD_TOO_LARGE && 1 < actions.len() {
                max_actions = actions.len() / 2;
                continue;
            }
            let response = self.check_status(response)?;
            let sent = actions.len();
            let items = response["items"].as_array().filter(|items| items.len() == sent);
            let items = items.ok_or_else(|| self.unavailable("its bulk response is incomplete"))?;
            let outcome = |at: usize| items[at].get("index").unwrap_or(&items[at]["delete"]);
            // Deleting a missing document is not an error.
            let is_done =
                |at| outcome(at)["error"].is_null() && matches!(outcome(at)["status"].as_u64(), Some(200 | 201 | 404));
            actions =
                actions.into_iter().enumerate().filter(|(at, _)| !is_done(*at)).map(|(_, action)| action).collect();
            if actions.len() == sent {
                return Err(self.unavailable(reason(outcome(0))));
            }
            actions.append(&mut waiting);
        }
        Ok(())
    }

    async fn write_all(&self, entries: &[Entry]) -> Result<(), Unavailable> {
        // A versioned delete creates a missing index, even though an alias is required.
        if entries.iter().any(|entry| entry.record.is_none()) {
            self.is_checked.store(false, Relaxed);
        }
        self.check().await?;
        let (mut actions, mut bytes) = (Vec::new(), 0);
        for Entry { run, record, version } in entries {
            let which = json!({"_id": document::id(run), "version": version.number, "version_type": "external_gte"});
            let action = match record {
                Some(record) => format!("{{\"index\":{which}}}\n{}\n", document::write(record)),
                None => format!("{{\"delete\":{which}}}\n"),
            };
            bytes += action.len();
            actions.push(action);
            if bytes > BULK_BYTES {
                self.bulk(std::mem::take(&mut actions)).await?;
                bytes = 0;
            }
        }
        self.bulk(actions).await
    }

    /// `None`: the response is too large to read.
    async fn search(&self, body: Json) -> Result<Option<Json>, VisibilityError> {
        self.check().await.map_err(VisibilityError::Unavailable)?;
        let path = format!("{}/_search?allow_partial_search_results=false", self.config.name);
        let response = match self.exchange(Method::POST, &path, body.to_string()).await {
            Ok(response) => response,
            Err(HttpError::TooLarge(_)) => return Ok(None),
            Err(why) => return Err(VisibilityError::Unavailable(self.unavailable(why))),
        };
        match response {
            (StatusCode::BAD_REQUEST, why) if why["error"]["type"] != "index_closed_exception" => {
                Err(VisibilityError::InvalidArgument(format!("invalid query: {}", reason(&why))))
            }
            response => self.check_status(response).map(Some).map_err(VisibilityError::Unavailable),
        }
    }

    /// `rest` follows the name of the index in the URL.
    async fn send(&self, method: Method, rest: &str, body: String) -> Result<(StatusCode, Json), Unavailable> {
        self.send_to_server(method, &format!("{}{rest}", self.config.name), body).await
    }

    async fn send_to_server(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<(StatusCode, Json), Unavailable> {
        self.exchange(method, path, body).await.map_err(|why| self.unavailable(why))
    }

    async fn exchange(&self, method: Method, path: &str, body: String) -> Result<(StatusCode, Json), HttpError> {
        let config::SearchIndex { origin, login, .. } = &self.config;
        let mut request = Request::builder().method(method).uri(format!("{origin}/{path}"));
        if let Some(config::Login { user, password }) = login {
            request = request
                .header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))));
        }
        let request = request.header(header::CONTENT_TYPE, "application/json").body(body.into());
        let request = request.map_err(|why| HttpError::Other(why.to_string()))?;
        let response = self.client.send(request, REQUEST_TIMEOUT).await?;
        Ok((response.status(), serde_json::from_slice(response.body()).unwrap_or_default()))
    }

    fn check_status(&self, (status, body): (StatusCode, Json)) -> Result<Json, Unavailable> {
        if status.is_success() { Ok(body) } else { Err(self.unavailable(format!("{status}: {}", reason(&body)))) }
    }

    fn unavailable(&self, why: impl fmt::Display) -> Unavailable {
        Unavailable(format!("{self}: {why}"))
    }

    fn require_parsed<T>(&self, response: Option<T>) -> Result<T, VisibilityError> {
        response.ok_or_else(|| VisibilityError::Unavailable(self.unavailable("its response cannot be read")))
    }
}

fn reason(response: &Json) -> &str {
    let error = &response["error"];
    [&error["root_cause"][0]["reason"], &error["reason"], error]
        .into_iter()
        .find_map(Json::as_str)
        .unwrap_or("no reason")
}

impl Index for SearchIndex {
    fn write<'a>(&'a self, entries: &'a [Entry]) -> StoreFuture<'a, Result<(), Unavailable>> {
        Box::pin(async { self.write_all(entries).await.inspect_err(|_| self.is_checked.store(false, Relaxed)) })
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        Box::pin(async move {
            let after =
                query.check_for_list().and(token::decode(token, query)).map_err(VisibilityError::InvalidArgument)?;
            let mut size = page_size(size);
            // A page of runs with large memos ends early.
            let response = loop {
                match self.search(query::list(namespace, query, size, after.clone())).await? {
                    Some(response) => break response,
                    None if 1 < size => size = size.div_ceil(4),
                    None => return Err(VisibilityError::Unavailable(self.unavailable("one run is too large to read"))),
                }
            };
            let hits = self.require_parsed(response["hits"]["hits"].as_array())?;
            let records =
                self.require_parsed(hits.iter().map(|hit| document::read(namespace, &hit["_source"])).collect())?;
            Ok(Page::of(records, size, query))
        })
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        Box::pin(async move {
            query.check_for_count().map_err(VisibilityError::InvalidArgument)?;
            let response = self.require_parsed(self.search(query::count(namespace, query)).await?)?;
            let group =
                |group: &Json| Some((i32::try_from(group["key"].as_i64()?).ok()?, group["doc_count"].as_i64()?));
            let groups = response["aggregations"]["groups"]["buckets"]
                .as_array()
                .and_then(|all| all.iter().map(group).collect());
            let groups = query.group_by.as_ref().map(|_| self.require_parsed(groups)).transpose()?;
            Ok(Count { total: self.require_parsed(response["hits"]["total"]["value"].as_i64())?, groups })
        })
    }
}

/// A bulk request is sent once it exceeds this size.
const BULK_BYTES: usize = 4 << 20;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
