//! Opens the keytab of each listener that offers GSSAPI. Without such a listener, the Kerberos library is not loaded.

use std::collections::BTreeMap;

use klamm_kerberos::{Acceptor, KerberosError, ServiceIdentity};

use super::{JAAS_SERVER_SECTION, JaasSections, PerListener, jaas_error, own_section};
use crate::config::{Config, ConfigError, Door, kafka::jaas::Entry};

const KEYTAB_KEY: &str = "sasl.kerberos.keytab";
const MECHANISMS_KEY: &str = "sasl.enabled.mechanisms";

/// Returns each listener's acceptor. Its keytab is `sasl.kerberos.keytab`, else that of the listener's section of the JAAS file, else that
/// of the section for all listeners.
///
/// # Errors
/// If the library is missing, if a listener has no usable keytab, or if it has a keytab but only the default mechanisms.
pub(crate) async fn acceptors(
    config: &Config,
    listener_configs: &[&Door],
    sections: &JaasSections,
) -> Result<PerListener<Acceptor>, ConfigError> {
    let mut listeners = BTreeMap::new();
    for listener in listener_configs {
        if !listener.protocol.has_sasl() {
            continue;
        }
        // The box keeps the large configuration out of the future.
        let config = Box::new(config.of_listener(&listener.name));
        let section = sections.get(&own_section(&listener.name)).or(sections.get(JAAS_SERVER_SECTION));
        let entry = section.and_then(|entries| entries.iter().find(|entry| entry.is_kerberos()));
        if config.sasl_enabled_mechanisms.contains("GSSAPI") {
            let (identity, rules) = (identity(&config, entry)?, config.kerberos_rules()?);
            let opened = Acceptor::open(identity.clone(), rules).await;
            listeners.insert(
                listener.name.clone(),
                opened.map_err(|error| open_error(&config, &identity, &error))?,
            );
        } else if (entry.is_some() || !config.sasl_kerberos_keytab.is_empty())
            && !config.sources.of(MECHANISMS_KEY).is_set()
        {
            let expected = "an explicit list, such as GSSAPI, because a keytab is configured and the default has no Kerberos";
            return Err(config.bad_value_error(MECHANISMS_KEY, &config.sasl_enabled_mechanisms, expected));
        }
    }
    Ok(PerListener { listeners, other_protocols: None })
}

fn identity(config: &Config, entry: Option<&Entry>) -> Result<ServiceIdentity, ConfigError> {
    let principal = Some(config.sasl_kerberos_principal.clone()).filter(|name| !name.is_empty());
    let service_name = config.sasl_kerberos_service_name.clone();
    match entry {
        _ if !config.sasl_kerberos_keytab.is_empty() => {
            Ok(ServiceIdentity { keytab: config.sasl_kerberos_keytab.clone(), principal, service_name })
        }
        Some(entry) => {
            let (keytab, in_entry) =
                entry.service_keys().map_err(|error| jaas_error(config, &error.to_string()))?;
            Ok(ServiceIdentity { keytab, principal: principal.or(Some(in_entry)), service_name })
        }
        None => Err(config.bad_value_error(
            KEYTAB_KEY,
            "",
            "a keytab for GSSAPI, or a Krb5LoginModule in sasl.jaas.location",
        )),
    }
}

fn open_error(config: &Config, identity: &ServiceIdentity, error: &KerberosError) -> ConfigError {
    let service = identity.principal.as_ref().unwrap_or(&identity.service_name);
    let expected = format!("a keytab with a key for {service}: {error}");
    match error {
        KerberosError::MissingLibrary(_) => config.bad_value_error(
            MECHANISMS_KEY,
            &config.sasl_enabled_mechanisms,
            &format!("no GSSAPI, because {error}"),
        ),
        _ if config.sasl_kerberos_keytab.is_empty() => jaas_error(config, &expected),
        _ => config.bad_value_error(KEYTAB_KEY, &identity.keytab, &expected),
    }
}
