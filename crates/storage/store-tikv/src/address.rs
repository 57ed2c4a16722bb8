//! Parses a `tikv://` URL into the PD addresses, the key prefix and the TLS files.

use std::path::PathBuf;

use klamm_store::ConnectError;
use url::form_urlencoded;

const DEFAULT_KEY_PREFIX: &str = "klamm";
const DEFAULT_PD_PORT: &str = "2379";

/// The connection settings from a `tikv://` URL.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ConnectionSettings {
    /// `host:port` of each PD.
    pub(crate) pds: Vec<String>,
    pub(crate) prefix: String,
    pub(crate) tls: Option<TlsFilePaths>,
}

/// The paths of the PEM files for TLS. TiKV also requires a client certificate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TlsFilePaths {
    /// The certificate of the cluster's CA.
    pub(crate) ca: PathBuf,
    /// The broker's client certificate, whose private key is in `key`.
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

impl TlsFilePaths {
    fn parse(options: &str) -> Result<Option<Self>, ConnectError> {
        let (mut files, names) = ([None, None, None], ["ca", "cert", "key"]);
        for (name, value) in form_urlencoded::parse(options.as_bytes()) {
            let known = names.iter().position(|known| *known == name);
            let at = known.ok_or_else(|| {
                invalid_url(&format!("there is no option {name}; there are ca, cert and key"))
            })?;
            files[at] = Some(PathBuf::from(&*value));
        }
        match files {
            [None, None, None] => Ok(None),
            [Some(ca), Some(cert), Some(key)] => Ok(Some(Self { ca, cert, key })),
            _ => Err(invalid_url("for TLS, set all of ca, cert and key")),
        }
    }
}

fn invalid_url(problem: &str) -> ConnectError {
    ConnectError::Refused(format!("the URL of TiKV: {problem}"))
}

impl ConnectionSettings {
    pub(crate) fn parse(url: &str) -> Result<Self, ConnectError> {
        let malformed =
            || invalid_url("it is malformed; a valid URL looks like tikv://pd1:2379,pd2:2379/prefix");
        let rest = url.strip_prefix("tikv://").ok_or_else(malformed)?;
        if rest.contains('@') {
            return Err(invalid_url("TiKV has no users and passwords; remove the credentials and the @"));
        }
        let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let pds = hosts.split(',').map(|host| {
            let (name, port) = match host.rsplit_once(':') {
                Some((name, port)) if !host.ends_with(']') => (name, port),
                _ => (host, DEFAULT_PD_PORT),
            };
            let is_host = !name.is_empty() && !name.contains(char::is_whitespace);
            (is_host && port.parse::<u16>().is_ok()).then(|| format!("{name}:{port}"))
        });
        let pds = pds.collect::<Option<Vec<_>>>().ok_or_else(malformed)?;
        let prefix = if prefix.is_empty() { DEFAULT_KEY_PREFIX } else { prefix };
        if !prefix.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
            return Err(invalid_url("the prefix must be a word of A-Z, a-z, 0-9 and . _ -"));
        }
        Ok(Self { pds, prefix: prefix.to_owned(), tls: TlsFilePaths::parse(options)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_urls() {
        for (url, pds, prefix) in [
            ("tikv://pd", &["pd:2379"][..], "klamm"),
            ("tikv://pd1:1,pd2:2/a.b", &["pd1:1", "pd2:2"], "a.b"),
            ("tikv://[::1]:7,[::2]/x", &["[::1]:7", "[::2]:2379"], "x"),
        ] {
            let pds = pds.iter().map(|&pd| pd.to_owned()).collect();
            assert_eq!(
                ConnectionSettings::parse(url),
                Ok(ConnectionSettings { pds, prefix: prefix.to_owned(), tls: None })
            );
        }
        let tls = ConnectionSettings::parse("tikv://pd?ca=/a%20b&cert=c&key=d").unwrap().tls;
        assert_eq!(tls, Some(TlsFilePaths { ca: "/a b".into(), cert: "c".into(), key: "d".into() }));
    }

    #[test]
    fn errors_name_the_problem_without_secrets() {
        for (url, expected) in [
            ("tikv://", "looks like"),
            ("tikv://a,,b", "looks like"),
            ("tikv://a:b/x", "looks like"),
            ("tikv://u:geheim@a/x", "no users and passwords"),
            ("tikv://a/x?token=geheim", "no option token"),
            ("tikv://a/x?ca=geheim", "all of ca, cert and key"),
            ("tikv://a/x/y", "prefix must be a word"),
        ] {
            let text = ConnectionSettings::parse(url).unwrap_err().to_string();
            assert!(text.contains(expected) && !text.contains("geheim"), "{url}: {text}");
        }
    }
}
