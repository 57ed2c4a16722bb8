//! Parses the URL of an object store, such as `s3://bucket/prefix?region=eu-central-1`. Does no I/O. Invariant: a URL can't carry a secret,
//! and no error message repeats a parameter's value.

use std::{collections::BTreeMap, fmt, net::IpAddr, path::PathBuf};

use object_store::path::Path;
use url::{Host, Url};

use crate::error::UrlError;

/// The kind of object store, as selected by the URL's scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreKind {
    S3,
    Gcs,
    Azure,
    Folder,
}

impl StoreKind {
    fn parameters(self) -> &'static [&'static str] {
        match self {
            Self::S3 => {
                &["region", "endpoint", "path_style", "allow_http", "checksum", "sse", "sse_kms_key_id"]
            }
            Self::Gcs => &["endpoint", "allow_http"],
            Self::Azure => &["account", "endpoint", "allow_http"],
            Self::Folder => &[],
        }
    }
}

/// A parsed store URL: the bucket, the key prefix and the parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoreUrl {
    pub(crate) kind: StoreKind,
    /// The bucket, the Azure container, or the local directory.
    pub(crate) bucket: String,
    /// The common prefix of all object names.
    pub(crate) prefix: Path,
    parameters: BTreeMap<String, String>,
}

/// Formats the address as a URL without its parameters.
impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.kind {
            StoreKind::S3 => "s3",
            StoreKind::Gcs => "gs",
            StoreKind::Azure => "az",
            StoreKind::Folder => "file",
        };
        let slash = if self.prefix.is_root() { "" } else { "/" };
        write!(f, "{scheme}://{}{slash}{}", self.bucket, self.prefix)
    }
}

impl StoreUrl {
    pub(crate) fn parse(text: &str) -> Result<Self, UrlError> {
        let url = Url::parse(text).map_err(UrlError::Syntax)?;
        let kind = match url.scheme() {
            "s3" => StoreKind::S3,
            "gs" => StoreKind::Gcs,
            "az" => StoreKind::Azure,
            "file" => StoreKind::Folder,
            other => return Err(UrlError::UnknownScheme(other.to_owned())),
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err(UrlError::HasCredentials);
        }
        let mut parameters = BTreeMap::new();
        for (name, value) in url.query_pairs() {
            if !kind.parameters().contains(&&*name) {
                return Err(UrlError::UnknownParameter { name: name.into_owned(), known: kind.parameters() });
            }
            parameters.insert(name.into_owned(), value.into_owned());
        }
        if kind == StoreKind::Folder {
            let folder = url.to_file_path().ok().and_then(|folder| folder.to_str().map(str::to_owned));
            let bucket = folder.ok_or(UrlError::NoFolder)?;
            return Ok(Self { kind, bucket, prefix: Path::default(), parameters });
        }
        let bucket = url.host_str().filter(|host| !host.is_empty());
        let bucket = bucket.ok_or_else(|| UrlError::NoBucket { scheme: url.scheme().to_owned() })?;
        let prefix = Path::from_url_path(url.path()).map_err(UrlError::InvalidPrefix)?;
        Ok(Self { kind, bucket: bucket.to_owned(), prefix, parameters })
    }

    /// Returns the value of a query parameter.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// Parses a query parameter that must be `true` or `false`.
    pub(crate) fn boolean_parameter(&self, name: &'static str) -> Result<Option<bool>, UrlError> {
        match self.parameter(name) {
            None => Ok(None),
            Some("true") => Ok(Some(true)),
            Some("false") => Ok(Some(false)),
            Some(_) => Err(UrlError::NotBoolean(name)),
        }
    }

    /// Returns the directory of a `file` URL.
    pub(crate) fn folder(&self) -> PathBuf {
        PathBuf::from(&self.bucket)
    }

    /// Returns the URL's `endpoint` parameter, or else `fallback`. Plain HTTP is accepted only for the local machine, unless the URL's
    /// `allow_http` parameter or, in its absence, the `allow_http` argument permits it.
    pub(crate) fn endpoint(&self, fallback: Option<&str>, allow_http: bool) -> Result<Option<Url>, UrlError> {
        let Some(text) = self.parameter("endpoint").or(fallback) else { return Ok(None) };
        let url = Url::parse(text).map_err(|_| UrlError::InvalidEndpoint)?;
        if url.host().is_none() {
            return Err(UrlError::InvalidEndpoint);
        }
        match url.scheme() {
            "https" => Ok(Some(url)),
            "http"
                if is_loopback_url(&url) || self.boolean_parameter("allow_http")?.unwrap_or(allow_http) =>
            {
                Ok(Some(url))
            }
            "http" => Err(UrlError::UnencryptedEndpoint),
            _ => Err(UrlError::InvalidEndpoint),
        }
    }
}

/// Returns true if the URL's host is `localhost` or a loopback address.
pub(crate) fn is_loopback_url(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost" || name.ends_with(".localhost"),
        Some(Host::Ipv4(ip)) => IpAddr::V4(ip).is_loopback(),
        Some(Host::Ipv6(ip)) => IpAddr::V6(ip).is_loopback(),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(url: &str) -> String {
        match StoreUrl::parse(url) {
            Ok(address) => format!("{address} {:?}", address.parameters),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn parses_urls() {
        for (url, expected) in [
            ("s3://bucket", "s3://bucket {}"),
            ("s3://Bucket_1/", "s3://Bucket_1 {}"),
            (
                "s3://bucket/a/b/?region=eu-west-1&path_style=true",
                r#"s3://bucket/a/b {"path_style": "true", "region": "eu-west-1"}"#,
            ),
            ("s3://b?endpoint=http%3A%2F%2F127.0.0.1%3A9", r#"s3://b {"endpoint": "http://127.0.0.1:9"}"#),
            ("gs://bucket/klamm", "gs://bucket/klamm {}"),
            ("az://container/klamm?account=a", r#"az://container/klamm {"account": "a"}"#),
            ("file:///tmp/a%20folder", "file:///tmp/a folder {}"),
        ] {
            assert_eq!(parsed(url), expected);
        }
    }

    #[test]
    fn url_errors_do_not_reveal_secrets() {
        for (url, expected) in [
            ("bucket/prefix", "not valid"),
            ("http://bucket", "http:// is not an object store"),
            ("s3:///prefix", "names no bucket"),
            ("s3://key:S3CRET@bucket/p", "credentials in the environment"),
            ("s3://bucket?secret_access_key=S3CRET", "unknown parameter, secret_access_key"),
            ("file:///tmp?region=S3CRET", "unknown parameter, region: there are none"),
            ("file://host/tmp", "no folder of this machine"),
        ] {
            let message = parsed(url);
            assert!(message.contains(expected) && !message.contains("S3CRET"), "{url}: {message}");
        }
    }

    #[test]
    fn plain_http_needs_loopback_or_allow_http() {
        let endpoint = |url: &str, fallback| {
            let endpoint =
                StoreUrl::parse(url).unwrap().endpoint(fallback, false).map_err(|error| error.to_string());
            endpoint.map(|endpoint| endpoint.map(|endpoint| endpoint.to_string()))
        };
        let found = |text: &str| Ok(Some(text.to_owned()));
        assert_eq!(endpoint("s3://b", None), Ok(None));
        assert_eq!(endpoint("s3://b", Some("http://localhost:9000")), found("http://localhost:9000/"));
        assert_eq!(endpoint("s3://b?endpoint=http://[::1]:9", Some("https://x")), found("http://[::1]:9/"));
        assert_eq!(endpoint("s3://b", Some("https://minio:9000")), found("https://minio:9000/"));
        assert!(endpoint("s3://b", Some("http://minio:9000")).unwrap_err().contains("allow_http=true"));
        assert_eq!(
            endpoint("s3://b?allow_http=true", Some("http://minio:9000")),
            found("http://minio:9000/")
        );
        assert!(endpoint("s3://b", Some("minio:9000")).is_err());
    }
}
