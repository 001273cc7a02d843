//! Resolves an archival URI to a folder or bucket.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use config::{Filestore, TlsClient};
use http_body_util::BodyExt as _;
use object_store::{
    ClientOptions, Error, ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig,
    aws::AmazonS3Builder,
    client::{HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
    gcp::GoogleCloudStorageBuilder,
    local::LocalFileSystem,
    path::Path,
};
use store::Unavailable;

use crate::{json::archive_error, layout, permissions::LocalFile};

/// The providers of one archive.
pub(crate) struct Providers {
    pub(crate) config: config::Archive,
    /// Object store clients, keyed by scheme and bucket.
    open: Mutex<BTreeMap<String, Arc<dyn ObjectStore>>>,
}

/// The folder of one namespace.
pub(crate) struct Location {
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) root: String,
    /// `None` for a bucket.
    pub(crate) filestore: Option<Filestore>,
}

impl Providers {
    pub(crate) fn new(config: config::Archive) -> Self {
        Self { config, open: Mutex::default() }
    }

    pub(crate) fn resolve(&self, uri: &str, namespace: &str) -> Result<Location, Unavailable> {
        let (scheme, rest) = uri.split_once("://").ok_or_else(|| archive_error(format!("{uri:?} is not a URI")))?;
        let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
        // Validate the name: URIs also come from peers.
        if !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
            return Err(archive_error(format!("{uri:?} has an invalid bucket name")));
        }
        let (mut open, key) =
            (self.open.lock().unwrap_or_else(PoisonError::into_inner), format!("{scheme}://{bucket}"));
        let objects = open.get(&key).cloned().map_or_else(|| self.connect(scheme, bucket), Ok)?;
        open.insert(key, objects.clone());
        let filestore = self.config.filestore.filter(|_| scheme == "file");
        Ok(Location { objects, root: format!("{folder}/{}", layout::name(namespace)), filestore })
    }

    fn connect(&self, scheme: &str, bucket: &str) -> Result<Arc<dyn ObjectStore>, Unavailable> {
        // The shard retries on top of this.
        let retry = RetryConfig { max_retries: 2, retry_timeout: REQUEST_TIMEOUT, ..RetryConfig::default() };
        let web =
            || web::Client::new(&TlsClient::with_system_roots("archival")).map(HttpAdapter).map_err(archive_error);
        Ok(match (scheme, &self.config.s3, &self.config.gs) {
            ("file", ..) if self.config.filestore.is_some() && bucket.is_empty() => {
                Arc::new(LocalFileSystem::new().with_fsync(true))
            }
            ("s3", Some(s3), _) => {
                let builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_region(&s3.region);
                let builder = match s3.endpoint.as_str() {
                    "" => builder.with_virtual_hosted_style_request(!s3.is_path_style),
                    endpoint => match virtual_host(endpoint, bucket).filter(|_| !s3.is_path_style) {
                        Some(host) => builder.with_endpoint(host).with_virtual_hosted_style_request(true),
                        None => builder.with_endpoint(endpoint),
                    }
                    .with_allow_http(true),
                };
                // A bucket with Object Lock rejects objects without a checksum.
                let builder = builder.with_checksum_algorithm(object_store::aws::Checksum::SHA256);
                let builder = builder.with_disable_bulk_delete(true).with_retry(retry);
                Arc::new(builder.with_http_connector(web()?).build().map_err(archive_error)?)
            }
            ("gs", _, Some(credentials)) => {
                let mut builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket);
                if !credentials.is_empty() {
                    builder = builder.with_service_account_path(credentials);
                }
                Arc::new(builder.with_retry(retry).with_http_connector(web()?).build().map_err(archive_error)?)
            }
            _ => return Err(archive_error(format!("the configuration has no provider for {scheme}://{bucket}"))),
        })
    }
}

/// The endpoint with the bucket prepended to its host name, or `None` if the host is an IP address.
fn virtual_host(endpoint: &str, bucket: &str) -> Option<String> {
    let (scheme, rest) = endpoint.split_once("://")?;
    let is_address = rest.starts_with('[') || rest.split([':', '/']).next()?.parse::<std::net::Ipv4Addr>().is_ok();
    (!is_address).then(|| format!("{scheme}://{bucket}.{rest}"))
}

impl Location {
    pub(crate) fn path(&self, name: &str) -> Path {
        format!("{}/{name}", self.root).into()
    }

    pub(crate) async fn exists(&self, name: &str) -> Result<bool, Unavailable> {
        match self.objects.head(&self.path(name)).await {
            Err(Error::NotFound { .. }) => Ok(false),
            found => found.map(|_| true).map_err(archive_error),
        }
    }

    /// Writes an object unless it exists. Returns whether it was created.
    pub(crate) async fn put_if_absent(&self, name: &str, bytes: Vec<u8>) -> Result<bool, Unavailable> {
        let file = self.filestore.map(|modes| LocalFile::prepare(&self.path(name), name, modes)).transpose()?;
        match self.objects.put_opts(&self.path(name), bytes.into(), PutMode::Create.into()).await {
            Ok(_) => file.map_or(Ok(()), LocalFile::restrict).map(|()| true),
            // S3 returns the same error while another write is in flight, and that write may still fail.
            Err(Error::AlreadyExists { .. }) if self.exists(name).await? => Ok(false),
            Err(error) => Err(archive_error(error)),
        }
    }

    /// Lists a folder in order: objects with their sizes, and subfolders without a size.
    pub(crate) async fn children(&self, folder: &str) -> Result<BTreeMap<String, Option<u64>>, Unavailable> {
        let found = self.objects.list_with_delimiter(Some(&self.path(folder))).await.map_err(archive_error)?;
        let objects = found.objects.into_iter().map(|object| (object.location, Some(object.size)));
        let all = objects.chain(found.common_prefixes.into_iter().map(|folder| (folder, None)));
        Ok(all.filter_map(|(path, size)| Some((path.filename()?.to_owned(), size))).collect())
    }
}

/// Adapts our HTTP client to `object_store`.
#[derive(Clone, Debug)]
struct HttpAdapter(web::Client);

impl HttpConnector for HttpAdapter {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for HttpAdapter {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
        let response = self.0.send(request, REQUEST_TIMEOUT).await;
        Ok(response.map_err(|why| HttpError::new_boxed(HttpErrorKind::Request, why.into()))?.map(Into::into))
    }
}

/// Long enough for the largest history.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_goes_before_a_name_and_not_before_an_address() {
        assert_eq!(virtual_host("https://s3.example:9000", "runs").unwrap(), "https://runs.s3.example:9000");
        assert_eq!([virtual_host("http://10.0.0.1:9000", "runs"), virtual_host("http://[::1]", "runs")], [None, None]);
    }
}
