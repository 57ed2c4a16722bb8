//! Reads the options of `Krb5LoginModule`, for a broker or for a client.

use klamm_kerberos::CredentialSource;

use super::{BadJaas, Entry, KERBEROS_LOGIN_MODULE};

const APPLIED_OPTIONS: [&str; 6] =
    ["useKeyTab", "keyTab", "useTicketCache", "ticketCache", "principal", "serviceName"];
/// These options only affect how Java prompts for, keeps and renews its own credentials.
const JAVA_OPTIONS: [&str; 12] = [
    "clearPass",
    "client",
    "debug",
    "doNotPrompt",
    "isInitiator",
    "refreshKrb5Config",
    "renewTGT",
    "renewTicket",
    "storeKey",
    "storePass",
    "tryFirstPass",
    "useFirstPass",
];

/// The options of a `Krb5LoginModule`.
pub(crate) struct KerberosOptions {
    pub(crate) source: CredentialSource,
    pub(crate) principal: Option<String>,
    pub(crate) service_name: Option<String>,
}

impl Entry {
    pub(crate) fn is_kerberos(&self) -> bool {
        self.module == KERBEROS_LOGIN_MODULE
    }

    /// Returns the entry's Kerberos options. If it has both a keytab and a ticket cache, the keytab applies.
    pub(crate) fn kerberos_options(&self) -> Result<KerberosOptions, BadJaas> {
        let bad = |expected| Err(BadJaas { line: self.line, expected });
        let get = |name: &str| self.options.get(name).cloned();
        let is_on = |name: &str| get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let is_known = |name: &str| APPLIED_OPTIONS.contains(&name) || JAVA_OPTIONS.contains(&name);
        if !self.is_kerberos() {
            return bad(
                "com.sun.security.auth.module.Krb5LoginModule for GSSAPI, which is Kafka's default mechanism",
            );
        }
        if !self.options.keys().map(String::as_str).all(is_known) {
            return bad("only options of Krb5LoginModule, such as useKeyTab, keyTab and principal");
        }
        if self.options.values().any(|value| value.contains("${")) {
            return bad("the values themselves, because ${…} is not expanded");
        }
        let source = match get("keyTab") {
            Some(path) if is_on("useKeyTab") => {
                let path = path.strip_prefix("file:").or(path.strip_prefix("FILE:")).unwrap_or(&path);
                CredentialSource::Keytab(path.to_owned())
            }
            _ if is_on("useTicketCache") => {
                get("ticketCache").map_or(CredentialSource::DefaultCache, CredentialSource::Cache)
            }
            _ => return bad("useKeyTab=true with a keyTab, or for a client useTicketCache=true"),
        };
        Ok(KerberosOptions { source, principal: get("principal"), service_name: get("serviceName") })
    }

    /// Returns the keytab and the principal in a broker's entry. As in Kafka, the principal determines the service name.
    pub(crate) fn service_keys(&self) -> Result<(String, String), BadJaas> {
        match self.kerberos_options()? {
            KerberosOptions {
                source: CredentialSource::Keytab(keytab), principal: Some(principal), ..
            } => Ok((keytab, principal)),
            _ => Err(BadJaas { line: self.line, expected: "useKeyTab=true, a keyTab and a principal" }),
        }
    }
}
