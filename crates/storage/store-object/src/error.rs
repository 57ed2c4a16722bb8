//! Errors in a store's URL, environment variables and AWS profiles. Invariant: no message contains a secret.

use std::{io, path::PathBuf};

/// Why a store's URL is not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("the store's URL is not valid: {0}")]
    Syntax(url::ParseError),
    #[error("{0}:// is not an object store: use s3://, gs://, az:// or file://")]
    UnknownScheme(String),
    #[error("the store's URL has a user or a key in it: give credentials in the environment")]
    HasCredentials,
    #[error(
        "the store's URL has an unknown parameter, {name}: there are {}; credentials belong in the environment",
        list_or_none(.known)
    )]
    UnknownParameter { name: String, known: &'static [&'static str] },
    #[error("the store's URL names no folder of this machine: write file:///folder")]
    NoFolder,
    #[error("the store's URL names no bucket: write {scheme}://bucket/prefix")]
    NoBucket { scheme: String },
    #[error("the store's URL has an invalid prefix: {0}")]
    InvalidPrefix(object_store::path::Error),
    #[error("the store's URL: {0} is true or false")]
    NotBoolean(&'static str),
    #[error("the endpoint is not a URL: write https://host or http://127.0.0.1:9000")]
    InvalidEndpoint,
    #[error(
        "the endpoint is not encrypted, and not on this machine: use https, or add allow_http=true to the store's URL"
    )]
    UnencryptedEndpoint,
}

fn list_or_none(names: &[&str]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// Why an AWS profile can't supply credentials.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProfileError {
    #[error("{}, line {line}: expected [section] or key = value", .path.display())]
    Syntax { path: PathBuf, line: usize },
    #[error("{variable}: {} can't be read: {error}", .path.display())]
    Unreadable { variable: &'static str, path: PathBuf, error: io::Error },
    #[error("there is no AWS profile {name} in [{}]: correct the name, or set AWS_CONFIG_FILE", .files.join(", "))]
    NotFound { name: String, files: Vec<String> },
    #[error(
        "the AWS profile {0} needs an interactive login: use another profile with `credential_process = aws configure export-credentials --profile {0}`"
    )]
    Interactive(String),
    #[error(
        "the AWS profile {0} is in a cycle of source_profile: end the chain with a profile that has credentials"
    )]
    Cycle(String),
    #[error(
        "the AWS profile {0} needs either a source_profile with credentials, or the credential_source Ec2InstanceMetadata or EcsContainer"
    )]
    RoleWithoutSource(String),
    #[error("the AWS profile {name} in [{}] has no whole source of credentials: complete it, or make its files readable", .files.join(", "))]
    Incomplete { name: String, files: Vec<String> },
    #[error("AWS's configuration has no section [sso-session {0}]")]
    NoSsoSession(String),
    #[error("the AWS profile {0} has no credentials any more")]
    Emptied(String),
    #[error("a login by SSO is used only if AWS_PROFILE names its profile")]
    UnnamedSso,
    #[error("the AWS profile {0} needs both aws_access_key_id and aws_secret_access_key")]
    IncompleteKeys(String),
}

/// Why a store can't be opened with its URL and environment.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    Profile(#[from] ProfileError),
    #[error("there is no such folder: create it")]
    MissingFolder,
    #[error("{0} must be true or false")]
    NotBoolean(&'static str),
    #[error("{set} is set and {unset} is not: set both")]
    IncompletePair { set: &'static str, unset: &'static str },
    #[error(
        "there are no credentials, and AWS_EC2_METADATA_DISABLED is true: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
    )]
    NoCredentials,
    #[error("the region name is invalid: correct AWS_REGION")]
    InvalidRegion,
    #[error("the bucket name can't be part of the endpoint's host name: use path_style=true")]
    BucketNotInHost,
    #[error("checksum (AWS_CHECKSUM_ALGORITHM) is sha256, crc64nvme or none")]
    UnknownChecksum,
    #[error("sse (AWS_SERVER_SIDE_ENCRYPTION) is AES256, aws:kms or aws:kms:dsse")]
    UnknownEncryption,
    #[error("sse_kms_key_id is empty: name a key, or remove the parameter")]
    EmptyKmsKey,
    #[error("sse=AES256 uses no KMS key: remove one of the two")]
    KmsKeyWithAes,
    #[error("AWS_CA_BUNDLE: there is no certificate in {file}")]
    EmptyCaBundle { file: String },
    #[error(transparent)]
    Tls(#[from] klamm_tls::BadPem),
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error(
        "the storage account is not known: set AZURE_STORAGE_ACCOUNT_NAME, or add account=NAME to the store's URL"
    )]
    NoAzureAccount,
    #[error("Azure's credentials can't be used: AZURE_STORAGE_ACCOUNT_KEY is base64")]
    AzureCredentials,
    /// The field is the library's message, reduced to one line without secrets.
    #[error("Google's credentials can't be used: {0}")]
    GoogleCredentials(String),
    /// The library rejects the settings for S3. The field is its message, reduced to one line without secrets.
    #[error("{0}")]
    S3Library(String),
}
