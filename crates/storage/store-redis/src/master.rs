//! Finds the server that takes writes: the URL's host, or the one that Redis Sentinel names.

use std::path::PathBuf;

use redis::{
    Client, ConnectionAddr, ConnectionInfo, ErrorKind, RedisConnectionInfo, RedisResult, TlsMode,
    sentinel::{Sentinel, SentinelNodeConnectionInfo},
};

pub(crate) struct Master {
    /// The URL's host and credentials. With sentinels, the host is the first of them.
    pub(crate) info: ConnectionInfo,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) sentinels: Option<Sentinels>,
}

pub(crate) struct Sentinels {
    /// The name under which they monitor the master.
    pub(crate) name: String,
    pub(crate) others: Vec<ConnectionAddr>,
}

impl Master {
    /// Returns a client of the current master. `password` replaces that of the URL.
    pub(crate) async fn client(&self, password: Option<String>) -> RedisResult<Client> {
        let login =
            password.iter().fold(self.info.redis_settings().clone(), RedisConnectionInfo::set_password);
        let Some(sentinels) = &self.sentinels else {
            return Client::open(self.info.clone().set_redis_settings(login));
        };
        // A sentinel without a password refuses one.
        match self.ask(sentinels, RedisConnectionInfo::default(), &login).await {
            Err(error)
                if error.code() == Some("NOAUTH") || error.kind() == ErrorKind::AuthenticationFailed =>
            {
                self.ask(sentinels, login.clone().set_db(0), &login).await
            }
            client => client,
        }
    }

    async fn ask(
        &self,
        sentinels: &Sentinels,
        own_login: RedisConnectionInfo,
        login: &RedisConnectionInfo,
    ) -> RedisResult<Client> {
        let first = self.info.clone().set_redis_settings(own_login);
        let others = sentinels.others.iter().map(|address| first.clone().set_addr(address.clone()));
        let mut node = SentinelNodeConnectionInfo::default()
            .set_redis_connection_info(login.clone())
            .set_tcp_settings(self.info.tcp_settings().clone());
        if matches!(self.info.addr(), ConnectionAddr::TcpTls { .. }) {
            node = node.set_tls_mode(TlsMode::Secure);
        }
        let mut all = Sentinel::build([first.clone()].into_iter().chain(others).collect())?;
        all.async_master_for(&sentinels.name, Some(&node)).await
    }
}
