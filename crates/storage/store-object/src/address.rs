//! The URL of a store, such as `s3://bucket/prefix?region=eu-central-1`. Pure.
//! Invariant: no secret comes in by a URL, and no message repeats a parameter's value.

use std::{collections::BTreeMap, fmt, net::IpAddr, path::PathBuf};

use object_store::path::Path;
use url::{Host, Url};

use crate::error::UrlError;

/// Which kind of store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    S3,
    Gcs,
    Azure,
    Folder,
}

impl Kind {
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

/// A place in a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) kind: Kind,
    /// The bucket, the container or the folder.
    pub(crate) bucket: String,
    /// What the names of all objects begin with.
    pub(crate) prefix: Path,
    parameters: BTreeMap<String, String>,
}

/// As people write it, without parameters.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.kind {
            Kind::S3 => "s3",
            Kind::Gcs => "gs",
            Kind::Azure => "az",
            Kind::Folder => "file",
        };
        let slash = if self.prefix.is_root() { "" } else { "/" };
        write!(f, "{scheme}://{}{slash}{}", self.bucket, self.prefix)
    }
}

impl Address {
    pub(crate) fn parse(text: &str) -> Result<Self, UrlError> {
        let url = Url::parse(text).map_err(UrlError::Syntax)?;
        let kind = match url.scheme() {
            "s3" => Kind::S3,
            "gs" => Kind::Gcs,
            "az" => Kind::Azure,
            "file" => Kind::Folder,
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
        if kind == Kind::Folder {
            let folder = url.to_file_path().ok().and_then(|folder| folder.to_str().map(str::to_owned));
            let bucket = folder.ok_or(UrlError::NoFolder)?;
            return Ok(Self { kind, bucket, prefix: Path::default(), parameters });
        }
        let bucket = url.host_str().filter(|host| !host.is_empty());
        let bucket = bucket.ok_or_else(|| UrlError::NoBucket { scheme: url.scheme().to_owned() })?;
        let prefix = Path::from_url_path(url.path()).map_err(UrlError::InvalidPrefix)?;
        Ok(Self { kind, bucket: bucket.to_owned(), prefix, parameters })
    }

    /// A parameter's value.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// A parameter that is true or false.
    pub(crate) fn flag(&self, name: &'static str) -> Result<Option<bool>, UrlError> {
        match self.parameter(name) {
            None => Ok(None),
            Some("true") => Ok(Some(true)),
            Some("false") => Ok(Some(false)),
            Some(_) => Err(UrlError::NotBoolean(name)),
        }
    }

    /// The folder of a `file` URL.
    pub(crate) fn folder(&self) -> PathBuf {
        PathBuf::from(&self.bucket)
    }

    /// The endpoint of the URL, or else this one. Plain HTTP is for this machine, unless the URL or else `allow_http` allows it.
    pub(crate) fn endpoint(&self, or: Option<&str>, allow_http: bool) -> Result<Option<Url>, UrlError> {
        let Some(text) = self.parameter("endpoint").or(or) else { return Ok(None) };
        let url = Url::parse(text).map_err(|_| UrlError::InvalidEndpoint)?;
        if url.host().is_none() {
            return Err(UrlError::InvalidEndpoint);
        }
        match url.scheme() {
            "https" => Ok(Some(url)),
            "http" if is_here(&url) || self.flag("allow_http")?.unwrap_or(allow_http) => Ok(Some(url)),
            "http" => Err(UrlError::UnencryptedEndpoint),
            _ => Err(UrlError::InvalidEndpoint),
        }
    }
}

/// Whether a server is on this machine.
pub(crate) fn is_here(url: &Url) -> bool {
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
        match Address::parse(url) {
            Ok(address) => format!("{address} {:?}", address.parameters),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn urls() {
        for (url, wanted) in [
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
            assert_eq!(parsed(url), wanted);
        }
    }

    #[test]
    fn mistakes_are_told_without_secrets() {
        for (url, said) in [
            ("bucket/prefix", "not valid"),
            ("http://bucket", "http:// is not an object store"),
            ("s3:///prefix", "names no bucket"),
            ("s3://key:S3CRET@bucket/p", "credentials in the environment"),
            ("s3://bucket?secret_access_key=S3CRET", "unknown parameter, secret_access_key"),
            ("file:///tmp?region=S3CRET", "unknown parameter, region: there are none"),
            ("file://host/tmp", "no folder of this machine"),
        ] {
            let told = parsed(url);
            assert!(told.contains(said) && !told.contains("S3CRET"), "{url}: {told}");
        }
    }

    #[test]
    fn plain_http_is_for_this_machine() {
        let endpoint = |url: &str, or| {
            let endpoint =
                Address::parse(url).unwrap().endpoint(or, false).map_err(|error| error.to_string());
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
