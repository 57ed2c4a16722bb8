//! The broker's side of a login. It never contacts the KDC.
//!
//! The keytab is opened for each login, so a new one applies without a restart. The library's replay cache rejects a token that it has seen.

use std::{sync::Arc, time::Duration};

use klamm_security::KerberosRules;

use crate::{
    KerberosError,
    ffi::{self, Context, Credential, Name, Usage},
    token::{NO_SECURITY_LAYER, check_size, is_initial_token},
    workers::Workers,
};

const THREADS_MAX: usize = 4;
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The keys with which a broker accepts tickets.
#[derive(Debug, Clone)]
pub struct ServiceIdentity {
    /// The path of the keytab.
    pub keytab: String,
    /// The only principal whose tickets are accepted. None accepts every principal of `service_name` in the keytab.
    pub principal: Option<String>,
    /// The first component of the broker's principals, such as `kafka`.
    pub service_name: String,
}

impl ServiceIdentity {
    fn credential(&self) -> Result<Credential, KerberosError> {
        let name =
            self.principal.as_deref().map_or_else(|| Name::service(&self.service_name), Name::principal)?;
        Credential::acquire(&name, Usage::Accept, &[(c"keytab", format!("FILE:{}", self.keytab))])
    }
}

/// Verifies clients' tickets for one listener. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Acceptor {
    settings: Arc<AcceptorSettings>,
    workers: Workers,
}

#[derive(Debug)]
struct AcceptorSettings {
    identity: ServiceIdentity,
    rules: KerberosRules,
    default_realm: Option<String>,
}

impl Acceptor {
    /// Loads the library, and checks the keytab. If `krb5.conf` has no default realm, the rules use the realm of the broker's principal.
    ///
    /// # Errors
    /// If the library is missing, or if the keytab is unreadable or has no key for the service.
    pub async fn open(identity: ServiceIdentity, rules: KerberosRules) -> Result<Self, KerberosError> {
        let open = move || {
            identity.credential()?;
            let own_realm = || Some(identity.principal.as_ref()?.rsplit_once('@')?.1.to_owned());
            let default_realm = ffi::default_realm()?.or_else(own_realm);
            Ok(Arc::new(AcceptorSettings { identity, rules, default_realm }))
        };
        let workers = Workers::new(THREADS_MAX);
        Ok(Self { settings: workers.run(WAIT_MAX, open).await?, workers })
    }

    /// Verifies a client's first token. Returns the rest of the exchange, and the response.
    ///
    /// # Errors
    /// If the ticket is not valid here, or if no rule maps its principal.
    pub async fn accept(&self, token: &[u8]) -> Result<(ServerExchange, Vec<u8>), KerberosError> {
        if !is_initial_token(token) {
            return Err(KerberosError::MalformedToken);
        }
        let (settings, token) = (Arc::clone(&self.settings), token.to_vec());
        let accept = move || {
            let (mut context, client, proof) = Context::accept(&settings.identity.credential()?, &token)?;
            let user = settings.rules.short_name(&client.text()?, settings.default_realm.as_deref())?;
            let offer = context.sign(&NO_SECURITY_LAYER)?;
            let (response, unsent_offer) =
                if proof.is_empty() { (offer, None) } else { (proof, Some(offer)) };
            Ok((ServerExchange { context, user, unsent_offer }, response))
        };
        self.workers.run(WAIT_MAX, accept).await
    }
}

/// A login whose ticket is valid, but which is not complete.
pub struct ServerExchange {
    context: Context,
    user: String,
    unsent_offer: Option<Vec<u8>>,
}

/// The outcome of [`ServerExchange::step`].
pub enum ServerStep {
    /// The broker sends this token, and the client responds to it.
    Challenge(ServerExchange, Vec<u8>),
    /// The client has logged in with this short name.
    Authenticated(String),
}

impl ServerExchange {
    /// Processes the client's next token without blocking. As in Kafka, the user is the ticket's, whichever authorization id the client sends.
    ///
    /// # Errors
    /// If the token is invalid, or chooses a security layer.
    pub fn step(mut self, token: &[u8]) -> Result<ServerStep, KerberosError> {
        match self.unsent_offer.take() {
            Some(offer) if token.is_empty() => Ok(ServerStep::Challenge(self, offer)),
            Some(_) => Err(KerberosError::MalformedToken),
            None => match self.context.verify(check_size(token)?)?[..] {
                [layer, _, _, _, ..] if layer == NO_SECURITY_LAYER[0] => {
                    Ok(ServerStep::Authenticated(self.user))
                }
                _ => Err(KerberosError::SecurityLayer),
            },
        }
    }
}
