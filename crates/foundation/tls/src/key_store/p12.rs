//! Reads PKCS12 stores (RFC 7292) in DER, whose safes contain bags of keys and certificates. The `pkcs12` crate parses them, and this
//! module links keys to certificates as Java does.

use der::{
    Any, Decode as _, Encode as _,
    asn1::{BmpString, ContextSpecific, ObjectIdentifier, OctetString},
};
use pkcs12::{
    AuthenticatedSafe, CertBag, PKCS_12_CERT_BAG_OID, PKCS_12_KEY_BAG_OID, PKCS_12_PKCS8_KEY_BAG_OID, Pfx,
    SafeBag,
    cms::{content_info::ContentInfo, encrypted_data::EncryptedData},
    safe_bag::SafeContents,
};
use x509_parser::parse_x509_certificate;

use super::{
    KeyEntry, StoreEntries, StoreError, StoredKey,
    encryption::{self, IterationBudget},
};

const DATA_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const ENCRYPTED_DATA_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.6");
const FRIENDLY_NAME_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.20");
const LOCAL_KEY_ID_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// The bag attribute with which Java marks a trusted certificate.
const JAVA_TRUSTED_CERT_OID: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");

struct Certificate<'a> {
    bag: &'a SafeBag,
    der: Vec<u8>,
    subject: Vec<u8>,
    issuer: Vec<u8>,
}

pub(super) fn read(
    bytes: &[u8],
    password: &str,
    budget: &mut IterationBudget,
) -> Result<StoreEntries, StoreError> {
    let store = Pfx::from_der(bytes).map_err(damaged_error)?;
    let safes: OctetString = store.auth_safe.content.decode_as().map_err(damaged_error)?;
    if let Some(mac) = store.mac_data.filter(|_| !password.is_empty())
        && !encryption::verify_mac(&mac, safes.as_bytes(), password, budget)?
    {
        return Err(StoreError::StorePasswordWrong);
    }
    let mut bags = Vec::new();
    for safe in AuthenticatedSafe::from_der(safes.as_bytes()).map_err(damaged_error)? {
        bags.extend(read_safe_contents(&safe, password, budget)?);
    }
    entries_from_bags(&bags)
}

fn read_safe_contents(
    safe: &ContentInfo,
    password: &str,
    budget: &mut IterationBudget,
) -> Result<SafeContents, StoreError> {
    match safe.content_type {
        DATA_OID => {
            let plain: OctetString = safe.content.decode_as().map_err(damaged_error)?;
            SafeContents::from_der(plain.as_bytes()).map_err(damaged_error)
        }
        ENCRYPTED_DATA_OID => {
            let info = safe.content.decode_as::<EncryptedData>().map_err(damaged_error)?.enc_content_info;
            let Some(data) = info.encrypted_content else { return Ok(Vec::new()) };
            let plain = encryption::decrypt(&info.content_enc_alg, data.as_bytes(), password, budget)?;
            plain.and_then(|plain| SafeContents::from_der(&plain).ok()).ok_or(match password {
                "" => StoreError::StorePasswordMissing,
                _ => StoreError::StorePasswordWrong,
            })
        }
        other => Err(StoreError::Unsupported(other.to_string())),
    }
}

fn entries_from_bags(bags: &[SafeBag]) -> Result<StoreEntries, StoreError> {
    let certificates = bags.iter().filter(|bag| bag.bag_id == PKCS_12_CERT_BAG_OID).map(certificate);
    let certificates: Vec<_> = certificates.collect::<Result<_, _>>()?;
    let mut entries = StoreEntries::default();
    for bag in bags {
        let key = match bag.bag_id {
            PKCS_12_KEY_BAG_OID => StoredKey::Plain(bag_content(bag)?),
            PKCS_12_PKCS8_KEY_BAG_OID => StoredKey::Pkcs8(bag_content(bag)?),
            _ => continue,
        };
        let with_same = |name| {
            let wanted = bag_attribute(bag, name)?;
            certificates.iter().find(|one| bag_attribute(one.bag, name) == Some(wanted))
        };
        let first = certificates.first().filter(|_| bag_attribute(bag, LOCAL_KEY_ID_OID).is_none());
        let Some(leaf) = with_same(LOCAL_KEY_ID_OID).or_else(|| with_same(FRIENDLY_NAME_OID)).or(first)
        else {
            continue;
        };
        let alias = bag_attribute(bag, FRIENDLY_NAME_OID).and_then(|name| name.decode_as::<BmpString>().ok());
        let alias = alias.map_or_else(|| (entries.keys.len() + 1).to_string(), |alias| alias.to_string());
        entries.keys.push(KeyEntry { alias, key, chain: chain(leaf, &certificates) });
    }
    for Certificate { bag, der, .. } in certificates {
        match bag_attribute(bag, JAVA_TRUSTED_CERT_OID) {
            Some(_) => entries.trusted.push(der),
            None => entries.unmarked.push(der),
        }
    }
    Ok(entries)
}

/// Builds the chain from a certificate to its root. PKCS12 defines no order, but writers put the issuers after the certificate. Searching
/// there first avoids picking a renewed CA's other certificate with the same subject.
fn chain(leaf: &Certificate<'_>, all: &[Certificate<'_>]) -> Vec<Vec<u8>> {
    let (before, after) = all.split_at(all.iter().position(|one| one.der == leaf.der).unwrap_or(0));
    let (mut chain, mut last) = (vec![leaf.der.clone()], leaf);
    while last.issuer != last.subject
        && let Some(issuer) =
            after.iter().chain(before).find(|one| one.subject == last.issuer && !chain.contains(&one.der))
    {
        chain.push(issuer.der.clone());
        last = issuer;
    }
    chain
}

fn certificate(bag: &SafeBag) -> Result<Certificate<'_>, StoreError> {
    let der = CertBag::from_der(&bag_content(bag)?).map_err(damaged_error)?.cert_value.as_bytes().to_vec();
    let (_, parsed) = parse_x509_certificate(&der).map_err(damaged_error)?;
    let (subject, issuer) = (parsed.subject().as_raw().to_vec(), parsed.issuer().as_raw().to_vec());
    Ok(Certificate { bag, der, subject, issuer })
}

/// Returns the DER value inside a bag's context-specific tag.
fn bag_content(bag: &SafeBag) -> Result<Vec<u8>, StoreError> {
    ContextSpecific::<Any>::from_der(&bag.bag_value)
        .and_then(|tagged| tagged.value.to_der())
        .map_err(damaged_error)
}

fn bag_attribute(bag: &SafeBag, name: ObjectIdentifier) -> Option<&Any> {
    bag.bag_attributes.as_ref()?.iter().find(|attribute| attribute.oid == name)?.values.iter().next()
}

fn damaged_error<E>(_: E) -> StoreError {
    StoreError::Damaged("a PKCS12 store in DER; `keytool -importkeystore` writes one")
}
