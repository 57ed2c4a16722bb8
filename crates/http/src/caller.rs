//! Who calls, by HTTP's basic authentication, and a Kafka client that acts for them.

use std::{net::IpAddr, time::Duration};

use axum::{
    extract::{ConnectInfo, FromRequestParts},
    http::{StatusCode, header, request::Parts},
};
use klamm_broker::{INSIDE, Principal};
use klamm_client::{Client, Options};

use crate::{Peer, Watched, problem::Problem};

/// After this time a call gives up.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Someone who may see the cluster. What else they may do, the handlers of Kafka's protocol decide.
pub(crate) struct Caller {
    principal: Principal,
    from: IpAddr,
    watched: Watched,
}

impl Caller {
    /// Whether they may change how brokers are configured.
    pub(crate) fn may_configure(&self) -> bool {
        self.watched.broker.may_configure(&self.principal, self.from)
    }

    /// Acts for the caller at this broker, and through it at all others.
    pub(crate) fn client(&self) -> Client {
        let options = Options {
            bootstrap: vec![INSIDE.to_owned()],
            client_id: "http".to_owned(),
            timeout: TIMEOUT,
            ..Options::default()
        };
        Client::new(self.watched.broker.inside(self.principal.clone(), self.from), options)
    }
}

impl FromRequestParts<Watched> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, watched: &Watched) -> Result<Self, Problem> {
        let Visitor { principal, from } = Visitor::from_request_parts(parts, watched).await?;
        if !watched.broker.may_watch(&principal, from) {
            return Err(Problem::new(
                StatusCode::UNAUTHORIZED,
                "log in as a user who may describe the cluster",
            ));
        }
        Ok(Self { principal, from, watched: watched.clone() })
    }
}

/// Someone who has logged in, where clients must.
pub(crate) struct Visitor {
    pub(crate) principal: Principal,
    pub(crate) from: IpAddr,
}

impl FromRequestParts<Watched> for Visitor {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, watched: &Watched) -> Result<Self, Problem> {
        let ConnectInfo(Peer(peer)) = parts.extensions.get().copied().expect("each connection has it");
        let header = |name| parts.headers.get(name).and_then(|value| value.to_str().ok());
        if peer.ip().to_canonical().is_loopback() && !header(header::HOST).is_none_or(is_of_this_machine) {
            let why = "a browser page of another site may not call this broker; use localhost in the address";
            return Err(Problem::new(StatusCode::FORBIDDEN, why));
        }
        let shown = header(header::AUTHORIZATION);
        let principal = watched.broker.caller(shown, peer).await;
        let why = "log in with a user and its password, or with a token";
        Ok(Self {
            principal: principal.ok_or_else(|| Problem::new(StatusCode::UNAUTHORIZED, why))?,
            from: peer.ip(),
        })
    }
}

/// Whether a `Host` names this machine, and no site whose name was made to lead here.
fn is_of_this_machine(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    name.eq_ignore_ascii_case("localhost") || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts() {
        for (host, is) in [
            ("localhost:8080", true),
            ("127.0.0.1", true),
            ("[::1]:8080", true),
            ("example.com:8080", false),
            ("localhost.example.com", false),
            ("", false),
        ] {
            assert_eq!(is_of_this_machine(host), is, "{host}");
        }
    }
}
