//! Opens S3, GCS and Azure, with credentials from the same environment variables that the vendors' own tools read.

use std::sync::Arc;

use klamm_store::Usage;
use object_store::{
    ObjectStore, RetryConfig,
    aws::AmazonS3Builder,
    azure::{AzureConfigKey as Azure, MicrosoftAzureBuilder},
    gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Gcs},
    multipart::MultipartStore,
};
use url::Url;

use crate::{
    address::{StoreUrl, is_loopback_url},
    aws::{self, Selection},
    environment::{Options, flag, settings, variable},
    error::ConfigError,
    failure::error_summary,
    http::HttpConnectionPool,
    refresh::with_fallback,
    rotation::follow_files,
};

/// An open cloud store, with its interface for multipart uploads.
pub(crate) struct CloudStore {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) multipart: Arc<dyn MultipartStore>,
    /// Whether credentials were configured explicitly. If not, they are requested from the machine's metadata service.
    pub(crate) has_credentials: bool,
    /// Whether it is an S3 server with disks or quotas of its own, rather than a public cloud's.
    pub(crate) can_fill_up: bool,
}

impl CloudStore {
    fn new(store: impl ObjectStore + MultipartStore, has_credentials: bool) -> Self {
        let store = Arc::new(store);
        Self { store: Arc::clone(&store) as _, multipart: store, has_credentials, can_fill_up: false }
    }
}

const GCS_CREDENTIAL_VARIABLES: [(&str, Gcs); 4] = [
    ("GOOGLE_OAUTH_ACCESS_TOKEN", Gcs::BearerToken),
    ("GOOGLE_APPLICATION_CREDENTIALS", Gcs::ApplicationCredentials),
    ("GOOGLE_SERVICE_ACCOUNT", Gcs::ServiceAccount),
    ("GOOGLE_SERVICE_ACCOUNT_KEY", Gcs::ServiceAccountKey),
];

/// The variables with Azure credentials. The account and its key each have two names: one from the libraries and one from the `az` command.
const AZURE_CREDENTIAL_VARIABLES: [(&str, Azure); 10] = [
    ("AZURE_STORAGE_ACCOUNT_KEY", Azure::AccessKey),
    ("AZURE_STORAGE_KEY", Azure::AccessKey),
    ("AZURE_STORAGE_SAS_TOKEN", Azure::SasKey),
    ("AZURE_TENANT_ID", Azure::AuthorityId),
    ("AZURE_CLIENT_ID", Azure::ClientId),
    ("AZURE_CLIENT_SECRET", Azure::ClientSecret),
    ("AZURE_FEDERATED_TOKEN_FILE", Azure::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", Azure::AuthorityHost),
    ("IDENTITY_ENDPOINT", Azure::MsiEndpoint),
    ("AZURE_STORAGE_TOKEN", Azure::Token),
];

/// Disables the library's retries. [`Client`](crate::client::Client) retries instead, because it knows which calls are idempotent.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// Opens `s3://bucket/prefix`.
pub(crate) fn open_s3(
    address: &StoreUrl,
    options: &Options,
    usage: &Arc<Usage>,
) -> Result<CloudStore, ConfigError> {
    let selection = Selection::new(options)?;
    let region = selection.setting(options, &["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
    let region = address.parameter("region").or(region).unwrap_or("us-east-1");
    let endpoint = variable(options, &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
    let endpoint = endpoint
        .or_else(|| selection.profile.get("s3.endpoint_url"))
        .or(selection.profile.get("endpoint_url"));
    let endpoint = address.endpoint(endpoint, flag(options, "AWS_ALLOW_HTTP")?)?;
    let bundle = selection.setting(options, &["AWS_CA_BUNDLE"], "ca_bundle");
    let connections = HttpConnectionPool::new(bundle, &address.bucket, options, Arc::clone(usage))?;
    // AWS expects the bucket in the host name. Other S3-compatible stores seldom have a DNS name for each bucket.
    let path_style = address
        .boolean_parameter("path_style")?
        .unwrap_or(endpoint.is_some() || address.bucket.contains('.'));
    let can_fill_up = endpoint.is_some();
    let regional = || format!("https://s3.{region}.{}", aws::dns_domain_of_region(region)).parse::<Url>();
    let mut endpoint = endpoint.map_or_else(regional, Ok).map_err(|_| ConfigError::InvalidRegion)?;
    if !path_style {
        let host = format!("{}.{}", address.bucket, endpoint.host_str().unwrap_or_default());
        endpoint.set_host(Some(&host)).map_err(|_| ConfigError::BucketNotInHost)?;
    }
    // Payloads are not signed if TLS protects them, or if the endpoint is on this machine. Signing takes 0.7 s per GB, as much as all the
    // broker's other work on those bytes.
    let is_secure = endpoint.scheme() == "https" || is_loopback_url(&endpoint);
    let builder = AmazonS3Builder::new()
        .with_bucket_name(&address.bucket)
        .with_region(region)
        .with_endpoint(endpoint.as_str().trim_end_matches('/'))
        .with_virtual_hosted_style_request(!path_style)
        .with_unsigned_payload(is_secure)
        .with_retry(no_retries())
        .with_http_connector(connections.clone());
    let builder = aws::uploads::configure(builder, address, options)?;
    let store = builder.with_credentials(selection.provider(options, region, connections.client())?).build();
    let store = store.map_err(|error| ConfigError::S3Library(error_summary(&error)))?;
    Ok(CloudStore { can_fill_up, ..CloudStore::new(store, !selection.is_instance()) })
}

/// Opens `gs://bucket/prefix`.
pub(crate) fn open_gcs(
    address: &StoreUrl,
    options: &Options,
    usage: &Arc<Usage>,
) -> Result<CloudStore, ConfigError> {
    let credentials = settings(options, &GCS_CREDENTIAL_VARIABLES);
    let emulator = variable(options, &["STORAGE_EMULATOR_HOST"]).map(|host| match host.contains("://") {
        true => host.to_owned(),
        false => format!("http://{host}"),
    });
    // Batches of deletes belong to the JSON API, which other servers of the XML API lack.
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_disable_bulk_delete(true)
        .with_bucket_name(&address.bucket)
        .with_retry(no_retries())
        .with_http_connector(HttpConnectionPool::new(None, &address.bucket, options, Arc::clone(usage))?);
    if let Some(endpoint) = address.endpoint(emulator.as_deref(), emulator.is_some())? {
        builder = builder.with_base_url(endpoint.as_str().trim_end_matches('/'));
    }
    if emulator.is_some() {
        builder = builder.with_bearer_token("emulator");
    }
    for (key, value) in &credentials {
        builder = builder.with_config(*key, *value);
    }
    let unusable = |error| ConfigError::GoogleCredentials(error_summary(&error));
    let files = credentials
        .iter()
        .filter(|(key, _)| matches!(key, Gcs::ApplicationCredentials | Gcs::ServiceAccount));
    let plain = builder.clone();
    let create = move || Ok(Arc::clone(plain.clone().build().map_err(unusable)?.credentials()));
    let provider = follow_files(files.map(|(_, path)| path.into()).collect(), create)?;
    let store = builder.with_credentials(with_fallback(&provider)).build().map_err(unusable)?;
    Ok(CloudStore::new(store, emulator.is_some() || !credentials.is_empty()))
}

/// Opens `az://container/prefix`.
pub(crate) fn open_azure(
    address: &StoreUrl,
    options: &Options,
    usage: &Arc<Usage>,
) -> Result<CloudStore, ConfigError> {
    let credentials = settings(options, &AZURE_CREDENTIAL_VARIABLES);
    let account = address
        .parameter("account")
        .or(variable(options, &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"]))
        .ok_or(ConfigError::NoAzureAccount)?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_container_name(&address.bucket)
        .with_account(account)
        .with_retry(no_retries())
        .with_http_connector(HttpConnectionPool::new(None, &address.bucket, options, Arc::clone(usage))?);
    if let Some(endpoint) = address
        .endpoint(variable(options, &["AZURE_STORAGE_ENDPOINT"]), flag(options, "AZURE_ALLOW_HTTP")?)?
    {
        builder = builder.with_endpoint(endpoint.as_str().trim_end_matches('/').to_owned());
    }
    for (key, value) in &credentials {
        builder = builder.with_config(*key, *value);
    }
    // The library's message is dropped, because it may quote part of a malformed key.
    let store = builder
        .clone()
        .build()
        .and_then(|plain| builder.with_credentials(with_fallback(plain.credentials())).build())
        .map_err(|_| ConfigError::AzureCredentials)?;
    Ok(CloudStore::new(store, !credentials.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;

    const SECRET: &str = "S3CRETS3CRETS3CRETS3CRET";

    /// Opens the store at `url`, with fake credentials for all three clouds.
    fn open_with_secrets(
        open: fn(&StoreUrl, &Options, &Arc<Usage>) -> Result<CloudStore, ConfigError>,
        url: &str,
    ) -> CloudStore {
        let names = ["AWS_ACCESS_KEY_ID", "AZURE_STORAGE_ACCOUNT_NAME", "STORAGE_EMULATOR_HOST"];
        let secrets = ["AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AZURE_STORAGE_ACCOUNT_KEY"];
        let non_secret = names.map(|name| (name.to_owned(), "localhost".to_owned()));
        let options = non_secret.into_iter().chain(secrets.map(|name| (name.to_owned(), SECRET.to_owned())));
        open(&StoreUrl::parse(url).unwrap(), &options.collect(), &Arc::default()).unwrap()
    }

    #[test]
    fn debug_output_has_no_secrets() {
        for cloud in [
            open_with_secrets(open_s3, "s3://bucket"),
            open_with_secrets(open_azure, "az://bucket"),
            open_with_secrets(open_gcs, "gs://bucket"),
        ] {
            let output = format!("{:?}", Client::new(cloud.store));
            assert!(output.contains("bucket") && !output.contains(SECRET), "{output}");
            // The library stores Azure's key as bytes, and would print it as an array.
            assert!(!output.contains('['), "{output}");
        }
    }
}
